//! A JSON tree that keeps the order of fields and the digits of numbers, so that rewriting a znode loses nothing.
//!
//! `serde_json::Value` does that only with the features `preserve_order` and `arbitrary_precision`. Cargo would enable
//! them for the whole program and change how the application's own JSON is parsed; so would `raw_value`, which reserves
//! an object key. This module behaves the same with any of them on or off.

mod parse;

use std::fmt::{self, Write};

use indexmap::IndexMap;

pub(crate) use parse::parse_object;

/// The fields of an object, in insertion order.
pub(crate) type Map = IndexMap<String, Value>;

/// A JSON value. `Display` writes it without whitespace.
#[derive(Clone, PartialEq, Eq)]
pub(crate) enum Value {
    Null,
    Bool(bool),
    /// The literal as it was read.
    Number(String),
    String(String),
    Array(Vec<Value>),
    Object(Map),
}

/// Builds a [`Value::Object`] with the fields in the order given.
macro_rules! object {
    ({ $($name:literal: $value:expr),* $(,)? }) => {
        $crate::metadata::json_tree::Value::Object([$(($name.to_owned(), $value.into())),*].into())
    };
}
pub(crate) use object;

impl Value {
    pub(crate) fn get(&self, field: &str) -> Option<&Self> {
        self.as_object()?.get(field)
    }

    pub(crate) fn is_null(&self) -> bool {
        matches!(self, Self::Null)
    }

    pub(crate) fn as_bool(&self) -> Option<bool> {
        if let Self::Bool(flag) = self { Some(*flag) } else { None }
    }

    pub(crate) fn as_u64(&self) -> Option<u64> {
        if let Self::Number(literal) = self { literal.parse().ok() } else { None }
    }

    pub(crate) fn as_i64(&self) -> Option<i64> {
        if let Self::Number(literal) = self { literal.parse().ok() } else { None }
    }

    pub(crate) fn as_str(&self) -> Option<&str> {
        if let Self::String(text) = self { Some(text) } else { None }
    }

    pub(crate) fn as_array(&self) -> Option<&[Self]> {
        if let Self::Array(items) = self { Some(items) } else { None }
    }

    pub(crate) fn as_object(&self) -> Option<&Map> {
        if let Self::Object(fields) = self { Some(fields) } else { None }
    }

    pub(crate) fn as_object_mut(&mut self) -> Option<&mut Map> {
        if let Self::Object(fields) = self { Some(fields) } else { None }
    }
}

impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let quoted = |text: &str| serde_json::to_string(text).map_err(|_| fmt::Error);
        let separator = |index| if index == 0 { "" } else { "," };
        match self {
            Self::Null => f.write_str("null"),
            Self::Bool(flag) => write!(f, "{flag}"),
            Self::Number(literal) => f.write_str(literal),
            Self::String(text) => f.write_str(&quoted(text)?),
            Self::Array(items) => {
                f.write_char('[')?;
                for (index, item) in items.iter().enumerate() {
                    write!(f, "{}{item}", separator(index))?;
                }
                f.write_char(']')
            }
            Self::Object(fields) => {
                f.write_char('{')?;
                for (index, (name, value)) in fields.iter().enumerate() {
                    write!(f, "{}{}:{value}", separator(index), quoted(name)?)?;
                }
                f.write_char('}')
            }
        }
    }
}

macro_rules! from_integer {
    ($($type:ty),*) => {$(
        impl From<$type> for Value {
            fn from(number: $type) -> Self {
                Self::Number(number.to_string())
            }
        }
    )*};
}
from_integer!(i32, i64, u32, u64);

impl From<f64> for Value {
    /// NaN and the infinities become `null`.
    fn from(number: f64) -> Self {
        serde_json::Number::from_f64(number).map_or(Self::Null, |number| Self::Number(number.to_string()))
    }
}

impl From<bool> for Value {
    fn from(flag: bool) -> Self {
        Self::Bool(flag)
    }
}

impl From<&str> for Value {
    fn from(text: &str) -> Self {
        Self::String(text.to_owned())
    }
}

impl From<String> for Value {
    fn from(text: String) -> Self {
        Self::String(text)
    }
}

impl<T: Into<Value>> From<Option<T>> for Value {
    fn from(value: Option<T>) -> Self {
        value.map_or(Self::Null, Into::into)
    }
}

impl<T: Into<Value>> From<Vec<T>> for Value {
    fn from(items: Vec<T>) -> Self {
        Self::Array(items.into_iter().map(Into::into).collect())
    }
}
