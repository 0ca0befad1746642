//! Matches requests against routes by path, headers and runtime fraction, as gRPC does.
//!
//! Matching allocates only for regular expressions and repeated headers.

use std::borrow::Cow;

use regex::{Regex, RegexBuilder};

/// The size limit of a compiled regular expression, in bytes. Route patterns are short and are external input.
pub(super) const LARGEST_REGEX: usize = 256 << 10;

/// The parts of a request that routes match on.
pub trait RequestHead {
    /// Returns the path, without the query.
    fn path(&self) -> &str;
    /// Returns a header's value by lower-case name, with repeated values joined by commas. `:method` is the request
    /// method. Returns `None` if the header is absent or is not text.
    fn header(&self, name: &str) -> Option<Cow<'_, str>>;
}

/// A route's match conditions. A request must satisfy all of them.
#[derive(Debug, Clone, PartialEq)]
pub struct RouteMatch {
    /// The path matcher.
    pub path: TextMatch,
    /// The header matchers.
    pub headers: Vec<HeaderMatch>,
    /// The fraction of requests to match, per million. `None` matches all.
    pub per_million: Option<u32>,
}

impl RouteMatch {
    /// Matches every request.
    #[must_use]
    pub fn everything() -> Self {
        let path = TextMatch { pattern: Pattern::Prefix(String::new()), ignore_case: false };
        Self { path, headers: Vec::new(), per_million: None }
    }

    /// Returns whether the request matches. `draw` returns 64 random bits.
    pub fn is_for(&self, request: &impl RequestHead, draw: &mut impl FnMut() -> u64) -> bool {
        self.path.fits(request.path())
            && self.headers.iter().all(|header| header.fits(request))
            && self.per_million.is_none_or(|part| (u128::from(draw()) * 1_000_000) >> 64 < u128::from(part))
    }
}

/// A string matcher.
#[derive(Debug, Clone, PartialEq)]
pub struct TextMatch {
    /// The pattern.
    pub pattern: Pattern,
    /// Whether to ignore ASCII case. Has no effect on regular expressions, which have their own flag.
    pub ignore_case: bool,
}

/// A string pattern.
#[derive(Debug, Clone, PartialEq)]
pub enum Pattern {
    /// Equals this string.
    Exact(String),
    /// Starts with this string.
    Prefix(String),
    /// Is this path or a path below it: `/cart` matches `/cart` and `/cart/7`, but not `/carts`.
    PathPrefix(String),
    /// Ends with this string.
    Suffix(String),
    /// Contains this string.
    Contains(String),
    /// Fully matches this regular expression.
    Regex(FullRegex),
}

impl TextMatch {
    /// Returns whether `text` matches.
    #[must_use]
    pub fn fits(&self, text: &str) -> bool {
        let (text, ignore_case) = (text.as_bytes(), self.ignore_case);
        let same = |part: &[u8], wanted: &str| match ignore_case {
            false => part == wanted.as_bytes(),
            true => part.eq_ignore_ascii_case(wanted.as_bytes()),
        };
        match &self.pattern {
            Pattern::Exact(wanted) => same(text, wanted),
            Pattern::Prefix(wanted) => text.get(..wanted.len()).is_some_and(|part| same(part, wanted)),
            Pattern::PathPrefix(wanted) => text
                .split_at_checked(wanted.len())
                .is_some_and(|(part, rest)| same(part, wanted) && matches!(rest, [] | [b'/', ..])),
            Pattern::Suffix(wanted) => {
                let from = text.len().checked_sub(wanted.len());
                from.is_some_and(|from| same(&text[from..], wanted))
            }
            Pattern::Contains(wanted) if wanted.is_empty() => true,
            Pattern::Contains(wanted) => text.windows(wanted.len()).any(|part| same(part, wanted)),
            Pattern::Regex(regex) => std::str::from_utf8(text).is_ok_and(|text| regex.0.is_match(text)),
        }
    }
}

/// A regular expression that must match the whole string.
#[derive(Debug, Clone)]
pub struct FullRegex(Regex);

impl FullRegex {
    /// Compiles a regular expression.
    ///
    /// # Errors
    /// Returns the compile error as one line.
    pub fn new(text: &str) -> Result<Self, String> {
        // Compile the bare pattern first: an invalid one, such as `a)(b`, may become valid inside the anchors.
        let compile = |text: &str| RegexBuilder::new(text).size_limit(LARGEST_REGEX).build();
        let compiled = compile(text).and_then(|_| compile(&format!(r"\A(?:{text})\z")));
        compiled.map(Self).map_err(|error| in_one_line(&error))
    }
}

/// Formats a regular expression error as one line.
pub(super) fn in_one_line(error: &regex::Error) -> String {
    error.to_string().split_whitespace().collect::<Vec<_>>().join(" ")
}

impl PartialEq for FullRegex {
    fn eq(&self, other: &Self) -> bool {
        self.0.as_str() == other.0.as_str()
    }
}

/// A header matcher.
#[derive(Debug, Clone, PartialEq)]
pub struct HeaderMatch {
    /// The header name, in lower case.
    pub name: String,
    /// The condition on the value.
    pub value: HeaderValueMatch,
    /// Whether to invert the result. An absent header matches only [`HeaderValueMatch::Present`].
    pub invert: bool,
}

/// A condition on a header's value.
#[derive(Debug, Clone, PartialEq)]
pub enum HeaderValueMatch {
    /// Matches a string pattern.
    Text(TextMatch),
    /// Is an integer in this range, excluding the end.
    Range(i64, i64),
    /// Is present (`true`) or absent (`false`).
    Present(bool),
}

impl HeaderMatch {
    fn fits(&self, request: &impl RequestHead) -> bool {
        let value = match self.name.as_str() {
            // Binary headers are treated as absent.
            name if name.ends_with("-bin") => None,
            name => request.header(name),
        };
        let fits = match (&self.value, value) {
            (HeaderValueMatch::Present(wanted), value) => value.is_some() == *wanted,
            (_, None) => return false,
            (HeaderValueMatch::Text(text), Some(value)) => text.fits(&value),
            (HeaderValueMatch::Range(from, to), Some(value)) => {
                value.trim().parse().is_ok_and(|number: i64| (*from..*to).contains(&number))
            }
        };
        fits != self.invert
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Head(&'static str, &'static [(&'static str, &'static str)]);

    impl RequestHead for Head {
        fn path(&self) -> &str {
            self.0
        }
        fn header(&self, name: &str) -> Option<Cow<'_, str>> {
            self.1.iter().find(|(held, _)| *held == name).map(|(_, value)| Cow::Borrowed(*value))
        }
    }

    fn text(pattern: Pattern) -> TextMatch {
        TextMatch { pattern, ignore_case: false }
    }

    #[test]
    fn a_text_fits_its_pattern_in_the_case_that_it_wants() {
        let of = |make: fn(String) -> Pattern, wanted: &str| make(wanted.to_owned());
        for (pattern, fits, fits_in_any_case, never) in [
            (of(Pattern::Exact, "/s/M"), "/s/M", "/S/m", "/s/Mx"),
            (of(Pattern::Prefix, "/s/"), "/s/M", "/S/M", "/"),
            (of(Pattern::PathPrefix, "/cart"), "/cart", "/Cart", "/carts"),
            (of(Pattern::PathPrefix, "/cart"), "/cart/7", "/CART/7", "/car"),
            (of(Pattern::Suffix, "/M"), "/s/M", "/s/m", "M"),
            (of(Pattern::Contains, "x"), "axb", "aXb", ""),
        ] {
            let any_case = TextMatch { pattern: pattern.clone(), ignore_case: true };
            let exact = text(pattern);
            assert!(exact.fits(fits) && any_case.fits(fits), "{exact:?}");
            assert!(!exact.fits(fits_in_any_case) && any_case.fits(fits_in_any_case), "{exact:?}");
            assert!(!exact.fits(never) && !any_case.fits(never), "{exact:?}");
        }
        assert!(text(Pattern::Contains(String::new())).fits(""));
        // A prefix length that falls inside a multi-byte character does not match.
        assert!(!text(Pattern::Prefix("/a".to_owned())).fits("/ä"));
    }

    #[test]
    fn a_regex_matches_the_whole_text_and_a_bad_one_says_why() {
        let regex = |text: &str| FullRegex::new(text).map(Pattern::Regex);
        let either = text(regex("a|bc").unwrap());
        assert!(either.fits("a") && either.fits("bc"));
        assert!(!either.fits("ac") && !either.fits("abc") && !either.fits("a\n"));
        assert!(regex("a)(b").unwrap_err().contains("unopened group"));
        assert!(regex("(a{1000}){1000}").unwrap_err().contains("size limit"));
    }

    #[test]
    fn a_header_that_is_not_there_fits_nothing_but_its_absence() {
        let head = Head("/s/M", &[("env", "prod"), ("n", "7"), ("n-bin", "x")]);
        let fits = |name: &str, value: HeaderValueMatch, invert| {
            HeaderMatch { name: name.to_owned(), value, invert }.fits(&head)
        };
        let is = |wanted: &str| HeaderValueMatch::Text(text(Pattern::Exact(wanted.to_owned())));
        assert!(fits("env", is("prod"), false) && !fits("env", is("prod"), true));
        assert!(!fits("env", is("test"), false) && fits("env", is("test"), true));
        assert!(!fits("other", is("prod"), false) && !fits("other", is("prod"), true));
        for (name, wanted, invert, expected) in [
            ("env", true, false, true),
            ("env", false, false, false),
            ("env", true, true, false),
            ("other", true, false, false),
            ("other", false, false, true),
            ("other", true, true, true),
            ("n-bin", true, false, false),
        ] {
            assert_eq!(fits(name, HeaderValueMatch::Present(wanted), invert), expected, "{name} {wanted} {invert}");
        }
        for (from, to, expected) in [(7, 8, true), (0, 7, false), (8, 9, false)] {
            assert_eq!(fits("n", HeaderValueMatch::Range(from, to), false), expected);
        }
        assert!(!fits("env", HeaderValueMatch::Range(i64::MIN, i64::MAX), false));
    }

    #[test]
    fn a_fraction_takes_its_part_of_all_draws() {
        let matched = RouteMatch { per_million: Some(250_000), ..RouteMatch::everything() };
        let taken = (0..1024u64).filter(|i| matched.is_for(&Head("/s/M", &[]), &mut || i << 54)).count();
        assert_eq!(taken, 256);
        let (none, all) = (Some(0), Some(1_000_000));
        let matched = |per_million| RouteMatch { per_million, ..RouteMatch::everything() };
        assert!(!matched(none).is_for(&Head("/s/M", &[]), &mut || 0));
        assert!(matched(all).is_for(&Head("/s/M", &[]), &mut || u64::MAX));
    }
}
