//! Checks clock skew from the `Date` header of HTTP responses, which has a resolution of one second. Portolan orders
//! nothing by wall clock, but certificate validity depends on it.

use http::HeaderMap;
use http::header::DATE;
use jiff::{SignedDuration, Timestamp};

use super::finding::Finding;

/// The apparent skew that rounding and network latency can cause between equal clocks.
const EQUAL: SignedDuration = SignedDuration::from_secs(3);
/// From this skew on, a newly issued certificate is not yet valid on the other machine.
const FAR: SignedDuration = SignedDuration::from_secs(60);

/// How far the server's clock is ahead of the local one.
pub(super) fn ahead(headers: &HeaderMap, now: Timestamp) -> Option<SignedDuration> {
    let date = jiff::fmt::rfc2822::parse(headers.get(DATE)?.to_str().ok()?).ok()?;
    Some(date.timestamp().duration_since(now))
}

/// Evaluates the largest skew among the named servers.
pub(super) fn evaluate(clocks: &[(String, Option<SignedDuration>)]) -> Option<Finding> {
    let known: Vec<_> = clocks.iter().filter_map(|(name, ahead)| Some((name, (*ahead)?))).collect();
    let (name, ahead) = known.iter().max_by_key(|(_, ahead)| ahead.abs())?;
    let seconds = ahead.abs().as_secs();
    let side = if ahead.is_negative() { "behind" } else { "ahead of" };
    let seen = format!("the clock of {name} is {seconds} s {side} this machine's");
    let fix = "run an NTP client on both; clock skew can make valid certificates fail";
    Some(if ahead.abs() <= EQUAL {
        let names: Vec<_> = known.iter().map(|(name, _)| name.as_str()).collect();
        Finding::good("clocks", format!("{} and this machine agree", names.join(", ")))
    } else if ahead.abs() < FAR {
        Finding::warning("clocks", seen, fix)
    } else {
        Finding::bad("clocks", seen, fix)
    })
}

#[cfg(test)]
mod tests {
    use super::super::finding::Mark;
    use super::*;

    fn evaluated(seconds: &[i64]) -> Finding {
        let named = |seconds: &i64| (format!("c{seconds}"), Some(SignedDuration::from_secs(*seconds)));
        evaluate(&seconds.iter().map(named).collect::<Vec<_>>()).unwrap()
    }

    #[test]
    fn the_worst_clock_is_reported() {
        assert_eq!(evaluated(&[0, -2]).mark, Mark::Good);
        assert_eq!(evaluated(&[0, -2]).seen, "c0, c-2 and this machine agree");
        assert_eq!(evaluated(&[1, -40]).mark, Mark::Warning);
        assert_eq!(evaluated(&[1, -40]).seen, "the clock of c-40 is 40 s behind this machine's");
        assert_eq!(evaluated(&[90, -40]).mark, Mark::Bad);
        assert_eq!(evaluate(&[("x".into(), None)]), None);
    }

    #[test]
    fn a_date_header_is_compared_to_the_second() {
        let now: Timestamp = "2026-11-23T17:00:00Z".parse().unwrap();
        let headers = |date: &str| [(DATE, date.parse().unwrap())].into_iter().collect::<HeaderMap>();
        assert_eq!(ahead(&headers("Mon, 23 Nov 2026 17:00:07 GMT"), now), Some(SignedDuration::from_secs(7)));
        assert_eq!(ahead(&headers("yesterday"), now), None);
        assert_eq!(ahead(&HeaderMap::new(), now), None);
    }
}
