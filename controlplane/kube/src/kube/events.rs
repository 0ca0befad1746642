//! Publishes problems with objects as Kubernetes Events, which `kubectl describe` shows.
//!
//! Callers do not block: an Event is dropped if the queue is full, since persistent problems are reported again.
//! Identical Events about one object are published at most once in ten minutes.

use std::collections::HashMap;
use std::time::Duration;

use k8s_openapi::api::core::v1::ObjectReference;
use kube::Client;
use kube::runtime::events::{Event, EventType, Recorder, Reporter};
use portolan_core::tasks;
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::api::Causes;

/// The capacity of the queue.
const QUEUE: usize = 256;
/// How long duplicates of an Event are suppressed.
const AGAIN_AFTER: Duration = Duration::from_secs(600);
/// The longest note that an API server accepts.
const LONGEST_NOTE: usize = 1024;
/// The maximum number of attempts per Event while the API server is overloaded.
const TRIES: u32 = 5;
/// The delay before the second attempt. It grows linearly.
const AGAIN: Duration = Duration::from_millis(500);
/// The size limit of the deduplication cache. At the limit, expired entries are dropped, or all if none has expired.
const REMEMBERED: usize = 10_000;

/// Publishes warning Events. Clones share one queue.
#[derive(Debug, Clone)]
pub struct Events {
    queue: Option<mpsc::Sender<Notice>>,
}

#[derive(Debug, Clone, PartialEq)]
struct Notice {
    about: ObjectReference,
    reason: &'static str,
    note: String,
}

impl Events {
    /// Starts publishing to the API server of `client`. `instance` identifies the reporting replica.
    #[must_use]
    pub fn start(client: Client, instance: String) -> Self {
        let (sender, queue) = mpsc::channel(QUEUE);
        let reporter = Reporter { controller: "portolan.dev/control-plane".to_owned(), instance: Some(instance) };
        tasks::spawn("Event publisher", publish(client, reporter, queue)).detach();
        Self { queue: Some(sender) }
    }

    /// A publisher that discards all Events, for use without Kubernetes.
    #[must_use]
    pub fn none() -> Self {
        Self { queue: None }
    }

    /// Reports a problem with an object. `reason` is one word in PascalCase, and `note` is a sentence.
    pub fn warn(&self, about: ObjectReference, reason: &'static str, note: impl Into<String>) {
        if let Some(queue) = &self.queue {
            // Dropping the Event is safe, because persistent problems are reported again.
            let _ = queue.try_send(Notice::new(about, reason, note.into()));
        }
    }

    /// Like [`Events::warn`], but waits for room in the queue instead of dropping the Event.
    pub(super) async fn warn_in_turn(&self, about: ObjectReference, reason: &'static str, note: &str) {
        if let Some(queue) = &self.queue {
            // The queue closes only at shutdown.
            let _ = queue.send(Notice::new(about, reason, note.to_owned())).await;
        }
    }
}

impl Notice {
    fn new(about: ObjectReference, reason: &'static str, mut note: String) -> Self {
        if note.len() > LONGEST_NOTE {
            note.truncate(note.floor_char_boundary(LONGEST_NOTE - "…".len()));
            note.push('…');
        }
        Self { about, reason, note }
    }
}

async fn publish(client: Client, reporter: Reporter, mut queue: mpsc::Receiver<Notice>) {
    let mut memory = Memory::default();
    let mut failing = false;
    while let Some(notice) = queue.recv().await {
        if !memory.is_news(&notice, Instant::now()) {
            continue;
        }
        let Notice { about, reason, note } = notice;
        let event = Event {
            type_: EventType::Warning,
            reason: reason.to_owned(),
            note: Some(note),
            action: "Reconcile".to_owned(),
            secondary: None,
        };
        // A reused recorder would count a different note with the same object and reason as a repeat of the first.
        let recorder = || Recorder::new(client.clone(), reporter.clone());
        let mut published = recorder().publish(&event, &about).await;
        // The client has already waited for any `Retry-After`.
        for tried in 1..TRIES {
            if !matches!(&published, Err(kube::Error::Api(status)) if matches!(status.code, 429 | 503 | 504)) {
                break;
            }
            tokio::time::sleep(AGAIN * tried).await;
            published = recorder().publish(&event, &about).await;
        }
        match &published {
            Err(error) if !failing => tracing::warn!(error = %Causes(error), "cannot write Kubernetes Events"),
            _ => {}
        }
        failing = published.is_err();
    }
}

/// The deduplication cache: when each Event was last published.
#[derive(Default)]
struct Memory {
    notice: HashMap<(String, &'static str, String), Instant>,
}

impl Memory {
    fn is_news(&mut self, notice: &Notice, now: Instant) -> bool {
        if self.notice.len() >= REMEMBERED {
            self.notice.retain(|_, at| now.duration_since(*at) < AGAIN_AFTER);
            if self.notice.len() >= REMEMBERED {
                self.notice.clear();
            }
        }
        let ObjectReference { kind, namespace, name, uid, .. } = &notice.about;
        let about = [kind, namespace, name, uid].map(|part| part.as_deref().unwrap_or_default()).join("/");
        let key = (about, notice.reason, notice.note.clone());
        match self.notice.get(&key) {
            Some(at) if now.duration_since(*at) < AGAIN_AFTER => false,
            _ => {
                self.notice.insert(key, now);
                true
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn notice(name: &str, note: &str) -> Notice {
        let about = ObjectReference { name: Some(name.to_owned()), ..ObjectReference::default() };
        Notice { about, reason: "Invalid", note: note.to_owned() }
    }

    #[tokio::test(start_paused = true)]
    async fn the_same_event_of_an_object_is_published_once_in_ten_minutes() {
        let (mut memory, start) = (Memory::default(), Instant::now());
        assert!(memory.is_news(&notice("a", "x"), start));
        assert!(!memory.is_news(&notice("a", "x"), start + Duration::from_secs(599)));
        assert!(memory.is_news(&notice("b", "x"), start) && memory.is_news(&notice("a", "y"), start));
        assert!(memory.is_news(&notice("a", "x"), start + AGAIN_AFTER));
    }

    #[tokio::test(start_paused = true)]
    async fn what_is_remembered_is_bounded() {
        let (mut memory, start) = (Memory::default(), Instant::now());
        for number in 0..3 * REMEMBERED {
            memory.is_news(&notice(&number.to_string(), "x"), start);
        }
        assert!(memory.notice.len() <= REMEMBERED);
    }

    #[test]
    fn a_note_that_is_too_long_is_cut_between_characters() {
        let (queue, mut received) = mpsc::channel(1);
        let events = Events { queue: Some(queue) };
        events.warn(ObjectReference::default(), "Invalid", "ä".repeat(LONGEST_NOTE));
        // The queue is full, so this Event is dropped without blocking.
        events.warn(ObjectReference::default(), "Invalid", "another");
        let note = received.try_recv().unwrap().note;
        assert!(note.len() <= LONGEST_NOTE && note.ends_with('…'), "{}", note.len());
        assert!(received.try_recv().is_err());
    }
}
