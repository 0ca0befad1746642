//! Errors and warnings for user-written documents, in one format for every file and object.
//!
//! An error is one line, `FILE:LINE:COLUMN: message`, with the expected value and the closest known name, followed by
//! the source line and a caret. All errors in a document are reported together, and the whole document is rejected.
//! Control characters in quoted text are replaced, so a file cannot inject terminal escape sequences. This module does
//! not print.

use std::collections::HashSet;
use std::fmt::{self, Write as _};
use std::sync::Arc;

/// How many errors of one document are shown; the rest are counted.
const SHOWN: usize = 20;
/// How many errors are stored. This bounds memory, because a hostile document can consist of nothing but errors.
const KEPT: usize = 100;
/// How many characters of a source line are shown.
const SHOWN_WIDTH: usize = 110;

/// A position in a document. Lines and columns count from 1, in characters.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Span {
    /// The line; 0 if the position is unknown.
    pub line: u32,
    /// The column.
    pub column: u32,
    /// How many characters it covers; 0 counts as 1.
    pub length: u32,
}

/// The severity of a diagnostic.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Severity {
    /// The document is rejected.
    Error,
    /// The document is accepted, except with `--strict`.
    Warning,
}

/// One error or warning.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Diagnostic {
    /// Whether this is an error or a warning.
    pub severity: Severity,
    /// The document's name as the user gave it.
    pub file: Arc<str>,
    /// The position in the document.
    pub span: Span,
    /// What is wrong, as a clause without a full stop.
    pub message: String,
    /// A description of the valid values.
    pub expected: Option<String>,
    /// The nearest known name.
    pub suggestion: Option<String>,
    /// Two lines: the source line, and a caret under the position. `None` if there is no such source line.
    pub excerpt: Option<String>,
}

impl Diagnostic {
    /// Sets the description of the valid values.
    pub fn expected(&mut self, expected: impl Into<String>) -> &mut Self {
        self.expected = Some(expected.into());
        self
    }

    /// Suggests the name in `known` that is most similar to `given`, if one is similar enough.
    pub fn nearest<'a>(&mut self, given: &str, known: impl IntoIterator<Item = &'a str>) -> &mut Self {
        self.suggestion = nearest(given, known).map(str::to_owned);
        self
    }

    /// The first line alone: `FILE:LINE:COLUMN: message`, with what was expected and the suggestion.
    #[must_use]
    pub fn headline(&self) -> String {
        let mut line = self.file.to_string();
        if self.span.line > 0 {
            let _ = write!(line, ":{}:{}", self.span.line, self.span.column);
        }
        line.push_str(": ");
        if self.severity == Severity::Warning {
            line.push_str("warning: ");
        }
        line.push_str(&self.message);
        if let Some(expected) = &self.expected {
            let _ = write!(line, "; expected {expected}");
        }
        if let Some(suggestion) = &self.suggestion {
            let _ = write!(line, "; did you mean `{suggestion}`?");
        }
        printable(&line)
    }
}

impl fmt::Display for Diagnostic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.headline())?;
        match &self.excerpt {
            Some(excerpt) => write!(f, "\n{excerpt}"),
            None => Ok(()),
        }
    }
}

impl std::error::Error for Diagnostic {}

/// All errors of a document, ordered by position. It is never empty and contains no warnings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Diagnostics {
    first: Box<Diagnostic>,
    rest: Vec<Diagnostic>,
    /// The number of errors that were not stored.
    omitted: usize,
}

impl Diagnostics {
    /// The errors in order of position, up to 100 per document.
    pub fn iter(&self) -> impl Iterator<Item = &Diagnostic> {
        std::iter::once(&*self.first).chain(&self.rest)
    }

    /// The first error.
    #[must_use]
    pub fn first(&self) -> &Diagnostic {
        &self.first
    }

    /// The number of errors; at least 1.
    #[must_use]
    pub fn count(&self) -> usize {
        1 + self.rest.len() + self.omitted
    }

    /// Appends the errors of another document.
    pub fn append(&mut self, others: Self) {
        self.rest.push(*others.first);
        self.rest.extend(others.rest);
        self.omitted += others.omitted;
    }
}

impl fmt::Display for Diagnostics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.first, f)?;
        for error in self.rest.iter().take(SHOWN - 1) {
            write!(f, "\n{error}")?;
        }
        match self.count().saturating_sub(SHOWN) {
            0 => Ok(()),
            more => write!(f, "\n{}: and {more} more", printable(&self.first.file)),
        }
    }
}

impl std::error::Error for Diagnostics {}

/// A diagnostic for something that is probably unintended. The document is still accepted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Warning(pub Diagnostic);

impl fmt::Display for Warning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// A document's name and text, which diagnostics quote.
#[derive(Debug, Clone)]
pub struct Source {
    file: Arc<str>,
    text: Arc<str>,
}

impl Source {
    /// Creates a source from a document's name and text.
    #[must_use]
    pub fn new(file: &str, text: &str) -> Self {
        // Parsers do not count a byte order mark as a column.
        Self { file: file.into(), text: text.strip_prefix('\u{feff}').unwrap_or(text).into() }
    }

    /// The document's name.
    #[must_use]
    pub fn file(&self) -> &str {
        &self.file
    }

    fn diagnostic(&self, severity: Severity, span: Span, message: String) -> Diagnostic {
        Diagnostic { severity, file: self.file.clone(), span, message, expected: None, suggestion: None, excerpt: None }
    }

    /// Rejects the document with a single error.
    pub fn refuse(&self, span: Span, message: impl Into<String>) -> Diagnostics {
        let mut errors = vec![self.diagnostic(Severity::Error, span, message.into())];
        self.quote(&mut errors);
        Diagnostics { first: Box::new(errors.remove(0)), rest: Vec::new(), omitted: 0 }
    }

    /// Sorts `diagnostics` by position and gives each its excerpt, in one pass over the text.
    fn quote(&self, diagnostics: &mut [Diagnostic]) {
        diagnostics.sort_by_key(|diagnostic| diagnostic.span);
        if let Some(first) = diagnostics.first_mut().filter(|first| first.severity == Severity::Error)
            && let Some(number) = json_comment(&self.text)
        {
            let _ = write!(first.message, " (line {number} has a `//` comment, which JSON does not allow; remove it)");
        }
        let mut lines = (1u32..).zip(self.text.lines());
        let (mut previous, mut current) = (None, lines.next());
        for diagnostic in diagnostics {
            while current.is_some_and(|(number, _)| number < diagnostic.span.line) {
                previous = std::mem::replace(&mut current, lines.next());
            }
            // A syntax error is often detected on the line after its cause.
            let nearby = [current, previous].into_iter().flatten().filter(|_| diagnostic.span.line > 0);
            if let Some((number, cause)) = nearby.filter_map(|(number, line)| Some((number, pasted(line)?))).next() {
                let _ = write!(diagnostic.message, " (line {number} {cause})");
            }
            diagnostic.excerpt = current
                .filter(|(number, line)| *number == diagnostic.span.line && !line.trim().is_empty())
                .map(|(_, line)| excerpt(diagnostic.span, line));
        }
    }
}

/// The cause and the fix, if a line shows damage from an editor or from copying.
fn pasted(line: &str) -> Option<&'static str> {
    let code = line.split('#').next().unwrap_or_default();
    if code.starts_with("```") {
        Some("is a Markdown code fence: remove it")
    } else if code.chars().any(|c| c.is_whitespace() && !c.is_ascii()) {
        Some("has a no-break or other special space: replace it with a plain space")
    } else if code.contains(['\u{200b}', '\u{feff}']) {
        Some("has an invisible character: retype the line")
    } else if [": “", ": ‘", "“:", "”:", "[“", "[‘"].iter().any(|quote| code.contains(quote)) {
        Some("has typographic quotes: replace them with plain quotes")
    } else {
        None
    }
}

/// The line with carets under `span`, cut to a readable width.
fn excerpt(span: Span, line: &str) -> String {
    let at = (span.column as usize).saturating_sub(1);
    let skipped = if line.chars().nth(SHOWN_WIDTH).is_none() { 0 } else { at.saturating_sub(SHOWN_WIDTH / 2) };
    let shown: String = line.chars().skip(skipped).take(SHOWN_WIDTH).collect();
    let (at, width) = (at - skipped, shown.chars().count());
    let carets = (span.length.max(1) as usize).min(width.saturating_sub(at).max(1));
    let (number, shown) = (span.line.to_string(), printable(&shown));
    let margin = " ".repeat(number.len());
    format!("  {number} | {}\n  {margin} | {}{}", shown.trim_end(), " ".repeat(at), "^".repeat(carets))
}

/// Collects the errors and warnings of one document.
#[derive(Debug, Clone)]
pub struct Report {
    source: Source,
    errors: Vec<Diagnostic>,
    warnings: Vec<Diagnostic>,
    omitted: usize,
}

impl Report {
    /// An empty report.
    #[must_use]
    pub fn new(source: Source) -> Self {
        Self { source, errors: Vec::new(), warnings: Vec::new(), omitted: 0 }
    }

    /// Adds an error at `span`; complete it with [`Diagnostic::expected`] and [`Diagnostic::nearest`].
    pub fn error(&mut self, span: Span, message: impl Into<String>) -> &mut Diagnostic {
        if self.errors.len() == KEPT {
            self.errors.pop();
            self.omitted += 1;
        }
        self.errors.push_mut(self.source.diagnostic(Severity::Error, span, message.into()))
    }

    /// Adds a warning at `span`.
    pub fn warning(&mut self, span: Span, message: impl Into<String>) -> &mut Diagnostic {
        if self.warnings.len() == KEPT {
            self.warnings.pop();
        }
        self.warnings.push_mut(self.source.diagnostic(Severity::Warning, span, message.into()))
    }

    /// Whether an error was reported.
    #[must_use]
    pub fn has_errors(&self) -> bool {
        !self.errors.is_empty()
    }

    /// Returns all errors, or the warnings if there are no errors. Both are ordered by position.
    pub fn finish(mut self) -> Result<Vec<Warning>, Diagnostics> {
        self.source.quote(&mut self.errors);
        self.source.quote(&mut self.warnings);
        // A document may be read more than once.
        self.warnings.dedup();
        let mut errors = self.errors.into_iter();
        match errors.next() {
            Some(first) => Err(Diagnostics { first: Box::new(first), rest: errors.collect(), omitted: self.omitted }),
            None => Ok(self.warnings.into_iter().map(Warning).collect()),
        }
    }
}

/// The first line with a `//` comment, if `text` is JSON. The parser reads one as text, and may fail far from it.
fn json_comment(text: &str) -> Option<u32> {
    let first = text.lines().map(str::trim).find(|line| !line.is_empty() && !line.starts_with("//"))?;
    let has_comment = |line: &str| {
        let (mut quote, mut previous) = (None, ' ');
        for (at, c) in line.char_indices() {
            match (quote, c) {
                (Some('"'), _) if previous == '\\' => {
                    previous = ' ';
                    continue;
                }
                (Some(open), _) if c == open => quote = None,
                (None, '"' | '\'') => quote = Some(c),
                (None, '#') => return false,
                (None, '/') if line[at..].starts_with("//") && previous != ':' => return true,
                _ => {}
            }
            previous = c;
        }
        false
    };
    let mut lines = (1..).zip(text.lines()).take_while(|_| first.starts_with(['{', '[']));
    lines.find(|(_, line)| has_comment(line)).map(|(number, _)| number)
}

/// The name in `known` that `given` is most likely a misspelling of.
#[must_use]
pub fn nearest<'a>(given: &str, known: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    // The comparison is quadratic in the length, and input this long is not a mistyped name.
    if given.len() > 100 {
        return None;
    }
    let lower = given.to_lowercase();
    known
        .into_iter()
        .map(|name| (strsim::jaro_winkler(&lower, &name.to_lowercase()), name))
        .filter(|(likeness, name)| *likeness >= 0.8 && *name != given)
        .max_by(|(a, a_name), (b, b_name)| a.total_cmp(b).then(b_name.cmp(a_name)))
        .map(|(_, name)| name)
}

/// Joins names for a message, each once: `` `a`, `b` or `c` ``.
#[must_use]
pub fn one_of<'a>(names: impl IntoIterator<Item = &'a str>) -> String {
    let mut seen = HashSet::new();
    let names: Vec<_> = names.into_iter().filter(|name| seen.insert(*name)).map(|name| format!("`{name}`")).collect();
    match names.as_slice() {
        [] => "nothing".to_owned(),
        [only] => only.clone(),
        [head @ .., last] => format!("{} or {last}", head.join(", ")),
    }
}

fn printable(text: &str) -> String {
    text.chars()
        .map(|c| match c {
            '\t' => ' ',
            // Also replaces the bidirectional formatting characters, which change the text direction.
            c if c.is_control() || matches!(c, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}') => '\u{fffd}',
            c => c,
        })
        .collect()
}
