//! The data that crosses between Rust and a host.
//!
//! Invariant: it has no pointer into either side's memory.

use std::{
    borrow::Cow,
    collections::BTreeMap,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use bytes::Bytes;
use lockstep_client::{CacheVersion, FencingToken, SessionId};

/// Names and their values.
pub type Fields = Vec<(Cow<'static, str>, Value)>;

/// An argument or a result.
#[derive(Clone, Debug, Default, PartialEq)]
pub enum Value {
    /// Nothing. An argument with this value counts as left out, unless it is the condition or the fence of a write.
    #[default]
    Null,
    /// True or false.
    Bool(bool),
    /// A count, a size or milliseconds. As a result it fits into a JavaScript number.
    Int(i64),
    /// A number that may need all its bits, such as a fencing token: a `bigint` in JavaScript.
    Long(i64),
    /// Only as an argument. Infinity is a duration without limit.
    Float(f64),
    /// Text. As an argument it also stands for its bytes in UTF-8.
    Text(String),
    /// Bytes.
    Bytes(Bytes),
    /// Several values.
    List(Vec<Self>),
    /// Named values.
    Map(Fields),
}

/// A [`Value::Map`].
macro_rules! map {
    ($($name:literal: $value:expr),* $(,)?) => {
        $crate::Value::Map(vec![$(($name.into(), $crate::Value::from($value))),*])
    };
}
pub(crate) use map;

impl Value {
    /// Bytes of its texts and data, which is about the memory that it takes.
    pub(crate) fn size(&self) -> usize {
        match self {
            Self::Null | Self::Bool(_) | Self::Int(_) | Self::Long(_) | Self::Float(_) => 0,
            Self::Text(text) => text.len(),
            Self::Bytes(bytes) => bytes.len(),
            Self::List(items) => items.iter().map(Self::size).sum(),
            Self::Map(fields) => fields.iter().map(|(_, value)| value.size()).sum(),
        }
    }
}

macro_rules! conversions {
    ($($from:ty => |$it:pat_param| $value:expr,)*) => {$(
        impl From<$from> for Value {
            fn from($it: $from) -> Self {
                $value
            }
        }
    )*};
}

conversions! {
    () => |()| Self::Null,
    bool => |it| Self::Bool(it),
    u32 => |it| Self::Int(it.into()),
    u64 => |it| Self::Int(it.try_into().unwrap_or(i64::MAX)),
    usize => |it| Self::Int(it.try_into().unwrap_or(i64::MAX)),
    &str => |it| Self::Text(it.to_owned()),
    String => |it| Self::Text(it),
    Bytes => |it| Self::Bytes(it),
    Duration => |it| Self::Int(it.as_millis().try_into().unwrap_or(i64::MAX)),
    SystemTime => |it| it.duration_since(UNIX_EPOCH).unwrap_or_default().into(),
    FencingToken => |it| Self::Long(it.0.cast_signed()),
    SessionId => |it| Self::Text(it.to_string()),
    CacheVersion => |it| Self::Text(it.to_string()),
    BTreeMap<String, String> => |it| Self::Map(it.into_iter().map(|(name, text)| (name.into(), text.into())).collect()),
}

impl<T: Into<Self>> From<Option<T>> for Value {
    fn from(value: Option<T>) -> Self {
        value.map_or(Self::Null, Into::into)
    }
}

impl<T: Into<Self>> FromIterator<T> for Value {
    fn from_iter<I: IntoIterator<Item = T>>(items: I) -> Self {
        Self::List(items.into_iter().map(Into::into).collect())
    }
}
