//! Outlier detection: ejects endpoints that fail consecutively, fail more than their peers, or are far slower.
//!
//! The rules are Envoy's (consecutive errors, failure percentage, success rate), plus one for latency. Unlike in Envoy,
//! the maximum ejection percentage, which protects the remaining endpoints from overload, does not apply if every
//! endpoint of a locality fails consecutively while another locality is serving.

use super::{Counts, Interval};
use crate::balancer::latency::Peers;
use crate::xds::model::{OutlierDetection, PeerRule};

/// Latencies are compared only if at least `PEERS` endpoints each had `ENOUGH` requests in the interval.
const PEERS: usize = 5;
const ENOUGH: u32 = 20;
/// A mean latency above this multiple of the peers' median makes an endpoint an outlier.
const TIMES_SLOWER: f32 = 10.0;
/// So many failures of the endpoints that are not ejected, at this ratio, are a fault that all share.
const SHARED: (u32, f64) = (5, 0.3);

/// An endpoint of the locality under evaluation.
#[derive(Debug, Clone, Copy)]
pub(in crate::balancer) struct Member {
    pub(in crate::balancer) interval: Interval,
    /// The counts for peer comparison. Zero unless a comparison is due.
    pub(in crate::balancer) compared: Counts,
    pub(in crate::balancer) ejected: bool,
    /// The endpoint is new or restored and has only failed since. This counts as reaching the consecutive error limit.
    pub(in crate::balancer) failed_its_probe: bool,
}

/// Returns which endpoints of a locality to eject now. `others`: whether another locality could serve instead;
/// `chance`: returns true with the given percent probability.
pub(in crate::balancer) fn evaluate(
    members: &[Member],
    others: bool,
    limits: &OutlierDetection,
    chance: impl Fn(u32) -> bool,
) -> Vec<bool> {
    let mut out = vec![false; members.len()];
    let rows_count = limits.consecutive_errors != u32::MAX;
    let in_a_row = |member: &Member| {
        member.interval.consecutive >= limits.consecutive_errors || rows_count && member.failed_its_probe
    };
    if limits.eject_whole_locality && others && members.iter().all(|member| member.ejected || in_a_row(member)) {
        return members.iter().map(|member| !member.ejected).collect();
    }
    let most = (members.len() * limits.max_ejection_percent as usize / 100).max(1);
    // Never eject the last endpoint: with no other to take its traffic, a poor response is better than none.
    let most = most.min(members.len().saturating_sub(1));
    let mut ejected = members.iter().filter(|member| member.ejected).count();
    let usual = Usual::of(members, limits);
    // Worst first, because the limit may not allow ejecting all outliers.
    let mut order: Vec<usize> = (0..members.len()).filter(|at| !members[*at].ejected).collect();
    order.sort_by_key(|at| std::cmp::Reverse(members[*at].interval.consecutive));
    for at in order {
        if ejected >= most {
            break;
        }
        if in_a_row(&members[at]) || usual.exclude(&members[at], limits, &chance) {
            out[at] = true;
            ejected += 1;
        }
    }
    out
}

/// Whether the endpoints that remain beside those now `out` fail too, as in an overload or when their database is down.
/// Ejections then only take away capacity. A locality without any success is left to be ejected whole, if `others` serve.
pub(in crate::balancer) fn is_shared(members: &[Member], out: &[bool], others: bool) -> bool {
    let remaining = || members.iter().zip(out).filter(|(it, out)| !it.ejected && !**out).map(|(it, _)| it.interval);
    let mut calls = Counts::default();
    remaining().for_each(|Interval { succeeded, failed, .. }| calls += Counts { succeeded, failed });
    // A quiet client needs several intervals for that many.
    let have_failed = calls.failed >= SHARED.0 || remaining().all(|it| it.consecutive >= SHARED.0);
    have_failed && calls.failure_ratio() >= SHARED.1 && !(others && calls.succeeded == 0)
}

/// Baseline statistics of the endpoints with enough requests. A statistic is absent if too few endpoints qualify.
struct Usual {
    /// A success rate below this is too low.
    least_success: Option<f64>,
    /// Whether enough endpoints had enough requests for the failure percentage rule to apply.
    failures_count: bool,
    median_latency: Option<f32>,
}

fn requests(counts: &Counts) -> u32 {
    counts.succeeded.saturating_add(counts.failed)
}

fn success(counts: &Counts) -> f64 {
    f64::from(counts.succeeded) / f64::from(requests(counts).max(1))
}

/// Whether the interval had enough requests to compare its latency.
fn is_measured(interval: &Interval) -> bool {
    interval.succeeded + interval.failed >= ENOUGH
}

impl Usual {
    fn of(members: &[Member], limits: &OutlierDetection) -> Self {
        let serving = || members.iter().filter(|member| !member.ejected);
        let busy = |enough: u32| {
            let compared = serving().map(|member| member.compared);
            compared.filter(move |counts| requests(counts) >= enough.max(1))
        };
        let are_enough = |rule: &PeerRule| busy(rule.request_volume).count() >= (rule.minimum_hosts as usize).max(1);
        let least_success = || {
            let rule = &limits.success_rate;
            let n = busy(rule.request_volume).count() as f64;
            let successes = || busy(rule.request_volume).map(|counts| success(&counts));
            let mean = successes().sum::<f64>() / n;
            let variance = successes().map(|success| (success - mean).powi(2)).sum::<f64>() / n;
            mean - f64::from(rule.threshold) / 1000.0 * variance.sqrt()
        };
        let measured = || serving().map(|member| member.interval).filter(is_measured);
        let latencies = (measured().count() >= PEERS).then(|| measured().filter_map(|interval| interval.latency));
        Self {
            least_success: are_enough(&limits.success_rate).then(least_success),
            failures_count: are_enough(&limits.failure_percentage),
            median_latency: latencies.and_then(|latencies| Peers::of(latencies).typical),
        }
    }

    fn exclude(&self, member: &Member, limits: &OutlierDetection, chance: impl Fn(u32) -> bool) -> bool {
        let Member { interval, compared, .. } = member;
        let (requests, failed) = (requests(compared), compared.failed);
        let breaks = |rule: &PeerRule, far: bool| {
            far && failed > 0 && requests >= rule.request_volume && chance(rule.enforced_percent)
        };
        let below = self.least_success.is_some_and(|least| success(compared) < least);
        let percent = u64::from(failed) * 100 >= u64::from(requests) * u64::from(limits.failure_percentage.threshold);
        let slow = interval.latency.zip(self.median_latency).is_some_and(|(its, median)| its > median * TIMES_SLOWER);
        breaks(&limits.success_rate, below)
            || breaks(&limits.failure_percentage, self.failures_count && percent)
            || slow && is_measured(interval)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn member(succeeded: u32, failed: u32, consecutive: u32) -> Member {
        let interval = Interval { succeeded, failed, consecutive, latency: Some(0.01), ..Interval::default() };
        Member { interval, compared: Counts { succeeded, failed }, ejected: false, failed_its_probe: false }
    }

    fn ejected(members: &[Member], others: bool) -> Vec<usize> {
        ejected_by(&OutlierDetection::default(), members, others)
    }

    fn ejected_by(limits: &OutlierDetection, members: &[Member], others: bool) -> Vec<usize> {
        let out = evaluate(members, others, limits, |percent| percent > 50);
        (0..members.len()).filter(|at| out[*at]).collect()
    }

    #[test]
    fn five_failures_in_a_row_eject() {
        let healthy = member(30, 0, 0);
        assert_eq!(ejected(&[healthy, member(0, 5, 5), healthy, member(0, 4, 4)], false), [1]);
    }

    #[test]
    fn one_that_fails_or_lags_among_peers_is_ejected() {
        let mut members = vec![member(100, 0, 0); 10];
        members[3] = member(60, 40, 1);
        members[7].interval.latency = Some(0.2);
        assert_eq!(ejected(&members, false), [3, 7]);
        members[5].interval.latency = Some(0.09);
        assert_eq!(ejected(&members, false), [3, 7], "nine times is not ten");
    }

    #[test]
    fn peers_are_compared_as_the_cluster_says() {
        let mut members = vec![member(100, 0, 0); 10];
        (members[3], members[7]) = (member(60, 40, 1), member(5, 95, 1));
        let given = OutlierDetection::default();
        let by = |change: fn(&mut OutlierDetection), members: &[Member]| {
            let mut limits = given;
            change(&mut limits);
            ejected_by(&limits, members, false)
        };
        assert_eq!(by(|_| (), &members), [7], "the worst one makes the other look usual");
        assert_eq!(by(|it| it.success_rate.threshold = 500, &members), [3, 7]);
        assert_eq!(by(|it| it.success_rate.enforced_percent = 0, &members), [7], "95% fail");
        let mut neither = given;
        neither.success_rate.enforced_percent = 0;
        neither.failure_percentage.enforced_percent = 50;
        assert!(ejected_by(&neither, &members, false).is_empty(), "chance is against it");
        neither.failure_percentage = PeerRule { threshold: 40, ..given.failure_percentage };
        assert_eq!(ejected_by(&neither, &members, false), [3, 7]);
        neither.failure_percentage.request_volume = 101;
        assert!(ejected_by(&neither, &members, false).is_empty(), "too few requests");
        neither.failure_percentage = PeerRule { minimum_hosts: 11, ..given.failure_percentage };
        assert!(ejected_by(&neither, &members, false).is_empty(), "too few endpoints");
        neither.failure_percentage.minimum_hosts = 2;
        assert_eq!(ejected_by(&neither, &members[6..8], false), [1]);
    }

    #[test]
    fn peers_that_all_fail_alike_stay() {
        assert!(ejected(&vec![member(80, 20, 1); 10], false).is_empty());
    }

    #[test]
    fn the_most_holds_but_for_a_dead_locality_that_others_can_replace() {
        let dead = vec![member(0, 9, 9); 6];
        assert_eq!(ejected(&dead, false).len(), 3);
        assert_eq!(ejected(&dead, true).len(), 6);
        let mut one_lives = dead.clone();
        one_lives[2] = member(9, 0, 0);
        assert_eq!(ejected(&one_lives, true).len(), 3);
        assert!(ejected(&[member(0, 9, 9)], false).is_empty(), "the only one stays");
        assert_eq!(ejected(&[member(0, 9, 9)], true), [0]);
    }

    proptest! {
        #[test]
        fn never_more_than_the_most(stats in proptest::collection::vec((0u32..200, 0u32..200, 0u32..9, any::<bool>()), 1..30)) {
            let members: Vec<Member> =
                stats.iter().map(|(s, f, row, ejected)| Member { ejected: *ejected, ..member(*s, *f, *row) }).collect();
            let out = evaluate(&members, false, &OutlierDetection::default(), |_| true);
            let before = members.iter().filter(|m| m.ejected).count();
            let more = out.iter().filter(|out| **out).count();
            prop_assert!(more == 0 || before + more <= (members.len() / 2).max(1));
            prop_assert!(out.iter().zip(&members).all(|(out, m)| !(*out && m.ejected)));
        }
    }
}
