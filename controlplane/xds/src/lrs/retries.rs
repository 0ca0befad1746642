//! Estimates the first attempts of a client that reports its retries as calls, as stock gRPC and Envoy do. Pure.
//!
//! Reports do not say which failures were retried. The first attempts lie between all attempts, and what is left if every
//! unusual failure was retried as often as allowed. Within that range, the client is taken to call as often
//! as before, or in the middle of it during a surge.

/// The time constants of the averages, in reports.
const RATE_REPORTS: f64 = 8.0;
const ERROR_REPORTS: f64 = 600.0;
/// A rise by a smaller factor may be the noise of a failure ratio.
const CLEAR_RISE: f64 = 1.1;

/// One client's calls to one name.
#[derive(Debug, Default)]
pub(super) struct FirstAttempts {
    reports: f64,
    rate: f64,
    /// The usual fraction of attempts that fail, as with NOT_FOUND.
    errors: f64,
}

impl FirstAttempts {
    /// Takes a report's rates, under a policy that allows `retries`. Returns the rate of first attempts.
    pub(super) fn estimate(&mut self, issued: f64, failed: f64, retries: u32) -> f64 {
        let mut least = (issued * (1.0 + self.errors) - failed).max(issued / (1.0 + f64::from(retries)));
        // A call's last attempt fails without a retry, so a first attempt causes at most 1 + p + … + p^retries.
        let retried =
            ((failed / issued.max(f64::EPSILON) - self.errors) / (1.0 - self.errors).max(0.01)).clamp(0.0, 1.0);
        let proven = issued / (0..retries).fold(1.0, |attempts, _| 1.0 + retried * attempts);
        if proven > CLEAR_RISE * self.rate {
            least = least.max(proven);
        }
        let estimate = if self.reports == 0.0 { issued } else { self.rate.max(least).min(issued) };
        // If calls rose and as many succeed as before, the pods shed a surge. Clients then soon stop retrying.
        let is_surge = estimate > CLEAR_RISE * self.rate && CLEAR_RISE * (issued - failed) >= self.rate;
        self.reports += 1.0;
        self.rate += (estimate - self.rate) / self.reports.min(RATE_REPORTS);
        if issued > 0.0 {
            let reports = if self.reports <= RATE_REPORTS { self.reports } else { ERROR_REPORTS };
            self.errors += ((failed / issued).min(1.0) - self.errors) / reports;
        }
        if is_surge { (estimate * issued).sqrt() } else { estimate }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_rise_that_failures_explain_is_left_out() {
        for (case, usual_failures, (issued, failed), expected) in [
            ("half of the attempts fail and are retried", 0.0, (175.0, 87.5), 100.0),
            ("all fail and are retried", 0.0, (300.0, 300.0), 100.0),
            ("half fail and are not retried", 0.0, (100.0, 50.0), 100.0),
            ("demand doubles", 0.0, (200.0, 0.0), 200.0),
            ("demand doubles with its usual errors", 20.0, (200.0, 40.0), 200.0),
            ("demand doubles while all fail", 0.0, (600.0, 600.0), 200.0),
            ("demand falls", 0.0, (40.0, 10.0), 40.0),
        ] {
            let mut client = FirstAttempts::default();
            (0..20).for_each(|_| assert_eq!(client.estimate(100.0, usual_failures, 2).round(), 100.0));
            (0..30).for_each(|_| assert_eq!(client.estimate(issued, failed, 2).round(), expected, "{case}"));
        }
    }

    #[test]
    fn a_surge_that_pods_shed_is_not_taken_for_retries() {
        // Of 400 calls, the pods serve 150. The others make three attempts, or one once the retry budget is spent.
        for (issued, least) in [(1034.0, 390.0), (400.0, 250.0)] {
            let mut client = FirstAttempts::default();
            (0..20).for_each(|_| _ = client.estimate(100.0, 0.0, 2));
            let first = client.estimate(issued, issued - 150.0, 2);
            assert!((least..700.0).contains(&first), "{first} of {issued}");
        }
    }
}
