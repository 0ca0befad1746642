//! All terminal output goes through this module. Clients, peers and files supply much of the text, so every character
//! that a terminal would interpret is escaped.

use std::fmt::{self, Write as _};
use std::io::Write;

use tracing_subscriber::field::RecordFields;
use tracing_subscriber::fmt::format::{DefaultFields, FormatFields, Writer};

/// Prints one or more lines to standard output. Write errors, such as a closed pipe, are ignored.
pub(super) fn print(text: &str) {
    let _ = try_print(text);
}

/// Like [`print`], for output that must be complete.
pub(super) fn try_print(text: &str) -> std::io::Result<()> {
    let mut out = std::io::stdout().lock();
    out.write_all(lines(text).as_bytes())?;
    if !text.ends_with('\n') {
        out.write_all(b"\n")?;
    }
    out.flush()
}

/// Prints an error message to standard error.
pub(super) fn error(message: &str) {
    let _ = prompt(&format!("portolan: {message}\n"));
}

/// Prints to standard error without appending a line break.
pub(super) fn prompt(text: &str) -> std::io::Result<()> {
    std::io::stderr().lock().write_all(lines(text).as_bytes())
}

/// Escapes text that must stay on one line.
pub(super) fn inline(text: &str) -> String {
    escape(text, &[])
}

/// Escapes text that may have several lines.
pub(super) fn lines(text: &str) -> String {
    escape(text, &['\n', '\t'])
}

/// Writes control characters, line separators and bidirectional overrides as `\u001b`. JSON keeps its meaning.
fn escape(text: &str, keep: &[char]) -> String {
    let mut escaped = String::with_capacity(text.len());
    for c in text.chars() {
        if (c.is_control() || matches!(c, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')) && !keep.contains(&c) {
            let _ = write!(escaped, "\\u{:04x}", u32::from(c));
        } else {
            escaped.push(c);
        }
    }
    escaped
}

/// Escapes the fields of the text log. Continuation lines are indented, so that none looks like a log entry.
pub(super) struct LogFields;

impl<'w> FormatFields<'w> for LogFields {
    fn format_fields<R: RecordFields>(&self, mut writer: Writer<'w>, fields: R) -> fmt::Result {
        let mut text = String::new();
        DefaultFields::new().format_fields(Writer::new(&mut text), fields)?;
        writer.write_str(&lines(&text).replace('\n', "\n  "))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::super::format;
    use super::*;

    const HOSTILE: &str = "a\u{1b}[2J\u{9b}\r\u{7f}\u{202e}\nb";

    #[test]
    fn control_characters_are_escaped_and_other_text_is_not() {
        assert_eq!(lines(HOSTILE), "a\\u001b[2J\\u009b\\u000d\\u007f\\u202e\nb");
        assert_eq!(inline("Zoë 東京 a\\b"), "Zoë 東京 a\\b");
        let table = format::table(&["A", "B"], &[vec!["x\ny".to_owned(), "z".to_owned()]]);
        assert_eq!(table, "A         B\nx\\u000ay  z\n");
    }

    #[test]
    fn json_and_yaml_keep_their_values() {
        for text in [HOSTILE, "a\u{202e}b", "two\nlines"] {
            let value = json!({"id": text});
            assert_eq!(serde_json::from_str::<Value>(&lines(&format::json(&value))).unwrap(), value);
            assert_eq!(serde_saphyr::from_str::<Value>(&lines(&format::yaml(&value).unwrap())).unwrap(), value);
        }
    }
}
