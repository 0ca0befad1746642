//! Formats an error with its whole chain of causes.

use std::error::Error;
use std::fmt;

use kube::core::Status;

/// An error and its causes in one line. A cause that an outer error already quotes is not repeated, and an API server's
/// refusal is shown as its message.
pub struct Causes<'a>(pub &'a (dyn Error + 'static));

impl fmt::Display for Causes<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut text = String::new();
        for cause in std::iter::successors(Some(self.0), |&error| error.source()) {
            let mut part = cause.to_string();
            if let Some(status) = cause.downcast_ref::<Box<Status>>() {
                let message =
                    if status.message.is_empty() { format!("HTTP {}", status.code) } else { status.message.clone() };
                // `kube` formats an API error with the debug output of its whole `Status`.
                text = text.replace(&format!("ApiError: {status} ({status:?})"), &message);
                part = message;
            }
            if text.is_empty() {
                text = part;
            } else if !text.contains(&part) {
                text = format!("{text}: {part}");
            }
        }
        f.write_str(&text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(error: &anyhow::Error) -> String {
        Causes(error.as_ref()).to_string()
    }

    #[test]
    fn a_cause_is_shown_once() {
        let cause = || anyhow::Error::new(std::io::Error::other("the port is taken"));
        assert_eq!(shown(&cause().context("cannot listen")), "cannot listen: the port is taken");
        let quoting = "cannot listen: the port is taken; see --xds-addr";
        assert_eq!(shown(&cause().context(quoting)), quoting);
    }

    #[test]
    fn a_refusal_is_its_message() {
        let status = Status { code: 500, message: "error dialing backend".to_owned(), ..Status::default() };
        let api_error = || kube::Error::Api(Box::new(status.clone()));
        assert_eq!(Causes(&api_error()).to_string(), "error dialing backend");
        let watch = kube::runtime::watcher::Error::WatchFailed(api_error());
        assert_eq!(Causes(&watch).to_string(), "watch stream failed: error dialing backend");
        assert_eq!(shown(&anyhow::Error::new(api_error()).context("east")), "east: error dialing backend");
    }
}
