//! Serde types for use with a [`super::Document`]: a value with its position, and a list that reports all errors.

use std::fmt;
use std::marker::PhantomData;
use std::ops::Deref;

use serde::de::{Deserialize, Deserializer, Error, SeqAccess, Visitor};

use crate::diagnostic::Span;

/// The struct name that makes the deserializer supply a position.
pub(super) const SPANNED: &str = "$portolan::Spanned";

/// A value and its source position, so that later validation can point at it.
///
/// Only [`super::Document::read`] fills it, and not below `#[serde(flatten)]` or in an untagged enum.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Spanned<T> {
    /// The value.
    pub value: T,
    /// Its position in the document.
    pub span: Span,
}

impl<T> Deref for Spanned<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.value
    }
}

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Spanned<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Parts<T>(PhantomData<T>);

        impl<'de, T: Deserialize<'de>> Visitor<'de> for Parts<T> {
            type Value = Spanned<T>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a value of a document")
            }

            fn visit_seq<A: SeqAccess<'de>>(self, mut parts: A) -> Result<Spanned<T>, A::Error> {
                let missing = || A::Error::custom("source positions are only available when reading a document");
                let value = parts.next_element()?.ok_or_else(missing)?;
                let mut number = || parts.next_element()?.ok_or_else(missing);
                Ok(Spanned { value, span: Span { line: number()?, column: number()?, length: number()? } })
            }
        }

        deserializer.deserialize_struct(SPANNED, &["value", "line", "column", "length"], Parts(PhantomData))
    }
}

/// A list that deserializes every item, so that an invalid item does not hide errors in later ones.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct List<T>(pub Vec<T>);

impl<T> Default for List<T> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<T> Deref for List<T> {
    type Target = [T];

    fn deref(&self) -> &[T] {
        &self.0
    }
}

impl<T> IntoIterator for List<T> {
    type Item = T;
    type IntoIter = std::vec::IntoIter<T>;

    fn into_iter(self) -> Self::IntoIter {
        self.0.into_iter()
    }
}

impl<'de, T: Deserialize<'de>> Deserialize<'de> for List<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Every<T>(PhantomData<T>);

        impl<'de, T: Deserialize<'de>> Visitor<'de> for Every<T> {
            type Value = List<T>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a list")
            }

            fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<List<T>, A::Error> {
                let mut list = Vec::new();
                loop {
                    match items.next_element() {
                        Ok(Some(item)) => list.push(item),
                        Ok(None) => return Ok(List(list)),
                        Err(error) => {
                            // Read the rest only to report errors. Bounded: other formats may repeat an error forever.
                            for _ in 0..items.size_hint().unwrap_or(0) {
                                let _ = items.next_element::<T>();
                            }
                            return Err(error);
                        }
                    }
                }
            }
        }

        deserializer.deserialize_seq(Every(PhantomData))
    }
}
