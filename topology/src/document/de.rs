//! Deserializes serde types from a [`Node`]. Every error has a position, all unknown fields are reported, and an
//! invalid list item does not hide errors in later items.

use std::cell::RefCell;
use std::fmt::{self, Display};

use serde::de::value::StrDeserializer;
use serde::de::{
    self, DeserializeSeed, Deserializer, EnumAccess, Expected, IntoDeserializer, MapAccess, SeqAccess, Unexpected,
    VariantAccess, Visitor,
};

use super::Fields;
use super::node::{Key, Node, Value};
use super::spanned::SPANNED;
use crate::diagnostic::{Report, Span, nearest, one_of};

/// A deserialization error, with its position once that is known.
#[derive(Debug)]
pub(super) struct ReadError {
    span: Option<Span>,
    field: Option<String>,
    message: String,
    expected: Option<String>,
    suggestion: Option<String>,
    /// Whether it is already in the report, and only propagates to abort deserialization.
    reported: bool,
}

impl ReadError {
    fn new(message: impl Display) -> Self {
        let message = message.to_string();
        Self { span: None, field: None, message, expected: None, suggestion: None, reported: false }
    }

    /// Sets the position unless one is set, so the innermost position wins.
    fn at(mut self, span: Span) -> Self {
        self.span.get_or_insert(span);
        self
    }

    fn in_field(mut self, key: &Key) -> Self {
        if self.field.is_none() {
            self.field = Some(key.name().to_owned());
        }
        self
    }

    pub(super) fn report_error(self, report: &mut Report) {
        if self.reported {
            return;
        }
        let message = match self.field {
            Some(field) => format!("`{field}`: {}", self.message),
            None => self.message,
        };
        let diagnostic = report.error(self.span.unwrap_or_default(), message);
        diagnostic.expected = self.expected;
        diagnostic.suggestion = self.suggestion;
    }
}

impl Display for ReadError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for ReadError {}

impl de::Error for ReadError {
    fn custom<T: Display>(message: T) -> Self {
        Self::new(message)
    }

    fn invalid_type(found: Unexpected<'_>, expected: &dyn Expected) -> Self {
        Self { expected: Some(expected.to_string()), ..Self::new(format!("found {found}")) }
    }

    fn invalid_value(found: Unexpected<'_>, expected: &dyn Expected) -> Self {
        Self::invalid_type(found, expected)
    }

    fn unknown_variant(variant: &str, expected: &'static [&'static str]) -> Self {
        Self {
            expected: Some(one_of(expected.iter().copied())),
            suggestion: nearest(variant, expected.iter().copied()).map(str::to_owned),
            ..Self::new(format!("unknown value `{variant}`"))
        }
    }

    fn missing_field(field: &'static str) -> Self {
        Self::new(format!("the field `{field}` is missing"))
    }
}

/// State that is shared while one document is deserialized.
pub(super) struct Reading<'a> {
    pub(super) fields: Fields,
    /// Whether unknown fields are errors in this part of the document.
    pub(super) strict: bool,
    pub(super) report: &'a RefCell<Report>,
}

impl Reading<'_> {
    fn report_error(&self, error: ReadError) {
        error.report_error(&mut self.report.borrow_mut());
    }
}

/// Reads one node.
#[derive(Clone, Copy)]
pub(super) struct NodeReader<'a> {
    pub(super) node: &'a Node,
    pub(super) reading: &'a Reading<'a>,
}

impl<'a> NodeReader<'a> {
    fn of(self, node: &'a Node) -> Self {
        Self { node, ..self }
    }

    fn wrong(&self, expected: impl Into<String>) -> ReadError {
        let error = ReadError::new(format!("found {}", self.node.value.found()));
        ReadError { expected: Some(expected.into()), ..error }.at(self.node.span)
    }

    fn text(&self, expected: &str) -> Result<&'a str, ReadError> {
        self.node.text().ok_or_else(|| match self.node.value {
            Value::Bool(_) | Value::Signed(_) | Value::Unsigned(_) | Value::Float(_) => {
                self.wrong(format!("{expected}: put it in quotes"))
            }
            _ => self.wrong(expected),
        })
    }

    fn entries(&self, expected: impl FnOnce() -> String) -> Result<&'a [(Key, Node)], ReadError> {
        match &self.node.value {
            Value::Mapping(entries) => Ok(entries),
            _ => Err(self.wrong(expected())),
        }
    }

    fn integer(&self, least: i64, most: u64) -> Result<Integer, ReadError> {
        match self.node.value {
            Value::Unsigned(value) if value <= most => Ok(Integer::Unsigned(value)),
            Value::Signed(value) if value >= least => Ok(Integer::Signed(value)),
            Value::Float(value) if value.fract() == 0.0 => {
                Err(self.wrong(format!("a whole number from {least} to {most}, without a decimal point or exponent")))
            }
            _ => Err(self.wrong(format!("a whole number from {least} to {most}"))),
        }
    }
}

/// The lower-case letters and digits of a key. A key includes its value if the space after the colon is missing.
fn letters(key: &str) -> impl Iterator<Item = char> {
    key.chars().take_while(|c| *c != ':').filter(|c| c.is_alphanumeric()).map(|c| c.to_ascii_lowercase())
}

enum Integer {
    Signed(i64),
    Unsigned(u64),
}

macro_rules! integers {
    ($($method:ident $type:ty,)*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ReadError> {
            #[allow(clippy::unnecessary_cast, clippy::cast_lossless, reason = "one macro for every number: some casts do nothing")]
            match self.integer(<$type>::MIN as i64, <$type>::MAX as u64)? {
                Integer::Signed(value) => visitor.visit_i64(value),
                Integer::Unsigned(value) => visitor.visit_u64(value),
            }
        }
    )*};
}

impl<'de> Deserializer<'de> for NodeReader<'_> {
    type Error = ReadError;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ReadError> {
        match &self.node.value {
            Value::Null => visitor.visit_unit(),
            Value::Bool(value) => visitor.visit_bool(*value),
            Value::Signed(value) => visitor.visit_i64(*value),
            Value::Unsigned(value) => visitor.visit_u64(*value),
            Value::Float(value) => visitor.visit_f64(*value),
            Value::Text(value) => visitor.visit_str(value),
            Value::List(_) => self.deserialize_seq(visitor),
            Value::Mapping(_) => self.deserialize_map(visitor),
        }
        .map_err(|error: ReadError| error.at(self.node.span))
    }

    integers! {
        deserialize_i8 i8, deserialize_i16 i16, deserialize_i32 i32, deserialize_i64 i64,
        deserialize_u8 u8, deserialize_u16 u16, deserialize_u32 u32, deserialize_u64 u64,
    }

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ReadError> {
        match self.node.value {
            Value::Bool(value) => visitor.visit_bool(value),
            _ => Err(self.wrong("`true` or `false`")),
        }
    }

    fn deserialize_f32<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ReadError> {
        self.deserialize_f64(visitor)
    }

    fn deserialize_f64<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ReadError> {
        match self.node.value {
            Value::Float(value) => visitor.visit_f64(value),
            Value::Signed(value) => visitor.visit_i64(value),
            Value::Unsigned(value) => visitor.visit_u64(value),
            _ => Err(self.wrong("a number")),
        }
    }

    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ReadError> {
        visitor.visit_str(self.text("text")?).map_err(|error: ReadError| error.at(self.node.span))
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ReadError> {
        self.deserialize_str(visitor)
    }

    fn deserialize_char<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ReadError> {
        self.deserialize_str(visitor)
    }

    fn deserialize_identifier<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ReadError> {
        self.deserialize_str(visitor)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ReadError> {
        match self.node.value {
            Value::Null => visitor.visit_none(),
            _ => visitor.visit_some(self),
        }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &'static str, visitor: V) -> Result<V::Value, ReadError> {
        visitor.visit_newtype_struct(self).map_err(|error| error.at(self.node.span))
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ReadError> {
        match &self.node.value {
            Value::List(items) => visitor.visit_seq(Items { reader: self, items: items.iter() }),
            _ => Err(self.wrong("a list")),
        }
        .map_err(|error: ReadError| error.at(self.node.span))
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, length: usize, visitor: V) -> Result<V::Value, ReadError> {
        match &self.node.value {
            // Check the length first: a missing item would cause a second, misleading error.
            Value::List(items) if items.len() == length => {
                visitor.visit_seq(Items { reader: self, items: items.iter() })
            }
            Value::List(items) => {
                let found = ReadError::new(format!("found a list of {}", items.len()));
                Err(ReadError { expected: Some(format!("a list of {length}")), ..found })
            }
            _ => Err(self.wrong(format!("a list of {length}"))),
        }
        .map_err(|error: ReadError| error.at(self.node.span))
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ReadError> {
        let entries = self.entries(|| "a mapping".to_owned())?;
        visitor
            .visit_map(Entries { reader: self, entries: entries.iter(), known: None, value: None })
            .map_err(|error| error.at(self.node.span))
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        known: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, ReadError> {
        if name == SPANNED {
            let Span { line, column, length } = self.node.span;
            return visitor.visit_seq(SpannedParts { value: Some(self), place: [line, column, length].into_iter() });
        }
        let entries = self.entries(|| format!("a mapping with the fields {}", one_of(known.iter().copied())))?;
        for (key, _) in entries.iter().filter(|(key, _)| !known.contains(&key.name())) {
            if self.reading.strict {
                let unknown = ReadError::new(format!("unknown field `{}`", key.name()));
                let expected = Some(one_of(known.iter().copied()));
                let suggestion = nearest(key.name(), known.iter().copied()).map(str::to_owned);
                self.reading.report_error(ReadError { expected, suggestion, ..unknown }.at(key.span()));
            } else if let Some(meant) = known.iter().find(|known| letters(known).eq(letters(key.name()))) {
                let message = format!("unknown field `{}` is ignored", key.name());
                self.reading.report.borrow_mut().warning(key.span(), message).suggestion = Some((*meant).to_owned());
            }
        }
        visitor
            .visit_map(Entries { reader: self, entries: entries.iter(), known: Some(known), value: None })
            .map_err(|error| error.at(self.node.span))
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, ReadError> {
        match &self.node.value {
            Value::Text(text) => visitor.visit_enum(StrDeserializer::new(text)),
            Value::Mapping(entries) if let [(key, value)] = &entries[..] => {
                visitor.visit_enum(Variant { key, content: self.of(value) })
            }
            _ => Err(self.wrong(one_of(variants.iter().copied()))),
        }
        .map_err(|error: ReadError| error.at(self.node.span))
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ReadError> {
        visitor.visit_unit()
    }

    serde::forward_to_deserialize_any! {
        i128 u128 bytes byte_buf unit unit_struct tuple_struct
    }
}

struct Items<'a> {
    reader: NodeReader<'a>,
    items: std::slice::Iter<'a, Node>,
}

impl<'de> SeqAccess<'de> for Items<'_> {
    type Error = ReadError;

    /// May be called again after an invalid item. [`super::List`] does so to find every error.
    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, ReadError> {
        let Some(item) = self.items.next() else { return Ok(None) };
        seed.deserialize(self.reader.of(item)).map(Some).map_err(|error| {
            self.reader.reading.report_error(error.at(item.span));
            ReadError { reported: true, ..ReadError::new("invalid list item") }
        })
    }

    fn size_hint(&self) -> Option<usize> {
        Some(self.items.len())
    }
}

struct Entries<'a> {
    reader: NodeReader<'a>,
    entries: std::slice::Iter<'a, (Key, Node)>,
    /// The fields of the struct being read. `deserialize_struct` has already handled unknown keys.
    known: Option<&'static [&'static str]>,
    value: Option<(&'a Key, &'a Node)>,
}

impl<'de> MapAccess<'de> for Entries<'_> {
    type Error = ReadError;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, ReadError> {
        let lenient = self.reader.reading.fields != Fields::Known;
        for (key, value) in self.entries.by_ref() {
            let skipped = self.known.is_some_and(|known| {
                // Kubernetes prints an empty list as `null`, so lenient modes treat `null` as absent.
                !known.contains(&key.name()) || (lenient && value.value == Value::Null)
            });
            if !skipped {
                self.value = Some((key, value));
                return seed.deserialize(self.reader.of(&key.0)).map(Some).map_err(|error| error.at(key.span()));
            }
        }
        Ok(None)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, ReadError> {
        let (key, value) = self.value.take().ok_or_else(|| ReadError::new("a value was read before its key"))?;
        let outer = self.reader.reading;
        let strict = outer.strict || matches!(outer.fields, Fields::KnownWithin(name) if name == key.name());
        let reading = Reading { strict, ..*outer };
        seed.deserialize(NodeReader { node: value, reading: &reading }).map_err(|error| match error.span {
            // An error in a nested value already names its own field.
            Some(span) if span != value.span => error,
            _ => error.at(value.span).in_field(key),
        })
    }
}

struct Variant<'a> {
    key: &'a Key,
    content: NodeReader<'a>,
}

impl<'de> EnumAccess<'de> for Variant<'_> {
    type Error = ReadError;
    type Variant = Self;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Self), ReadError> {
        let key_reader: StrDeserializer<'_, ReadError> = self.key.name().into_deserializer();
        let variant = seed.deserialize(key_reader).map_err(|error| error.at(self.key.span()))?;
        Ok((variant, self))
    }
}

impl<'de> VariantAccess<'de> for Variant<'_> {
    type Error = ReadError;

    fn unit_variant(self) -> Result<(), ReadError> {
        match self.content.node.value {
            Value::Null => Ok(()),
            _ => Err(self.content.wrong("nothing")),
        }
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, ReadError> {
        seed.deserialize(self.content).map_err(|error| error.at(self.content.node.span).in_field(self.key))
    }

    fn tuple_variant<V: Visitor<'de>>(self, length: usize, visitor: V) -> Result<V::Value, ReadError> {
        self.content.deserialize_tuple(length, visitor)
    }

    fn struct_variant<V: Visitor<'de>>(
        self,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, ReadError> {
        self.content.deserialize_struct("", fields, visitor)
    }
}

/// The parts of a [`super::Spanned`], in the order in which it reads them.
struct SpannedParts<'a> {
    value: Option<NodeReader<'a>>,
    place: std::array::IntoIter<u32, 3>,
}

impl<'de> SeqAccess<'de> for SpannedParts<'_> {
    type Error = ReadError;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, ReadError> {
        if let Some(value) = self.value.take() {
            return seed.deserialize(value).map(Some);
        }
        match self.place.next() {
            Some(part) => seed.deserialize(part.into_deserializer()).map(Some),
            None => Ok(None),
        }
    }
}
