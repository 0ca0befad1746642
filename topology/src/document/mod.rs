//! Reads YAML or JSON documents into serde types, with a source position for every value.
//!
//! Hostile input (alias bombs, deep nesting, excessive size) is rejected without a panic. Errors are returned as
//! [`Diagnostics`]. This module validates structure; the owner of each type validates semantics and adds its errors to
//! the same [`Report`].
//!
//! ```
//! use portolan_topology::document::{self, Fields, Spanned};
//!
//! #[derive(serde::Deserialize)]
//! #[serde(rename_all = "camelCase")]
//! struct Harbour {
//!     name: Spanned<String>,
//!     #[serde(default)]
//!     depth_metres: u32,
//! }
//!
//! let text = "name: Palma\ndepthMeters: 12\n";
//! let documents = document::parse("harbour.yaml", text).unwrap();
//! let mut report = documents[0].report();
//! if let Some(harbour) = documents[0].read_into::<Harbour>(Fields::Known, &mut report) {
//!     if harbour.name.len() < 6 {
//!         report.error(harbour.name.span, format!("`{}` is too short", *harbour.name)).expected("six letters");
//!     }
//! }
//! let refused = report.finish().unwrap_err();
//! assert_eq!(
//!     refused.to_string(),
//!     "harbour.yaml:1:7: `Palma` is too short; expected six letters
//!   1 | name: Palma
//!     |       ^^^^^
//! harbour.yaml:2:1: unknown field `depthMeters`; expected `name` or `depthMetres`; did you mean `depthMetres`?
//!   2 | depthMeters: 12
//!     | ^^^^^^^^^^^"
//! );
//! ```

mod de;
mod encoding;
mod node;
mod spanned;

use std::cell::RefCell;

use serde::de::DeserializeOwned;
use serde_saphyr::budget::BudgetBreach;
use serde_saphyr::{MessageFormatter, UserMessageFormatter};

pub use self::encoding::decode;
pub use self::spanned::{List, Spanned};
use crate::diagnostic::{Diagnostics, Report, Source, Span};

use self::de::{NodeReader, Reading};
use self::node::{Node, Value};

/// The maximum input size: 32 MiB.
pub const MAX_BYTES: usize = 32 << 20;
/// The maximum nesting depth of mappings and lists.
pub const MAX_DEPTH: usize = 200;
/// The nesting that is parsed on the caller's stack, which may have only 2 MB.
const SHALLOW: usize = 24;
/// The parser recurses, and needs 40 KB for each level in a debug build.
const STACK_PER_LEVEL: usize = 128 << 10;

/// What to do with fields that the type does not have.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fields {
    /// Unknown fields are errors. For Portolan's own objects.
    Known,
    /// Unknown fields are ignored, and a `null` field counts as absent. For Kubernetes objects printed by `kubectl`.
    /// A field that differs from a known one only in case, spaces or punctuation gets a warning.
    Any,
    /// Like [`Fields::Any`], but unknown fields inside the named field are errors. For hand-written Kubernetes objects.
    KnownWithin(&'static str),
}

/// One document of a file, or one item of a `List`.
#[derive(Debug, Clone)]
pub struct Document {
    source: Source,
    root: Node,
}

/// Parses all documents of a text. Empty ones are left out.
pub fn parse(file: &str, text: &str) -> Result<Vec<Document>, Diagnostics> {
    let source = Source::new(file, text);
    if text.len() > MAX_BYTES {
        return Err(
            source.refuse(Span::default(), format!("the file is larger than {} MiB; split it", MAX_BYTES >> 20))
        );
    }
    let roots = match parse_nodes(text, SHALLOW) {
        Err(error) if is_too_deep(&error) => std::thread::scope(|scope| {
            let thread = std::thread::Builder::new().stack_size(MAX_DEPTH * STACK_PER_LEVEL);
            let parsing = thread.spawn_scoped(scope, || parse_nodes(text, MAX_DEPTH).map_err(describe));
            let parsed = parsing.ok().and_then(|parsing| parsing.join().ok());
            parsed.unwrap_or_else(|| Err((Span::default(), "cannot start a thread to parse the file".to_owned())))
        }),
        parsed => parsed.map_err(describe),
    };
    let roots = roots.map_err(|(span, message)| source.refuse(span, message))?;
    Ok(roots.into_iter().map(|root| Document { source: source.clone(), root }).collect())
}

fn parse_nodes(text: &str, max_depth: usize) -> Result<Vec<Node>, serde_saphyr::Error> {
    let options = serde_saphyr::options! {
        with_snippet: false,
        // `no` is a string in YAML 1.2, and Kubernetes quotes it on output.
        strict_booleans: true,
        // An anchor may be used often, but the total size of its expansions is limited.
        alias_limits: serde_saphyr::alias_limits! { max_total_replayed_events: 100_000 },
        budget: serde_saphyr::budget! {
            max_depth: max_depth,
            max_documents: 100_000,
            max_events: 8_000_000,
            max_nodes: 4_000_000,
        },
    };
    serde_saphyr::from_multiple_with_options(text, options)
}

fn is_too_deep(error: &serde_saphyr::Error) -> bool {
    matches!(error.without_snippet(), serde_saphyr::Error::Budget { breach: BudgetBreach::Depth { .. }, .. })
}

#[expect(clippy::needless_pass_by_value, reason = "for `map_err`")]
fn describe(error: serde_saphyr::Error) -> (Span, String) {
    let message = if is_too_deep(&error) {
        format!("the document is nested more than {MAX_DEPTH} levels deep")
    } else {
        UserMessageFormatter.format_message(error.without_snippet()).into_owned()
    };
    (error.location().map(node::span_of).unwrap_or_default(), message)
}

/// Reads a text that holds exactly one document.
pub fn read_one<T: DeserializeOwned>(file: &str, text: &str, fields: Fields) -> Result<T, Diagnostics> {
    parse_one(file, text)?.read(fields)
}

/// Parses a text that holds exactly one document.
pub fn parse_one(file: &str, text: &str) -> Result<Document, Diagnostics> {
    let mut documents = parse(file, text)?.into_iter();
    match (documents.next(), documents.next()) {
        (Some(document), None) => Ok(document),
        (None, _) => Err(Source::new(file, text).refuse(Span::default(), "the file is empty; expected one document")),
        (Some(_), Some(second)) => {
            Err(second.source.refuse(second.root.span, "found a second document; expected only one in this file"))
        }
    }
}

impl Document {
    /// The position where the document begins.
    #[must_use]
    pub fn span(&self) -> Span {
        self.root.span
    }

    /// Rejects the whole document with `message`.
    pub fn refuse(&self, message: impl Into<String>) -> Diagnostics {
        self.source.refuse(self.root.span, message)
    }

    /// An empty report for validating this document.
    #[must_use]
    pub fn report(&self) -> Report {
        Report::new(self.source.clone())
    }

    /// The string at a field path, with its position: `document.text_at(&["metadata", "name"])`.
    #[must_use]
    pub fn text_at(&self, path: &[&str]) -> Option<Spanned<&str>> {
        let node = path.iter().try_fold(&self.root, |node, key| node.get(key))?;
        Some(Spanned { value: node.text()?, span: node.span })
    }

    /// The position of the value at `path`, unless it is absent or null.
    pub(crate) fn span_at(&self, path: &[&str]) -> Option<Span> {
        let node = path.iter().try_fold(&self.root, |node, key| node.get(key))?;
        (!matches!(node.value, node::Value::Null)).then_some(node.span)
    }

    /// The position here of `span` in `copy`, whose `spec` was made from the mapping at `origin`. Falls back to `origin`.
    #[doc(hidden)]
    #[must_use]
    pub fn original_span(&self, origin: Span, copy: &Self, span: Span) -> Span {
        let nodes = self.root.mapping_at(origin).zip(copy.root.get("spec"));
        nodes.and_then(|(own, copy)| own.original_span(copy, span)).unwrap_or(origin)
    }

    /// Warns of each of `fields` that is written under `spec` without a value, as a template leaves it. Each comes with
    /// what its absence means.
    pub(crate) fn warn_of_empty(&self, fields: &[(&str, &str)], report: &mut Report) {
        let mut nodes = Vec::from_iter(self.root.get("spec"));
        while let Some(node) = nodes.pop() {
            match &node.value {
                Value::List(items) => nodes.extend(items),
                Value::Mapping(entries) => {
                    for (key, value) in entries {
                        let field = fields.iter().find(|(name, _)| *name == key.name() && value.value == Value::Null);
                        if let Some((name, effect)) = field {
                            report.warning(key.span(), format!("`{name}` is empty, so {effect}; set or remove it"));
                        }
                        nodes.push(value);
                    }
                }
                _ => {}
            }
        }
    }

    /// Its `kind`.
    #[must_use]
    pub fn kind(&self) -> Option<&str> {
        self.text_at(&["kind"]).map(|kind| kind.value)
    }

    /// Deserializes the document without further validation.
    pub fn read<T: DeserializeOwned>(&self, fields: Fields) -> Result<T, Diagnostics> {
        let mut report = self.report();
        let value = self.read_into(fields, &mut report);
        report.finish()?;
        value.ok_or_else(|| self.refuse("the document could not be read"))
    }

    /// Deserializes the document and adds errors to `report`. Returns a value only if the structure is valid. The
    /// report may hold errors (unknown fields) even then, so finish it before using the value.
    pub fn read_into<T: DeserializeOwned>(&self, fields: Fields, report: &mut Report) -> Option<T> {
        let shared = RefCell::new(std::mem::replace(report, self.report()));
        let reading = Reading { fields, strict: fields == Fields::Known, report: &shared };
        let result = T::deserialize(NodeReader { node: &self.root, reading: &reading });
        *report = shared.into_inner();
        result.map_err(|error| error.report_error(report)).ok()
    }

    /// Splits a Kubernetes `List` (or `ServiceList` and the like) into its items. Any other document is returned as is.
    #[must_use]
    pub fn items(self) -> Vec<Self> {
        let is_list = self.kind().is_some_and(|kind| kind.ends_with("List"));
        match self.root.value {
            Value::Mapping(entries) if is_list => {
                let items = entries.into_iter().find(|(key, _)| key.name() == "items").map(|(_, node)| node.value);
                let Some(Value::List(items)) = items else { return Vec::new() };
                items.into_iter().map(|root| Self { source: self.source.clone(), root }).collect()
            }
            value => vec![Self { root: Node { value, span: self.root.span }, source: self.source }],
        }
    }
}

#[cfg(test)]
mod tests;
