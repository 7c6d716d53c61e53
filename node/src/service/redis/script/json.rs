//! `cjson.encode` and `cjson.decode`. Unlike a strict parser, cjson takes any bytes in a string, and whatever C reads as
//! a number.
//!
//! Invariant: both count each value against the script's deadline, and nest at most [`MAX_NESTING`] deep.

use mlua::{Error, LuaString, Result, Table, Value};

use super::{
    builder::Builder,
    convert::{MAX_NESTING, check_encoded, number_of, shape},
    deadline::Deadline,
};
use crate::service::redis::number;

/// The letters of JSON's escapes, and their bytes.
const ESCAPES: [(u8, u8); 8] = [
    (b'"', b'"'),
    (b'\\', b'\\'),
    (b'/', b'/'),
    (b'b', 8),
    (b'f', 12),
    (b'n', b'\n'),
    (b'r', b'\r'),
    (b't', b'\t'),
];

pub(super) fn decode(
    builder: &Builder<'_>,
    deadline: &Deadline,
    (text, max_depth): (LuaString, usize),
) -> Result<Value> {
    let text = text.as_bytes();
    let mut decoder = Decoder {
        builder,
        deadline,
        rest: &text,
        length: text.len(),
    };
    let value = decoder.value(max_depth.min(MAX_NESTING))?;
    if decoder.rest.trim_ascii_start().is_empty() {
        return Ok(value);
    }
    Err(decoder.expected("the end"))
}

struct Decoder<'a> {
    builder: &'a Builder<'a>,
    deadline: &'a Deadline,
    rest: &'a [u8],
    length: usize,
}

impl Decoder<'_> {
    fn expected(&self, what: &str) -> Error {
        let found = if self.rest.is_empty() {
            "T_END"
        } else {
            "invalid token"
        };
        let at = self.length - self.rest.len() + 1;
        Error::runtime(format!(
            "Expected {what} but found {found} at character {at}"
        ))
    }

    /// Skips white space, and then this byte if it is next.
    fn takes(&mut self, byte: u8) -> bool {
        self.rest = self.rest.trim_ascii_start();
        self.rest.first() == Some(&byte) && self.rest.split_off_first().is_some()
    }

    fn require(&mut self, byte: u8, what: &str) -> Result<()> {
        self.takes(byte)
            .then_some(())
            .ok_or_else(|| self.expected(what))
    }

    fn value(&mut self, levels: usize) -> Result<Value> {
        self.deadline.step()?;
        if self.takes(b'"') {
            return self.string();
        }
        let is_array = self.takes(b'[');
        if !is_array && !self.takes(b'{') {
            return self.scalar().ok_or_else(|| self.expected("value"));
        }
        let too_deep = || Error::runtime("Found too many nested data structures");
        let levels = levels.checked_sub(1).ok_or_else(too_deep)?;
        let (table, mut count) = (self.builder.table()?, 0);
        while !self.takes(if is_array { b']' } else { b'}' }) {
            if count > 0 {
                self.require(
                    b',',
                    if is_array {
                        "comma or array end"
                    } else {
                        "comma or object end"
                    },
                )?;
            }
            count += 1;
            if is_array {
                let item = self.value(levels)?;
                self.builder.set_item(&table, count, item)?;
            } else {
                self.require(b'"', "object key string")?;
                let key = self.string()?;
                self.require(b':', "colon")?;
                let value = self.value(levels)?;
                self.builder.set(&table, key, value)?;
            }
        }
        Ok(Value::Table(table))
    }

    fn scalar(&mut self) -> Option<Value> {
        let is_part = |byte: &&u8| byte.is_ascii_alphanumeric() || b"+-.".contains(byte);
        let (word, rest) = self
            .rest
            .split_at(self.rest.iter().take_while(is_part).count());
        let value = match str::from_utf8(word).ok()? {
            "null" => Value::NULL,
            "true" => Value::Boolean(true),
            "false" => Value::Boolean(false),
            word if word.starts_with('.') => return None,
            word => Value::Number(match word.strip_prefix("0x") {
                Some(digits) => u64::from_str_radix(digits, 16).ok()? as f64,
                None => word.parse().ok()?,
            }),
        };
        self.rest = rest;
        Some(value)
    }

    /// After its opening quote.
    fn string(&mut self) -> Result<Value> {
        let mut bytes = Vec::new();
        while let Some(end) = memchr::memchr2(b'"', b'\\', self.rest) {
            bytes.extend_from_slice(self.rest.split_off(..end).unwrap_or_default());
            if self.rest.split_off_first() == Some(&b'"') {
                return self.builder.string(&bytes);
            }
            let escaped = self
                .escape()
                .ok_or_else(|| self.expected("an escape code"))?;
            bytes.extend_from_slice(escaped.encode_utf8(&mut [0; 4]).as_bytes());
        }
        Err(self.expected("the end of a string"))
    }

    /// After its backslash.
    fn escape(&mut self) -> Option<char> {
        let letter = *self.rest.split_off_first()?;
        if letter != b'u' {
            return ESCAPES
                .iter()
                .find(|it| it.0 == letter)
                .map(|it| it.1.into());
        }
        let first = self.code_unit()?;
        char::from_u32(first.into()).or_else(|| {
            self.rest = self.rest.strip_prefix(b"\\u")?;
            char::decode_utf16([first, self.code_unit()?]).next()?.ok()
        })
    }

    fn code_unit(&mut self) -> Option<u16> {
        let mut unit = [0; 2];
        hex::decode_to_slice(self.rest.split_off(..4)?, &mut unit).ok()?;
        Some(u16::from_be_bytes(unit))
    }
}

pub(super) fn encode(
    builder: &Builder<'_>,
    deadline: &Deadline,
    (value, settings): (Value, Table),
) -> Result<Value> {
    let mut encoder = Encoder {
        deadline,
        text: Vec::new(),
        max_depth: MAX_NESTING.min(settings.raw_get("encode_max_depth")?),
        digits: settings.raw_get("encode_number_precision")?,
        allows_non_finite: settings.raw_get("encode_invalid_numbers")?,
        allows_sparse: settings.raw_get("encode_sparse_array")?,
    };
    encoder.value(&value, 0)?;
    builder.string(&encoder.text)
}

fn refuse<T>(value: &str, why: &str) -> Result<T> {
    Err(Error::runtime(format!("Cannot serialise {value}: {why}")))
}

struct Encoder<'a> {
    deadline: &'a Deadline,
    text: Vec<u8>,
    max_depth: usize,
    digits: u8,
    allows_non_finite: bool,
    allows_sparse: bool,
}

impl Encoder<'_> {
    fn value(&mut self, value: &Value, depth: usize) -> Result<()> {
        self.deadline.step()?;
        if let Some(number) = number_of(value) {
            if !number.is_finite() && !self.allows_non_finite {
                return refuse("number", "must not be NaN or Inf");
            }
            self.text
                .extend(number::general(number, self.digits).bytes());
        } else if let Some(text) = value.as_string() {
            self.string(&text.as_bytes())?;
        } else if let Some(table) = value.as_table() {
            self.table(table, depth + 1)?;
        } else if let Some(is) = value.as_boolean() {
            self.text.extend(is.to_string().bytes());
        } else if value.is_nil() || value.is_null() {
            self.text.extend_from_slice(b"null");
        } else {
            return refuse(value.type_name(), "type not supported");
        }
        check_encoded(self.text.len())
    }

    fn string(&mut self, bytes: &[u8]) -> Result<()> {
        self.text.push(b'"');
        for &byte in bytes {
            if !matches!(byte, b'"' | b'\\' | b'/' | ..0x20 | 0x7f) {
                self.text.push(byte);
                continue;
            }
            match ESCAPES.iter().find(|it| it.1 == byte) {
                Some(&(letter, _)) => self.text.extend([b'\\', letter]),
                None => self.text.extend(format!("\\u{byte:04x}").bytes()),
            }
            self.deadline.step()?;
            check_encoded(self.text.len())?;
        }
        self.text.push(b'"');
        check_encoded(self.text.len())
    }

    fn table(&mut self, table: &Table, depth: usize) -> Result<()> {
        if depth > self.max_depth {
            return Err(Error::runtime(format!(
                "Cannot serialise, excessive nesting ({depth})"
            )));
        }
        match shape(table, self.deadline)? {
            (count, Some(length @ 1..)) if length <= (2 * count).max(10) => {
                for index in 1..=length {
                    self.text.push(if index == 1 { b'[' } else { b',' });
                    self.value(&table.raw_get(index)?, depth)?;
                }
                self.text.push(b']');
                return Ok(());
            }
            (1.., Some(_)) if !self.allows_sparse => {
                return refuse("table", "excessively sparse array");
            }
            _ => {}
        }
        self.text.push(b'{');
        for (position, pair) in table.pairs::<Value, Value>().enumerate() {
            let (key, value) = pair?;
            if position > 0 {
                self.text.push(b',');
            }
            match (key.as_string(), number_of(&key)) {
                (Some(name), _) => self.string(&name.as_bytes())?,
                (None, Some(number)) => {
                    self.string(number::general(number, self.digits).as_bytes())?;
                }
                (None, None) => {
                    return refuse(key.type_name(), "table key must be a number or string");
                }
            }
            self.text.push(b':');
            self.value(&value, depth)?;
        }
        self.text.push(b'}');
        Ok(())
    }
}
