//! Detects a service port whose endpoints are ready but accept no connection. Pure.
//!
//! gRPC does not report a call that finds no connection, so load reports just stop. Only probes show the difference from a
//! client that makes no calls.

use std::time::Duration;

use portolan_topology::estimate::Probe;
use portolan_topology::names::{ClusterName, Locality};

/// A success in a report may be this much older than the report.
pub(super) const REPORT_DELAY: Duration = Duration::from_secs(2);
/// How often each destination is probed while none answers.
pub(super) const RETRY: Duration = Duration::from_secs(10);
/// For this long after an outage, a move or a reset, a pause in the calls starts probes. The estimator knows of no calls there yet.
const WATCH: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(super) struct Refusal {
    /// The start of the first failed probe since the last sign of a working endpoint.
    since: Option<Duration>,
    last_success: Option<Duration>,
    /// The clusters in which a call has ever succeeded.
    reached: Vec<ClusterName>,
    /// Whether every destination has failed a probe since the first one did.
    pub(super) is_total: bool,
    /// When that last held, or [`Refusal::watch`] was last called.
    last_doubt: Option<Duration>,
    /// When calls succeeded even so. Unless a later probe is answered, something blocks the control plane alone.
    contradicted: Option<Duration>,
}

impl Refusal {
    pub(super) fn has_reached(&self, to: &Locality) -> bool {
        self.reached.contains(&to.cluster)
    }

    pub(super) fn call_succeeded(&mut self, to: &Locality, now: Duration) {
        if !self.has_reached(to) {
            self.reached.push(to.cluster.clone());
        }
        self.last_success = Some(now);
        if self.since.take_if(|since| now > *since + REPORT_DELAY).is_some() {
            self.contradicted = std::mem::take(&mut self.is_total).then_some(now);
        }
    }

    /// The estimator will not notice if the calls stop: they have moved, or it has forgotten them.
    pub(super) fn watch(&mut self, now: Duration) {
        self.last_doubt = Some(now);
    }

    /// Whether `probe` shows that clients cannot connect either. A firewall may keep out the control plane alone. So without an
    /// earlier answer, only `refused` connections count, and only until a call has succeeded in that cluster.
    pub(super) fn has_failed(&self, to: &Locality, probe: Probe, refused: bool) -> bool {
        !probe.answered && (probe.answered_before || (refused && !self.has_reached(to)))
    }

    pub(super) fn probed(&mut self, to: &Locality, probe: Probe, refused: bool) {
        if probe.answered && self.since.is_none_or(|since| probe.started >= since) {
            (self.since, self.is_total, self.contradicted) = (None, false, None);
        } else if self.has_failed(to, probe, refused) && self.contradicted.is_none() {
            self.since.get_or_insert(probe.started);
        }
    }

    /// Takes the destinations that clients may use, each with its newest probe and whether that was refused, and returns the one to probe next. They are
    /// probed one at a time, because the first answer ends the search.
    pub(super) fn step<'a>(
        &mut self,
        mut destinations: impl Iterator<Item = (&'a Locality, Option<Probe>, bool)>,
        now: Duration,
    ) -> Option<Locality> {
        self.is_total = false;
        let is_quiet = self.last_success.is_none_or(|at| now > at + REPORT_DELAY);
        let is_watched = is_quiet && self.since.is_none() && self.last_doubt.is_some_and(|at| now < at + WATCH);
        if let Some(at) = self.contradicted.or(self.last_success.filter(|_| is_watched)) {
            let unprobed = destinations.find(|(_, probe, _)| probe.is_none_or(|it| it.started < at));
            return unprobed.map(|(to, ..)| to.clone());
        }
        let since = self.since.filter(|_| is_quiet)?;
        let destinations = Vec::from_iter(destinations);
        let has_failed = |(to, probe, refused): &(&Locality, Option<Probe>, bool)| {
            probe.is_some_and(|probe| probe.started >= since && self.has_failed(to, probe, *refused))
        };
        self.is_total = !destinations.is_empty() && destinations.iter().all(has_failed);
        self.last_doubt = self.is_total.then_some(now).or(self.last_doubt);
        let (next, probe, _) = destinations.into_iter().min_by_key(|(_, probe, _)| probe.map(|probe| probe.started))?;
        probe.is_none_or(|probe| probe.started < since || now >= probe.started + RETRY).then(|| next.clone())
    }
}

#[cfg(test)]
mod tests {
    use portolan_core::fixtures::place;

    use super::*;

    /// A port with the destinations `a` and `b`, whose estimator has found a probe of `a` to fail at second 10.
    struct Port {
        refusal: Refusal,
        probes: [(Locality, Probe); 2],
        second: u64,
    }

    impl Port {
        fn new(answered_before: bool) -> Self {
            let failed = Probe::new(Duration::from_secs(10), false, true);
            let earlier = Probe::new(Duration::ZERO, answered_before, answered_before);
            let mut refusal = Refusal::default();
            refusal.probed(&place("a"), failed, false);
            Self { refusal, probes: [(place("a"), failed), (place("b"), earlier)], second: 10 }
        }

        /// Returns how many probes were sent, and whether the port is reported at the end.
        fn run(&mut self, seconds: u64, b_answers: bool, calls_succeed: bool) -> (usize, bool) {
            let mut sent = 0;
            for _ in 0..seconds {
                self.second += 1;
                let now = Duration::from_secs(self.second);
                if calls_succeed {
                    self.refusal.call_succeeded(&place("a"), now);
                }
                let next = self.refusal.step(self.probes.iter().map(|(to, probe)| (to, Some(*probe), false)), now);
                for (to, probe) in self.probes.iter_mut().filter(|(to, _)| Some(to) == next.as_ref()) {
                    *probe = Probe::new(now, b_answers && *to == place("b"), probe.answered_before);
                    self.refusal.probed(to, *probe, false);
                    sent += 1;
                }
            }
            (sent, self.refusal.is_total)
        }
    }

    #[test]
    fn a_port_is_reported_from_when_every_destination_fails_until_one_answers() {
        let mut port = Port::new(true);
        assert_eq!(port.run(2, false, false), (1, true));
        assert_eq!(port.run(60, false, false), (12, true));
        assert!(!port.run(11, true, false).1);
    }

    #[test]
    fn one_working_destination_or_one_that_never_answered_is_no_outage() {
        assert_eq!(Port::new(true).run(60, true, false), (1, false));
        assert_eq!(Port::new(true).run(60, false, true), (0, false));
        assert!(!Port::new(false).run(60, false, false).1);
    }

    #[test]
    fn probes_are_ignored_once_a_call_has_contradicted_them() {
        let mut port = Port::new(true);
        assert!(port.run(5, false, false).1);
        assert!(!port.run(1, false, true).1);
        port.refusal.probed(&place("a"), Probe::new(Duration::from_secs(16), false, true), false);
        assert_eq!(port.run(60, false, false), (1, false));
    }

    #[test]
    fn a_recovery_between_two_probes_does_not_hide_the_next_outage() {
        let mut port = Port::new(true);
        assert!(port.run(5, false, false).1);
        assert!(!port.run(4, true, true).1);
        assert!(port.run(10, false, false).1);
    }
}
