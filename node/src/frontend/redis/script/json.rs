//! `cjson.encode` and `cjson.decode`.
//!
//! Invariant: neither handles more than [`MAX_JSON_BYTES`], because the bound on a script's time cannot interrupt them.

use mlua::{Lua, LuaString, Table, Value};
use serde_json::Value as Json;

use super::convert::{MAX_DEPTH, number_of};
use crate::frontend::redis::number;

const MAX_JSON_BYTES: usize = 1 << 20;

/// A result, or the message of an error that the prelude raises.
type Checked = mlua::Result<(Value, Option<String>)>;

fn too_large() -> String {
    format!("JSON may have {MAX_JSON_BYTES} bytes in a script")
}

pub(super) fn decode(lua: &Lua, text: Value) -> Checked {
    let text = lua.coerce_string(text)?.map(|text| text.as_bytes());
    let parsed = match text {
        Some(text) if text.len() > MAX_JSON_BYTES => Err(too_large()),
        Some(text) => {
            serde_json::from_slice(&text).map_err(|error| format!("invalid JSON: {error}"))
        }
        None => Err("bad argument #1 to 'decode' (string expected)".to_owned()),
    };
    match parsed {
        Ok(json) => Ok((to_lua(lua, &json)?, None)),
        Err(message) => Ok((Value::Nil, Some(message))),
    }
}

fn to_lua(lua: &Lua, json: &Json) -> mlua::Result<Value> {
    Ok(match json {
        Json::Null => Value::NULL,
        Json::Bool(is) => Value::Boolean(*is),
        Json::Number(number) => Value::Number(number.as_f64().unwrap_or_default()),
        Json::String(text) => Value::String(lua.create_string(text)?),
        Json::Array(items) => {
            let table = lua.create_table()?;
            items
                .iter()
                .try_for_each(|item| table.raw_push(to_lua(lua, item)?))?;
            Value::Table(table)
        }
        Json::Object(fields) => {
            let table = lua.create_table()?;
            for (name, value) in fields {
                table.raw_set(name.as_str(), to_lua(lua, value)?)?;
            }
            Value::Table(table)
        }
    })
}

pub(super) fn encode(lua: &Lua, value: Value) -> Checked {
    let mut text = Vec::new();
    match write(&value, 0, &mut text) {
        Ok(()) => Ok((Value::String(lua.create_string(text)?), None)),
        Err(mlua::Error::RuntimeError(message)) => Ok((Value::Nil, Some(message))),
        Err(other) => Err(other),
    }
}

fn refuse<T>(why: impl std::fmt::Display) -> mlua::Result<T> {
    Err(mlua::Error::runtime(format!("Cannot serialise: {why}")))
}

fn write(value: &Value, depth: usize, to: &mut Vec<u8>) -> mlua::Result<()> {
    if let Some(number) = number_of(value) {
        if !number.is_finite() {
            return refuse("a number must not be NaN or Inf");
        }
        to.extend(number::general(number, 14).bytes());
    } else if let Some(text) = value.as_string() {
        write_string(text, to);
    } else if let Some(table) = value.as_table() {
        write_table(table, depth + 1, to)?;
    } else if let Some(is) = value.as_boolean() {
        to.extend(is.to_string().bytes());
    } else if value.is_nil() || value.is_null() {
        to.extend_from_slice(b"null");
    } else {
        return refuse(format_args!("type {} is not supported", value.type_name()));
    }
    if to.len() > MAX_JSON_BYTES {
        return refuse(too_large());
    }
    Ok(())
}

fn write_string(text: &LuaString, to: &mut Vec<u8>) {
    to.push(b'"');
    for &byte in text.as_bytes().iter().take(MAX_JSON_BYTES) {
        match byte {
            b'"' | b'\\' | b'/' => to.extend([b'\\', byte]),
            b'\n' => to.extend_from_slice(b"\\n"),
            b'\r' => to.extend_from_slice(b"\\r"),
            b'\t' => to.extend_from_slice(b"\\t"),
            ..0x20 | 0x7f => to.extend(format!("\\u{byte:04x}").bytes()),
            _ => to.push(byte),
        }
    }
    to.push(b'"');
}

/// The highest index, if all keys are positive integers. An empty table counts as an object.
fn array_length(table: &Table) -> mlua::Result<Option<i64>> {
    let mut highest = None;
    for pair in table.pairs::<Value, Value>() {
        match pair?.0.as_integer() {
            Some(index) if index > 0 => highest = highest.max(Some(index)),
            Some(_) | None => return Ok(None),
        }
    }
    Ok(highest)
}

fn write_table(table: &Table, depth: usize, to: &mut Vec<u8>) -> mlua::Result<()> {
    if depth > MAX_DEPTH {
        return refuse(format_args!("excessive nesting ({depth})"));
    }
    if let Some(length) = array_length(table)? {
        for index in 1..=length {
            to.push(if index == 1 { b'[' } else { b',' });
            write(&table.raw_get(index)?, depth, to)?;
        }
        to.push(b']');
        return Ok(());
    }
    to.push(b'{');
    for (position, pair) in table.pairs::<Value, Value>().enumerate() {
        let (key, value) = pair?;
        if position > 0 {
            to.push(b',');
        }
        match (key.as_string(), number_of(&key)) {
            (Some(name), _) => write_string(name, to),
            (None, Some(number)) => {
                to.extend(format!("\"{}\"", number::general(number, 14)).bytes());
            }
            (None, None) => return refuse("a table's key must be a number or a string"),
        }
        to.push(b':');
        write(&value, depth, to)?;
    }
    to.push(b'}');
    Ok(())
}
