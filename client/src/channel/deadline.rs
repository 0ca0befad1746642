//! Parses the caller's `grpc-timeout` header and formats the one sent to the server.

use std::time::Duration;

use http::HeaderMap;
use http::header::{HeaderName, HeaderValue};

pub(super) const GRPC_TIMEOUT: HeaderName = HeaderName::from_static("grpc-timeout");

/// The caller's timeout.
pub(super) fn callers(headers: &HeaderMap) -> Option<Duration> {
    headers.get(&GRPC_TIMEOUT).and_then(parse)
}

/// The shorter of the caller's and the route's timeouts, ignoring unset ones.
pub(super) fn shorter(callers: Option<Duration>, route: Option<Duration>) -> Option<Duration> {
    callers.into_iter().chain(route).min()
}

/// Parses at most 8 digits and a unit. Rejecting a malformed value is left to the server.
fn parse(value: &HeaderValue) -> Option<Duration> {
    let (digits, unit) = value.to_str().ok()?.split_at_checked(value.len().checked_sub(1)?)?;
    if digits.len() > 8 || !digits.bytes().all(|b| b.is_ascii_digit()) {
        return None;
    }
    let n: u64 = digits.parse().ok()?;
    Some(match unit {
        "H" => Duration::from_secs(n * 3600),
        "M" => Duration::from_secs(n * 60),
        "S" => Duration::from_secs(n),
        "m" => Duration::from_millis(n),
        "u" => Duration::from_micros(n),
        "n" => Duration::from_nanos(n),
        _ => return None,
    })
}

/// Formats the remaining time in the finest of microseconds, milliseconds and seconds that fits 8 digits. Rounds up so
/// that the server does not time out before the call's own deadline.
pub(super) fn format(timeout: Duration) -> HeaderValue {
    const MOST: u128 = 99_999_999;
    // Zero is not a valid gRPC timeout.
    let nanos = timeout.as_nanos().max(1);
    let units = [(1_000, 'u'), (1_000_000, 'm'), (1_000_000_000, 'S')].into_iter();
    let mut rounded = units.map(|(size, unit)| (nanos.div_ceil(size), unit));
    let (n, unit) = rounded.find(|(n, _)| *n <= MOST).unwrap_or((MOST, 'S'));
    // Digits and a letter are always a valid header value.
    HeaderValue::from_str(&format!("{n}{unit}")).unwrap_or_else(|_| HeaderValue::from_static("99999999S"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_shorter_wins() {
        let s = Duration::from_secs;
        assert_eq!(shorter(None, None), None);
        assert_eq!(shorter(Some(s(1)), None), Some(s(1)));
        assert_eq!(shorter(None, Some(s(2))), Some(s(2)));
        assert_eq!(shorter(Some(s(1)), Some(s(2))), Some(s(1)));
        assert_eq!(shorter(Some(s(3)), Some(s(2))), Some(s(2)));
    }

    #[test]
    fn the_timeout_is_sent_in_at_most_eight_digits() {
        let (s, ms) = (Duration::from_secs, Duration::from_millis);
        for (left, expected) in [
            (ms(0), "1u"),
            (ms(1500), "1500000u"),
            (s(99), "99000000u"),
            (Duration::from_nanos(1001), "2u"),
            (s(86_400), "86400000m"),
            (s(86_400) + Duration::from_micros(1), "86400001m"),
            (s(100_000) + ms(1), "100001S"),
            (s(1 << 40), "99999999S"),
        ] {
            assert_eq!(format(left), expected);
        }
    }

    #[test]
    fn every_unit_is_read_and_nonsense_is_not() {
        for (text, nanos) in
            [("2H", 7_200_000_000_000u64), ("2M", 120_000_000_000), ("2m", 2_000_000), ("2u", 2000), ("2n", 2)]
        {
            assert_eq!(parse(&HeaderValue::from_static(text)), Some(Duration::from_nanos(nanos)));
        }
        for text in ["", "S", "1", "1s", "-1S", "123456789S", "1 S", "99999999999999999999S"] {
            assert_eq!(parse(&HeaderValue::from_static(text)), None, "{text}");
        }
    }
}
