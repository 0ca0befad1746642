//! Holds the latest answer to one query for its subscribers.
//!
//! There is one for each service and client zone. A `watch` channel would take three times the memory, and a task for each
//! subscriber that waits on it.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Poll, Waker};

use parking_lot::{MappedRwLockReadGuard, RwLock, RwLockReadGuard, RwLockWriteGuard};
use portolan_topology::flat_map::FlatMap;

use super::answer::Served;

#[derive(Debug)]
struct State {
    served: Served,
    /// Incremented by each change.
    version: u64,
    /// How many subscribers there have been.
    subscribed: u64,
    /// By the number of their subscriber.
    wakers: FlatMap<u64, Waker>,
}

/// The catalog's end.
pub(super) struct Publisher(Arc<RwLock<State>>);

impl Publisher {
    pub(super) fn new(served: Served) -> Self {
        Self(Arc::new(RwLock::new(State { served, version: 0, subscribed: 0, wakers: FlatMap::default() })))
    }

    pub(super) fn subscribe(&self) -> Subscriber {
        Subscriber::new(&self.0)
    }

    pub(super) fn has_subscribers(&self) -> bool {
        Arc::strong_count(&self.0) > 1
    }

    pub(super) fn current(&self) -> Served {
        self.0.read().served.clone()
    }

    /// Replaces the answer. If it differs, this wakes the subscribers and returns true.
    pub(super) fn publish(&self, served: Served) -> bool {
        let mut state = self.0.write();
        if std::mem::replace(&mut state.served, served) == state.served {
            return false;
        }
        state.version += 1;
        RwLockWriteGuard::downgrade(state).wakers.values().for_each(Waker::wake_by_ref);
        true
    }
}

/// A subscription to a query. The catalog keeps the answer current while one exists.
#[derive(Debug)]
pub struct Subscriber {
    state: Arc<RwLock<State>>,
    number: u64,
    /// The version that was last seen.
    seen: u64,
}

impl Subscriber {
    fn new(shared: &Arc<RwLock<State>>) -> Self {
        let mut state = shared.write();
        state.subscribed += 1;
        Self { state: shared.clone(), number: state.subscribed, seen: state.version }
    }

    /// The latest answer. The catalog cannot replace it while it is borrowed.
    pub fn borrow(&self) -> MappedRwLockReadGuard<'_, Served> {
        RwLockReadGuard::map(self.state.read(), |state| &state.served)
    }

    /// The latest answer, which is then marked as seen.
    pub fn latest(&mut self) -> Served {
        let state = self.state.read();
        self.seen = state.version;
        state.served.clone()
    }

    /// Whether the latest answer has not been seen.
    pub fn has_changed(&self) -> bool {
        self.state.read().version != self.seen
    }

    /// Wakes `waker` at every later change, instead of this subscriber's previous one. Waking must not read the answer.
    pub fn wake_on_change(&mut self, waker: &Waker) {
        let mut state = self.state.write();
        state.wakers.get_or_insert_with(&self.number, || waker.clone()).clone_from(waker);
    }

    /// Waits for an answer that has not been seen, and returns it. Cancel safe.
    pub async fn next(&mut self) -> Served {
        poll_fn(|context| {
            self.wake_on_change(context.waker());
            if self.has_changed() { Poll::Ready(self.latest()) } else { Poll::Pending }
        })
        .await
    }
}

/// The clone has seen what this one has, and wakes nothing.
impl Clone for Subscriber {
    fn clone(&self) -> Self {
        let mut clone = Self::new(&self.state);
        clone.seen = self.seen;
        clone
    }
}

impl Drop for Subscriber {
    fn drop(&mut self) {
        // The waker may own other subscribers, so it is dropped after the lock is released.
        let _waker = self.state.write().wakers.remove(&self.number);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::task::Wake;

    use futures::FutureExt as _;

    use super::*;

    #[derive(Default)]
    struct Wakes(AtomicUsize);

    impl Wake for Wakes {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    #[test]
    fn each_subscriber_is_woken_by_every_change_until_it_is_dropped() {
        let (publisher, wakes) = (Publisher::new(Served::NotYet), Arc::<Wakes>::default());
        let mut first = publisher.subscribe();
        first.wake_on_change(&wakes.clone().into());
        let mut second = first.clone();
        second.wake_on_change(&wakes.clone().into());
        assert!(!publisher.publish(Served::NotYet) && publisher.publish(Served::Absent));
        drop(first);
        publisher.publish(Served::NotYet);
        assert_eq!(wakes.0.load(Ordering::Relaxed), 3);
        drop(second);
        assert_eq!((publisher.has_subscribers(), Arc::strong_count(&wakes)), (false, 1));
    }

    #[test]
    fn a_change_before_the_wait_is_not_missed() {
        let publisher = Publisher::new(Served::NotYet);
        let mut subscriber = publisher.subscribe();
        publisher.publish(Served::Absent);
        assert_eq!(subscriber.clone().next().now_or_never(), Some(Served::Absent));
        assert_eq!(subscriber.next().now_or_never(), Some(Served::Absent));
        assert_eq!(subscriber.next().now_or_never(), None);
    }
}
