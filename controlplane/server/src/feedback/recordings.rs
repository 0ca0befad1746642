//! Records the estimator input of a few ports with unhealthy or suspect paths, for `portolan explain --record`.

use std::collections::BTreeMap;
use std::time::Duration;

use portolan_core::catalog::served::NameScope;
use portolan_topology::estimate::replay::Recorder;
use portolan_topology::estimate::{Outcome, PathState};
use portolan_topology::names::ServiceId;

use super::port::PortKey;

/// The maximum number of recorded ports, and the maximum bytes for each.
const PORTS: usize = 16;
const BYTES_PER_PORT: usize = 1 << 20;
/// How long recording continues after the port is healthy again.
const AFTERMATH: Duration = Duration::from_secs(30);
/// How long a finished recording is kept.
const KEPT: Duration = Duration::from_secs(3600);

/// The recordings of one replica.
#[derive(Debug, Default)]
pub(crate) struct Recordings(BTreeMap<PortKey, Recording>);

#[derive(Debug)]
struct Recording {
    recorder: Recorder,
    /// Whether it contains a transition to a state beyond `Suspect`.
    has_verdict: bool,
    until: Duration,
}

impl Recordings {
    /// The recorder of a port that is being recorded.
    pub(super) fn recorder(&mut self, key: &PortKey, now: Duration) -> Option<&mut Recorder> {
        self.0.get_mut(key).filter(|it| now < it.until).map(|it| &mut it.recorder)
    }

    /// Starts or extends a port's recording if it is `troubled` or `outcome` requests a probe. When full, evicts the
    /// oldest finished recording, preferring one without a verdict.
    pub(super) fn follow(&mut self, key: &PortKey, troubled: bool, outcome: &Outcome, now: Duration) {
        if !troubled && outcome.probe.is_empty() {
            return;
        }
        if self.0.len() >= PORTS && !self.0.contains_key(key) {
            let ended = self.0.iter().filter(|(_, it)| now >= it.until);
            let Some((least, _)) = ended.min_by_key(|(_, it)| (it.has_verdict, it.until)) else { return };
            self.0.remove(&least.clone());
        }
        let new = || Recording { recorder: Recorder::new(BYTES_PER_PORT), has_verdict: false, until: now };
        let recording = self.0.entry(key.clone()).or_insert_with(new);
        if now >= std::mem::replace(&mut recording.until, now + AFTERMATH) {
            recording.recorder.interrupt();
        }
        recording.has_verdict |= outcome.transitions.iter().any(|it| it.state > PathState::Suspect);
    }

    /// Notes that a port's estimator has changed outside of a step.
    pub(super) fn interrupt(&mut self, key: &PortKey) {
        self.0.get_mut(key).into_iter().for_each(|it| it.recorder.interrupt());
    }

    pub(super) fn expire(&mut self, now: Duration) {
        self.0.retain(|_, it| now < it.until + KEPT);
    }

    /// A port's recording, as JSON.
    pub(crate) fn of(&self, service: &ServiceId, port: u16, scope: NameScope) -> Option<String> {
        self.0.get(&PortKey { service: service.clone(), port, scope }).map(|it| it.recorder.to_json())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::degraded;

    #[test]
    fn a_full_set_of_recordings_keeps_those_that_are_running_and_then_the_verdicts() {
        let key = |port| PortKey { service: "a.shop".parse().unwrap(), port, scope: NameScope::Federation };
        let (mut recordings, mut verdict) = (Recordings::default(), Outcome::default());
        verdict.transitions.push(degraded(1, "a", "b").status);
        recordings.follow(&key(100), false, &Outcome::default(), Duration::ZERO);
        recordings.follow(&key(0), true, &verdict, Duration::ZERO);
        (1..20).for_each(|port| recordings.follow(&key(port), true, &Outcome::default(), Duration::from_secs(1)));
        let ports = |recordings: &Recordings| recordings.0.keys().map(|key| key.port).collect::<Vec<_>>();
        assert_eq!(ports(&recordings), Vec::from_iter(0..16));

        (20..35).for_each(|port| recordings.follow(&key(port), true, &Outcome::default(), 2 * AFTERMATH));
        assert_eq!(ports(&recordings), Vec::from_iter([0].into_iter().chain(20..35)));
        recordings.expire(AFTERMATH + KEPT);
        assert_eq!(ports(&recordings), Vec::from_iter(20..35));
    }
}
