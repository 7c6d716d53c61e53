//! Macros that derive both directions of an encoding from one list of fields, and the bounds that a field can have.
//!
//! Invariant: fields are written and read in the order of the list, and a field or variant that is left out does not
//! compile.
//!
//! | in a list | means |
//! |---|---|
//! | `name` | the encoding of the field's type |
//! | `name: decode` | the same bytes, read by `decode(input)`, which checks them: [`within`], [`count_within`] or any function |
//! | `name: decode => encode` | other bytes, which `encode(name, out)` writes |
//! | `; name: value`, at the end | no bytes: decoding gives the field this value |

use std::ops::RangeInclusive;

use super::{Decode, DecodeError, Reader, check_bounds, check_count};

/// Encodes a struct as its fields. After `check`, a function may follow that validates the decoded whole.
macro_rules! fields {
    (
        $name:ident $(<$parameter:ident>)? {
            $($field:ident $(: $decode:expr $(=> $encode:expr)?)?),* $(,)?
            $(; $($unstored:ident: $value:expr),*)?
        }
        $(check $check:expr)?
    ) => {
        impl$(<$parameter: Encode>)? Encode for $name$(<$parameter>)? {
            fn encode_into(&self, out: &mut dyn $crate::codec::Sink) {
                let Self { $($field,)* $($($unstored: _),*)? } = self;
                $($crate::codec::field!(encode $field, out $($(, $encode)?)?);)*
            }
        }

        impl$(<$parameter: Decode>)? Decode for $name$(<$parameter>)? {
            fn decode_from(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
                let decoded = Self {
                    $($field: $crate::codec::field!(decode input $(, $decode)?),)*
                    $($($unstored: $value),*)?
                };
                $($check(&decoded)?;)?
                Ok(decoded)
            }
        }
    };
    ($name:ident($field:ident $(: $decode:expr)?)) => {
        impl Encode for $name {
            fn encode_into(&self, out: &mut dyn $crate::codec::Sink) {
                self.0.encode_into(out);
            }
        }

        impl Decode for $name {
            fn decode_from(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
                Ok(Self($crate::codec::field!(decode input $(, $decode)?)))
            }
        }
    };
}
pub(crate) use fields;

/// Encodes an enum as a tag and its variant's fields. A field's `decode` may name the fields before it.
///
/// A variant may have several tags, which differ in the values after `;`. The first that matches is written.
macro_rules! tagged {
    ($name:ident, $what:literal, {
        $($tag:literal => $variant:ident
            $({
                $($field:ident $(: $decode:expr $(=> $encode:expr)?)?),* $(,)?
                $(; $($implied:tt)*)?
            })?
            $(($($inner:ident $(: $decode_inner:expr)?),*))?,
        )*
    }) => {
        impl Encode for $name {
            fn encode_into(&self, out: &mut dyn $crate::codec::Sink) {
                match self {
                    $(Self::$variant $({ $($field,)* $($($implied)*)? })? $(($($inner),*))? => {
                        out.push($tag);
                        $($($crate::codec::field!(encode $field, out $($(, $encode)?)?);)*)?
                        $($($inner.encode_into(out);)*)?
                    })*
                }
            }
        }

        impl Decode for $name {
            fn decode_from(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
                Ok(match input.byte()? {
                    $($tag => {
                        $($(let $field = $crate::codec::field!(decode input $(, $decode)?);)*)?
                        $($(let $inner = $crate::codec::field!(decode input $(, $decode_inner)?);)*)?
                        Self::$variant $({ $($field,)* $($($implied)*)? })? $(($($inner),*))?
                    })*
                    tag => return Err(DecodeError::UnknownTag { what: $what, tag }),
                })
            }
        }
    };
}
pub(crate) use tagged;

/// Writes or reads one field, with the given function or else as its type does.
macro_rules! field {
    (encode $field:ident, $out:ident) => {
        $field.encode_into($out)
    };
    (encode $field:ident, $out:ident, $encode:expr) => {
        $encode($field, $out)
    };
    (decode $input:ident) => {
        Decode::decode_from($input)?
    };
    (decode $input:ident, $decode:expr) => {
        $decode($input)?
    };
}
pub(crate) use field;

/// A number, with or without a unit, that [`within`] can check.
pub(crate) trait Bounded: Decode + Copy {
    fn number(self) -> u64;
}

impl<T: Decode + Copy + Into<u64>> Bounded for T {
    fn number(self) -> u64 {
        self.into()
    }
}

/// Reads a number, and refuses one outside `bounds`.
pub(crate) fn within<T: Bounded>(
    what: &'static str,
    bounds: RangeInclusive<T>,
) -> impl FnOnce(&mut Reader<'_>) -> Result<T, DecodeError> {
    move |input| {
        let (value, (min, max)) = (T::decode_from(input)?, bounds.into_inner());
        check_bounds(what, value.number(), min.number(), max.number())?;
        Ok(value)
    }
}

/// Reads a list or map, and refuses a count outside `bounds` before any element is read.
pub(crate) fn count_within<T: Decode>(
    what: &'static str,
    bounds: RangeInclusive<usize>,
) -> impl FnOnce(&mut Reader<'_>) -> Result<T, DecodeError> {
    move |input| {
        check_count(what, input, *bounds.start(), *bounds.end())?;
        T::decode_from(input)
    }
}
