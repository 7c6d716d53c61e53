//! Copies the results of calls into JavaScript.
//!
//! Invariant: a result shares no memory with the client, so a caller that changes a value leaves the near cache intact.

use lockstep_bridge::{Error, Value};
use napi::{
    Env, JsValue as _, Result, Unknown,
    bindgen_prelude::{BigInt, BufferSlice, JsObjectValue as _, Null, Object, ToNapiValue as _},
};

/// A failure and a value, of which one is null.
pub(crate) fn reply(
    env: &Env,
    reply: std::result::Result<Value, Error>,
) -> Result<[Unknown<'_>; 2]> {
    let (failure, result) = match reply {
        Ok(result) => (Value::Null, result),
        Err(error) => {
            let fields = vec![
                ("kind".into(), error.kind.as_str().into()),
                ("reason".into(), error.reason.into()),
                ("message".into(), error.message.into()),
            ];
            (Value::Map(fields), Value::Null)
        }
    };
    Ok([value(env, failure)?, value(env, result)?])
}

pub(crate) fn value(env: &Env, result: Value) -> Result<Unknown<'_>> {
    match result {
        Value::Null => Null.into_unknown(env),
        Value::Bool(it) => it.into_unknown(env),
        Value::Int(it) => it.into_unknown(env),
        Value::Long(it) => BigInt::from(it).into_unknown(env),
        Value::Float(it) => it.into_unknown(env),
        Value::Text(it) => it.into_unknown(env),
        Value::Bytes(it) => BufferSlice::copy_from(env, it)?.into_unknown(env),
        Value::List(items) => {
            let items = items.into_iter().map(|item| value(env, item));
            items.collect::<Result<Vec<_>>>()?.into_unknown(env)
        }
        Value::Map(fields) => {
            let mut object = Object::new(env)?;
            for (name, field) in fields {
                object.set_named_property(&name, value(env, field)?)?;
            }
            Ok(object.to_unknown())
        }
    }
}
