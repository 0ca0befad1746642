//! What is wrong now, and since when.

use std::collections::{BTreeSet, HashMap};

use portolan_topology::view::Liveness;
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::admin::Admin;
use crate::admin::model::{Extended, Status};
use crate::admin::words::status::{Note, all_notes, outages};

/// When each current incident was first seen.
#[derive(Default)]
pub(super) struct Onsets(HashMap<String, Instant>);

impl Onsets {
    /// Gives each note its duration, and forgets the incidents that have ended.
    fn date<'a>(&mut self, notes: impl Iterator<Item = &'a mut Note>, now: Instant) {
        let before = std::mem::take(&mut self.0);
        for note in notes {
            // Counts, ratios and ages change while an incident lasts.
            let key: String =
                note.text.split(' ').filter(|word| !word.starts_with(|it: char| it.is_ascii_digit())).collect();
            let began = before.get(&key).copied().unwrap_or(now);
            note.for_ms.get_or_insert((now - began).as_millis() as u64);
            self.0.insert(key, began);
        }
    }
}

/// The outages, and the other incidents. Whole clusters come first, because they explain much of the rest.
pub(super) fn current(admin: &Admin, Extended { base: status, extension }: &Extended<Status>) -> [Vec<Note>; 2] {
    let down = status.clusters.iter().filter(|it| it.state != Liveness::Failed && it.ready == 0 && it.total > 0);
    let mut others = Vec::from_iter(down.map(|it| Note::incident(format!("{}: no endpoint is ready", it.name))));
    others.extend(all_notes(status, extension, false).into_iter().filter(|note| !note.is_advice));
    others.extend(
        admin.feedback.outflows.borrow().iter().map(|(service, it)| Note::incident(format!("{service}: {it}"))),
    );
    let clusters = BTreeSet::from_iter(status.clusters.iter().map(|it| it.name.as_str()));
    others.sort_by_key(|note| !note.text.split_once(':').is_some_and(|(subject, _)| clusters.contains(subject)));
    let mut all = [outages(extension, false).into_iter().map(Note::incident).collect(), others];
    admin.recorded.onsets.lock().date(all.iter_mut().flatten(), Instant::now());
    all
}

pub(super) fn json(notes: &[Note]) -> Value {
    notes.iter().map(|note| json!({"text": note.text, "forMs": note.for_ms})).collect()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn an_incident_keeps_its_onset_while_its_figures_change() {
        let (mut onsets, start) = (Onsets::default(), Instant::now());
        for (second, text, expected) in [
            (0, "api-1.shop fails 30%", 0),
            (5, "api-1.shop fails 80%", 5000),
            (6, "api-2.shop fails 80%", 0),
            (7, "api-1.shop fails 80%", 0),
        ] {
            let mut notes = [Note::incident(text.to_owned())];
            onsets.date(notes.iter_mut(), start + Duration::from_secs(second));
            assert_eq!(notes[0].for_ms, Some(expected), "{text}");
        }
    }
}
