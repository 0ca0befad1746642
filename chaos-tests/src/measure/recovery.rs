//! How long clients took to recover from a fault.

use std::time::Duration;

/// A recovery must last at least this long before the calls end.
const LASTING: Duration = Duration::from_secs(2);

/// The earliest moment from which the success ratio, counted from that moment to any later one, is at least `ratio`.
///
/// `calls` are start times in ascending order, each with whether the call succeeded. `None`: there is no such moment.
pub(crate) fn recovery(calls: &[(Duration, bool)], ratio: f64) -> Option<Duration> {
    // That moment is where the failures so far exceed the allowed number the most.
    let (mut failed, mut worst, mut moment) = (0.0, 0.0, Duration::ZERO);
    for (index, (start, _)) in calls.iter().enumerate().filter(|(_, (_, succeeded))| !succeeded) {
        failed += 1.0;
        let excess = failed - (1.0 - ratio) * (index + 1) as f64;
        if excess > worst {
            (worst, moment) = (excess, *start);
        }
    }
    (moment + LASTING <= calls.last()?.0).then_some(moment)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::ms;

    fn recovered(fails: impl Fn(u64) -> bool) -> Option<Duration> {
        recovery(&(0..2_000).map(|call| (ms(call * 10), !fails(call))).collect::<Vec<_>>(), 0.99)
    }

    #[test]
    fn rare_failures_do_not_delay_the_recovery_but_a_relapse_does() {
        assert_eq!(recovered(|_| false), Some(ms(0)));
        assert_eq!(recovered(|call| call <= 300 || call % 250 == 0), Some(ms(3_000)));
        assert_eq!(recovered(|call| call <= 300 || (1_000..=1_050).contains(&call)), Some(ms(10_500)));
        assert_eq!(recovered(|call| call % 50 == 0), None);
        assert_eq!(recovery(&[], 0.99), None);
    }
}
