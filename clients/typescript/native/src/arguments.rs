//! Copies the arguments of a call out of JavaScript.
//!
//! Invariant: what has no faithful copy is refused with [`Status::InvalidArg`], and the work is bounded.

use lockstep_bridge::{Fields, Value};
use napi::{
    Error, JsValue as _, Result, Status, Unknown, ValueType,
    bindgen_prelude::{
        Array, BigInt, BufferSlice, FromNapiValue as _, JsObjectValue as _, KeyCollectionMode,
        KeyConversion, KeyFilter, Object,
    },
};

/// The deepest argument is a field of a step in a transaction's list. The bound also ends cycles.
const MAX_DEPTH: usize = 4;
/// Far more keys than a call can send, and few enough to copy in under a second.
const MAX_VALUES: usize = 1 << 20;
/// JavaScript's `Number.MAX_SAFE_INTEGER`.
const MAX_SAFE_INTEGER: f64 = 9_007_199_254_740_991.0;

pub(crate) fn read(arguments: &Object<'_>) -> Result<Fields> {
    Reader { values: 0 }.fields(arguments, 0)
}

struct Reader {
    /// How many it has read.
    values: usize,
}

impl Reader {
    fn fields(&mut self, object: &Object<'_>, depth: usize) -> Result<Fields> {
        let names = object.get_all_property_names(
            KeyCollectionMode::OwnOnly,
            KeyFilter::Enumerable,
            KeyConversion::NumbersToStrings,
        )?;
        let mut fields = Fields::new();
        for at in 0..names.get_array_length_unchecked()? {
            let key: Unknown<'_> = names.get_element(at)?;
            if key.get_type()? == ValueType::String {
                let name = String::from_unknown(key)?;
                let value = self.value(&name, object.get_property_unchecked(key)?, depth + 1)?;
                fields.push((name.into(), value));
            }
        }
        Ok(fields)
    }

    fn value(&mut self, name: &str, value: Unknown<'_>, depth: usize) -> Result<Value> {
        self.values += 1;
        if depth > MAX_DEPTH {
            return Err(refusal(name, "is nested too deeply, or contains itself"));
        } else if self.values > MAX_VALUES {
            return Err(refusal(name, "has too many items: make several calls"));
        }
        let kind = value.get_type()?;
        Ok(match kind {
            ValueType::Undefined | ValueType::Null => Value::Null,
            ValueType::Boolean => Value::Bool(bool::from_unknown(value)?),
            ValueType::String => Value::Text(String::from_unknown(value)?),
            ValueType::Number => match f64::from_unknown(value)? {
                it if it.fract() == 0.0 && it.abs() <= MAX_SAFE_INTEGER => Value::Int(it as i64),
                it => Value::Float(it),
            },
            ValueType::BigInt => match BigInt::from_unknown(value)?.get_i64() {
                (it, true) => Value::Long(it),
                (_, false) => return Err(refusal(name, "must fit into 64 bits")),
            },
            ValueType::Object => self.object(name, value, depth)?,
            ValueType::Symbol | ValueType::Function | ValueType::External | ValueType::Unknown => {
                return Err(refusal(name, &format!("cannot be a {kind}")));
            }
        })
    }

    fn object(&mut self, name: &str, value: Unknown<'_>, depth: usize) -> Result<Value> {
        if value.is_buffer()? {
            return Ok(Value::Bytes(
                BufferSlice::from_unknown(value)?.to_vec().into(),
            ));
        }
        if value.is_array()? {
            let array = Array::from_unknown(value)?;
            let items = (0..array.len()).map(|at| match array.get(at)? {
                Some(item) => self.value(name, item, depth + 1),
                None => Ok(Value::Null),
            });
            return items.collect::<Result<_>>().map(Value::List);
        }
        let object = Object::from_unknown(value)?;
        if !is_plain(&object)? {
            let problem = "must be text, a number, a Uint8Array, an array or a plain object";
            return Err(refusal(name, problem));
        }
        self.fields(&object, depth).map(Value::Map)
    }
}

/// False for a `Map`, a `Date` and the like, whose content is not in their properties.
fn is_plain(object: &Object<'_>) -> Result<bool> {
    let prototype = object.get_prototype()?;
    Ok(prototype.get_type()? == ValueType::Null
        || Object::from_unknown(prototype)?
            .get_prototype()?
            .get_type()?
            == ValueType::Null)
}

fn refusal(name: &str, problem: &str) -> Error {
    Error::new(Status::InvalidArg, format!("{name} {problem}"))
}
