//! A parsed document as a tree of values with source positions. Anchors and merge keys are already resolved.

use std::fmt;

use serde::de::{Deserialize, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_saphyr::Location;

use crate::diagnostic::Span;

/// A value and its position.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Node {
    pub(super) value: Value,
    pub(super) span: Span,
}

/// A mapping key and its position. The node is always a string.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Key(pub(super) Node);

impl Key {
    pub(super) fn name(&self) -> &str {
        self.0.text().unwrap_or_default()
    }

    pub(super) fn span(&self) -> Span {
        self.0.span
    }
}

/// A file may have millions, so none has spare capacity.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Value {
    Null,
    Bool(bool),
    Signed(i64),
    Unsigned(u64),
    Float(f64),
    Text(Box<str>),
    List(Box<[Node]>),
    Mapping(Box<[(Key, Node)]>),
}

impl Value {
    /// Describes the value for an "expected …, found …" message.
    pub(super) fn found(&self) -> String {
        match self {
            Self::Null => "nothing".to_owned(),
            Self::Bool(value) => format!("`{value}`"),
            Self::Signed(value) => format!("the number {value}"),
            Self::Unsigned(value) => format!("the number {value}"),
            Self::Float(value) => format!("the number {value:?}"),
            Self::Text(text) if text.chars().count() > 60 => "a long text".to_owned(),
            Self::Text(text) => format!("the text `{text}`"),
            Self::List(_) => "a list".to_owned(),
            Self::Mapping(_) => "a mapping".to_owned(),
        }
    }
}

impl Node {
    /// The value of a mapping's key.
    pub(super) fn get(&self, key: &str) -> Option<&Self> {
        match &self.value {
            Value::Mapping(entries) => entries.iter().find(|(name, _)| name.name() == key).map(|(_, value)| value),
            _ => None,
        }
    }

    pub(super) fn text(&self) -> Option<&str> {
        match &self.value {
            Value::Text(text) => Some(text),
            _ => None,
        }
    }

    /// Its items, or its keys and their values, each with an index or a key that tells it from the others.
    fn children(&self) -> Vec<((usize, &str), &Self)> {
        match &self.value {
            Value::List(items) => items.iter().enumerate().map(|(index, item)| ((index, ""), item)).collect(),
            Value::Mapping(entries) => {
                entries.iter().flat_map(|(key, value)| [((0, key.name()), &key.0), ((1, key.name()), value)]).collect()
            }
            _ => Vec::new(),
        }
    }

    /// The outermost mapping that begins at `span`.
    pub(super) fn mapping_at(&self, span: Span) -> Option<&Self> {
        let is_found = self.span == span && matches!(self.value, Value::Mapping(_));
        if is_found { Some(self) } else { self.children().into_iter().find_map(|(_, it)| it.mapping_at(span)) }
    }

    /// The position in this node of what lies at `span` in a `copy` of it.
    pub(super) fn original_span(&self, copy: &Self, span: Span) -> Option<Span> {
        let own = self.children();
        let within = copy.children().into_iter().find_map(|(name, copy)| {
            own.iter().find(|(own, _)| *own == name).and_then(|(_, own)| own.original_span(copy, span))
        });
        within.or((copy.span == span).then_some(self.span))
    }
}

pub(super) fn span_of(location: Location) -> Span {
    let small = |number: u64| u32::try_from(number).unwrap_or(u32::MAX);
    Span { line: small(location.line()), column: small(location.column()), length: small(location.span().len()) }
}

impl<'de> Deserialize<'de> for Node {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let spanned = serde_saphyr::Spanned::<Value>::deserialize(deserializer)?;
        Ok(Self { value: spanned.value, span: span_of(spanned.referenced) })
    }
}

impl<'de> Deserialize<'de> for Key {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let spanned = serde_saphyr::Spanned::<String>::deserialize(deserializer)?;
        Ok(Self(Node { value: Value::Text(spanned.value.into()), span: span_of(spanned.referenced) }))
    }
}

impl<'de> Deserialize<'de> for Value {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(ValueVisitor)
    }
}

struct ValueVisitor;

impl<'de> Visitor<'de> for ValueVisitor {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a value")
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_none<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_bool<E>(self, value: bool) -> Result<Value, E> {
        Ok(Value::Bool(value))
    }

    fn visit_i64<E>(self, value: i64) -> Result<Value, E> {
        Ok(u64::try_from(value).map_or(Value::Signed(value), Value::Unsigned))
    }

    fn visit_u64<E>(self, value: u64) -> Result<Value, E> {
        Ok(Value::Unsigned(value))
    }

    fn visit_f64<E>(self, value: f64) -> Result<Value, E> {
        Ok(Value::Float(value))
    }

    fn visit_str<E>(self, value: &str) -> Result<Value, E> {
        Ok(Value::Text(value.into()))
    }

    fn visit_string<E>(self, value: String) -> Result<Value, E> {
        Ok(Value::Text(value.into()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Value, A::Error> {
        let mut list = Vec::new();
        while let Some(item) = items.next_element()? {
            list.push(item);
        }
        Ok(Value::List(list.into()))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Value, A::Error> {
        let mut mapping = Vec::new();
        while let Some(entry) = entries.next_entry()? {
            mapping.push(entry);
        }
        Ok(Value::Mapping(mapping.into()))
    }
}
