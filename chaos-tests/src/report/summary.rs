//! The results of several scenarios: `index.html` and `junit.xml`.

use std::fmt::Write as _;
use std::path::Path;
use std::time::Duration;

use portolan_controlplane::report::html::{head, verdict};
use portolan_controlplane::report::replace;
use portolan_controlplane::report::svg::escape;

use crate::verdict::Outcome;

/// The result of one scenario.
#[derive(Debug)]
pub(crate) struct Entry {
    pub name: String,
    /// Its `report.html`, relative to the index page.
    pub page: String,
    pub took: Duration,
    /// An error if it could not run to its end.
    pub result: Result<Vec<Outcome>, String>,
}

impl Entry {
    pub(crate) fn passed(&self) -> bool {
        self.result.as_ref().is_ok_and(|outcomes| outcomes.iter().all(|outcome| outcome.held))
    }
}

/// Writes both files into `folder`, creating it if needed.
pub(crate) fn write(folder: &Path, entries: &[Entry]) -> std::io::Result<()> {
    std::fs::create_dir_all(folder)?;
    replace(folder, "index.html", &index(entries))?;
    replace(folder, "junit.xml", &junit(entries))
}

fn index(entries: &[Entry]) -> String {
    let passed = entries.iter().filter(|entry| entry.passed()).count();
    let mut page = head("Scenarios", passed == entries.len());
    let _ = writeln!(page, "<p>{passed} passed, {} failed.</p>", entries.len() - passed);
    page.push_str("<table><tr><th>Scenario</th><th>Result</th><th>Time</th><th>Measured</th></tr>\n");
    for entry in entries {
        let (name, (class, word)) = (escape(&entry.name), verdict(entry.passed()));
        let line = |outcome: &Outcome| {
            let (class, sign) = if outcome.held { ("pass", "✓") } else { ("fail", "✗") };
            format!("<span class=\"{class}\">{sign}</span> {}: {}", escape(&outcome.name), escape(&outcome.measured))
        };
        let (name, lines) = match &entry.result {
            Ok(outcomes) => {
                (format!("<a href=\"{}\">{name}</a>", escape(&entry.page)), outcomes.iter().map(line).collect())
            }
            Err(error) => (name, error.lines().map(escape).collect::<Vec<_>>()),
        };
        let _ = writeln!(
            page,
            "<tr><td>{name}</td><td class=\"{class}\">{word}</td><td>{}&nbsp;s</td><td>{}</td></tr>",
            entry.took.as_secs(),
            lines.join("<br>"),
        );
    }
    page + "</table>\n</main></body></html>\n"
}

/// A test suite for each scenario, with a test case for each expectation.
fn junit(entries: &[Entry]) -> String {
    // XML cannot represent most control characters.
    let text = |text: &str| escape(&text.replace(char::is_control, " "));
    let mut xml = "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<testsuites name=\"portolan-chaos\">\n".to_owned();
    for entry in entries {
        let suite = text(&entry.name);
        let outcomes = entry.result.as_deref().unwrap_or_default();
        let errors = usize::from(entry.result.is_err());
        let _ = writeln!(
            xml,
            "<testsuite name=\"{suite}\" tests=\"{}\" failures=\"{}\" errors=\"{errors}\" time=\"{:.1}\">",
            outcomes.len() + errors,
            outcomes.iter().filter(|outcome| !outcome.held).count(),
            entry.took.as_secs_f64(),
        );
        let mut case = |name: &str, body: String| {
            let _ = writeln!(xml, "  <testcase classname=\"{suite}\" name=\"{}\">{body}</testcase>", text(name));
        };
        for outcome in outcomes {
            let result = text(&format!("{}; expected {}", outcome.measured, outcome.wanted));
            let body = match outcome.held {
                true => format!("<system-out>{result}</system-out>"),
                false => format!("<failure message=\"{result}\"/>"),
            };
            case(&outcome.name, body);
        }
        if let Err(error) = &entry.result {
            case("run", format!("<error message=\"{}\"/>", text(error)));
        }
        xml.push_str("</testsuite>\n");
    }
    xml + "</testsuites>\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failures_and_errors_are_counted_and_their_text_stays_text() {
        let outcome = |held| Outcome { name: "<b>".into(), held, measured: "1".into(), wanted: "2".into() };
        let entry = |name: &str, result| Entry {
            name: name.into(),
            page: format!("{name}/report.html"),
            took: Duration::from_secs(3),
            result,
        };
        let entries = [entry("ran", Ok(vec![outcome(true), outcome(false)])), entry("broke", Err("\"a\"\x1b&".into()))];
        insta::assert_snapshot!(junit(&entries), @r#"
        <?xml version="1.0" encoding="UTF-8"?>
        <testsuites name="portolan-chaos">
        <testsuite name="ran" tests="2" failures="1" errors="0" time="3.0">
          <testcase classname="ran" name="&lt;b&gt;"><system-out>1; expected 2</system-out></testcase>
          <testcase classname="ran" name="&lt;b&gt;"><failure message="1; expected 2"/></testcase>
        </testsuite>
        <testsuite name="broke" tests="1" failures="0" errors="1" time="3.0">
          <testcase classname="broke" name="run"><error message="&quot;a&quot; &amp;"/></testcase>
        </testsuite>
        </testsuites>
        "#);
        let page = index(&entries);
        assert!(page.contains("0 passed, 2 failed") && page.contains("<a href=\"ran/report.html\">"), "{page}");
        assert!(!page.contains("<b>") && !page.contains("broke/report.html"), "{page}");
    }
}
