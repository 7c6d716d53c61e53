//! Requests and results as bytes, for a host's own encoder and decoder.
//!
//! One array for a call is cheaper than a call into the host's runtime for each field. A value
//! is a tag and its content. Numbers are big-endian, and text, bytes, lists and maps begin with a count of 32 bits.
//!
//! Invariant: malformed bytes are refused, whatever their counts and depth.

use bytes::{Buf as _, BufMut as _, Bytes};

use crate::{Error, Event, Fields, Value};

const NULL: u8 = 0;
const FALSE: u8 = 1;
const TRUE: u8 = 2;
const LONG: u8 = 3;
const FLOAT: u8 = 4;
const TEXT: u8 = 5;
const BYTES: u8 = 6;
const LIST: u8 = 7;
const MAP: u8 = 8;
/// Only as a result: the texts of an error's kind, reason and message.
const ERROR: u8 = 9;
const INT: u8 = 10;

/// In place of a call's number, which is never 0.
const WARNING: u64 = 0;
/// Protects the stack. The deepest request, a transaction, has three levels.
const MAX_DEPTH: u32 = 8;
/// Most results fit, and so need one allocation.
const USUAL_RESULT_BYTES: usize = 512;

/// The operation's name, and then names and values up to the end. None if it is malformed.
#[must_use]
pub fn decode_request(request: Vec<u8>) -> Option<(String, Fields)> {
    let mut input = Bytes::from(request);
    let (operation, mut fields) = (take_text(&mut input)?, Fields::new());
    while input.has_remaining() {
        fields.push((take_text(&mut input)?.into(), take(&mut input, MAX_DEPTH)?));
    }
    Some((operation, fields))
}

fn take(input: &mut Bytes, depth: u32) -> Option<Value> {
    let depth = depth.checked_sub(1)?;
    Some(match input.try_get_u8().ok()? {
        NULL => Value::Null,
        FALSE => Value::Bool(false),
        TRUE => Value::Bool(true),
        INT => Value::Int(input.try_get_i64().ok()?),
        LONG => Value::Long(input.try_get_i64().ok()?),
        FLOAT => Value::Float(input.try_get_f64().ok()?),
        TEXT => Value::Text(take_text(input)?),
        BYTES => Value::Bytes(take_bytes(input)?),
        LIST => {
            let items = (0..input.try_get_u32().ok()?).map(|_| take(input, depth));
            Value::List(items.collect::<Option<_>>()?)
        }
        MAP => {
            let count = input.try_get_u32().ok()?;
            let fields = (0..count).map(|_| Some((take_text(input)?.into(), take(input, depth)?)));
            Value::Map(fields.collect::<Option<_>>()?)
        }
        _ => return None,
    })
}

fn take_bytes(input: &mut Bytes) -> Option<Bytes> {
    let length = input.try_get_u32().ok()?.try_into().ok()?;
    (length <= input.len()).then(|| input.split_to(length))
}

fn take_text(input: &mut Bytes) -> Option<String> {
    String::from_utf8(take_bytes(input)?.to_vec()).ok()
}

/// A value, or an error.
#[must_use]
pub fn encode_result(result: &Result<Value, Error>) -> Vec<u8> {
    let mut output = Vec::with_capacity(USUAL_RESULT_BYTES);
    put_result(&mut output, result);
    output
}

/// For each event a call's number and its result, or 0 and the text of a warning.
#[must_use]
pub fn encode_events(events: &[Event]) -> Vec<u8> {
    let mut output = Vec::with_capacity(USUAL_RESULT_BYTES);
    for event in events {
        match event {
            Event::Reply(id, result) => {
                output.put_u64(*id);
                put_result(&mut output, result);
            }
            Event::Warning(text) => {
                output.put_u64(WARNING);
                put(&mut output, &text.as_str().into());
            }
        }
    }
    output
}

fn put_result(output: &mut Vec<u8>, result: &Result<Value, Error>) {
    match result {
        Ok(value) => put(output, value),
        Err(error) => {
            output.push(ERROR);
            for text in [error.kind.as_str(), &error.reason, &error.message] {
                put_bytes(output, text.as_bytes());
            }
        }
    }
}

fn put(output: &mut Vec<u8>, value: &Value) {
    match value {
        Value::Null => output.push(NULL),
        Value::Bool(it) => output.push(if *it { TRUE } else { FALSE }),
        Value::Int(it) => {
            output.push(INT);
            output.put_i64(*it);
        }
        Value::Long(it) => {
            output.push(LONG);
            output.put_i64(*it);
        }
        Value::Float(it) => {
            output.push(FLOAT);
            output.put_f64(*it);
        }
        Value::Text(it) => {
            output.push(TEXT);
            put_bytes(output, it.as_bytes());
        }
        Value::Bytes(it) => {
            output.push(BYTES);
            put_bytes(output, it);
        }
        Value::List(items) => {
            output.push(LIST);
            put_count(output, items.len());
            for item in items {
                put(output, item);
            }
        }
        Value::Map(fields) => {
            output.push(MAP);
            put_count(output, fields.len());
            for (name, value) in fields {
                put_bytes(output, name.as_bytes());
                put(output, value);
            }
        }
    }
}

fn put_bytes(output: &mut Vec<u8>, bytes: &[u8]) {
    put_count(output, bytes.len());
    output.put_slice(bytes);
}

/// With a count that does not fit, the whole is too long for a host's array, and is refused there.
fn put_count(output: &mut Vec<u8>, count: usize) {
    output.put_u32(count.try_into().unwrap_or(u32::MAX));
}
