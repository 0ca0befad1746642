//! A `watch` channel that also tells each receiver which keys have changed since it last read.
//!
//! The sender edits one value in place. A receiver copies the changed parts while it has the value borrowed, and does not keep
//! the snapshot, so a change costs the same however large the value is. Keeping a snapshot is safe, but makes the next edit
//! copy the whole value.

use std::future::pending;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use portolan_topology::changes::Selection;
use tokio::sync::watch;

/// With more unread keys than this, a receiver treats all keys as changed.
const MAX_UNREAD: usize = 100_000;

/// The unread keys of every receiver.
type Readers<K> = Arc<Mutex<Vec<Weak<Mutex<Selection<K>>>>>>;

/// Owns the value.
#[derive(Debug)]
pub struct Sender<T, K> {
    slot: watch::Sender<Arc<T>>,
    readers: Readers<K>,
}

impl<T: Default, K> Default for Sender<T, K> {
    fn default() -> Self {
        Self { slot: watch::Sender::default(), readers: Arc::default() }
    }
}

impl<T: Clone, K: Ord + Clone> Sender<T, K> {
    /// Edits the value. `edit` returns the keys that it changed; if there are none, no receiver is woken.
    pub fn edit(&self, edit: impl FnOnce(&mut T) -> Selection<K>) {
        self.slot.send_if_modified(|value| {
            let changed = edit(Arc::make_mut(value));
            self.readers.lock().retain(|reader| {
                let Some(reader) = reader.upgrade() else { return false };
                let mut unread = reader.lock();
                unread.add(&changed);
                if unread.keys().is_some_and(|keys| keys.len() > MAX_UNREAD) {
                    *unread = Selection::all();
                }
                true
            });
            !changed.is_empty()
        });
    }

    /// A receiver that has read nothing yet.
    #[must_use]
    pub fn subscribe(&self) -> Receiver<T, K> {
        Receiver::new(self.slot.subscribe(), Some(self.readers.clone()))
    }

    pub(crate) fn snapshot(&self) -> Arc<T> {
        self.slot.borrow().clone()
    }

    /// Resolves when no receiver is left.
    pub async fn closed(&self) {
        self.slot.closed().await;
    }
}

/// Reads the value and its changes. A clone has read nothing yet.
#[derive(Debug)]
pub struct Receiver<T, K> {
    slot: watch::Receiver<Arc<T>>,
    unread: Arc<Mutex<Selection<K>>>,
    /// `None` for a plain channel, where any key may differ between two values.
    readers: Option<Readers<K>>,
}

impl<T, K: Ord> Receiver<T, K> {
    fn new(slot: watch::Receiver<Arc<T>>, readers: Option<Readers<K>>) -> Self {
        let unread = Arc::new(Mutex::new(Selection::all()));
        readers.iter().for_each(|readers| readers.lock().push(Arc::downgrade(&unread)));
        Self { slot, unread, readers }
    }

    /// Calls `read` with the value and the keys that may have changed since the last call; the first time, with all. The
    /// sender waits meanwhile, so `read` should only copy.
    pub fn read<R>(&mut self, read: impl FnOnce(&Arc<T>, Selection<K>) -> R) -> R {
        let value = self.slot.borrow_and_update();
        let unread = std::mem::take(&mut *self.unread.lock());
        read(&value, if self.readers.is_none() && value.has_changed() { Selection::all() } else { unread })
    }

    /// Waits until there is something to read. Returns false if the sender is gone and nothing is left.
    pub async fn changed(&mut self) -> bool {
        if self.unread.lock().is_empty() {
            if self.slot.changed().await.is_err() {
                return false;
            }
            if self.readers.is_none() {
                *self.unread.lock() = Selection::all();
            }
        }
        true
    }

    /// Like [`Receiver::changed`], but never returns once the sender is gone.
    pub async fn next(&mut self) {
        if !self.changed().await {
            pending().await
        }
    }

    /// The same values without their changes.
    #[must_use]
    pub fn snapshots(&self) -> watch::Receiver<Arc<T>> {
        self.slot.clone()
    }
}

impl<T, K: Ord> Clone for Receiver<T, K> {
    fn clone(&self) -> Self {
        Self::new(self.slot.clone(), self.readers.clone())
    }
}

impl<T, K: Ord> From<watch::Receiver<Arc<T>>> for Receiver<T, K> {
    fn from(slot: watch::Receiver<Arc<T>>) -> Self {
        Self::new(slot, None)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use futures::FutureExt;

    use super::*;

    type Set = BTreeSet<u8>;

    fn unread(receiver: &mut Receiver<Set, u8>) -> Option<Vec<u8>> {
        receiver.read(|_, changed| changed.keys().map(|keys| keys.iter().copied().collect()))
    }

    #[test]
    fn each_receiver_gets_the_keys_that_it_has_not_read_and_nothing_is_copied() {
        let sender = Sender::<Set, u8>::default();
        let insert = |key| sender.edit(|set| set.insert(key).then_some(key).into_iter().collect());
        let (mut quick, mut slow) = (sender.subscribe(), sender.subscribe());
        assert_eq!((unread(&mut quick), unread(&mut slow)), (None, None));
        let address = quick.read(|value, _| Arc::as_ptr(value));
        for key in [1, 2] {
            insert(key);
            assert_eq!(quick.changed().now_or_never(), Some(true));
            assert_eq!(unread(&mut quick), Some(vec![key]));
        }
        insert(2);
        assert_eq!(quick.changed().now_or_never(), None);
        assert_eq!(unread(&mut slow), Some(vec![1, 2]));
        assert_eq!(quick.read(|value, _| Arc::as_ptr(value)), address);

        let kept = quick.snapshots().borrow().clone();
        insert(3);
        assert_eq!(*kept, Set::from([1, 2]));
    }

    #[test]
    fn a_plain_channel_selects_everything_after_each_new_value() {
        let (sender, receiver) = watch::channel(Arc::new(Set::new()));
        let mut receiver = Receiver::from(receiver);
        assert_eq!((unread(&mut receiver), unread(&mut receiver)), (None, Some(Vec::new())));
        sender.send_replace(Arc::default());
        assert_eq!(unread(&mut receiver), None);
        sender.send_replace(Arc::default());
        assert_eq!(receiver.changed().now_or_never(), Some(true));
        assert_eq!(unread(&mut receiver), None);
        drop(sender);
        assert_eq!(receiver.changed().now_or_never(), Some(false));
    }
}
