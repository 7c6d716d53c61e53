//! `cmsgpack`: MessagePack without its binary and extension types, as in Redis.
//!
//! Invariant: each value counts against the script's deadline, and no length in the input is trusted for an allocation.

use mlua::{Error, LuaString, Result, Table, Value};

use super::{
    builder::Builder,
    convert::{MAX_NESTING, check_encoded, number_of, shape},
    deadline::Deadline,
};

/// Redis packs deeper tables as nil, which also ends cycles.
const PACKED_LEVELS: usize = 16;

/// Packs one value.
pub(super) fn pack(builder: &Builder<'_>, deadline: &Deadline, value: Value) -> Result<Value> {
    let mut packer = Packer {
        deadline,
        bytes: Vec::new(),
    };
    packer.value(&value, PACKED_LEVELS)?;
    builder.string(&packer.bytes)
}

struct Packer<'a> {
    deadline: &'a Deadline,
    bytes: Vec<u8>,
}

impl Packer<'_> {
    /// A tag, and the last `width` bytes of a number.
    fn put(&mut self, tag: u8, number: u64, width: usize) {
        self.bytes.push(tag);
        self.bytes
            .extend(number.to_be_bytes().into_iter().skip(8 - width));
    }

    fn value(&mut self, value: &Value, levels: usize) -> Result<()> {
        self.deadline.step()?;
        if let Some(number) = number_of(value) {
            self.number(number);
        } else if let Some(text) = value.as_string() {
            let text = text.as_bytes();
            match text.len() {
                length @ ..32 => self.bytes.push(0xa0 | length as u8),
                length @ 32..256 => self.put(0xd9, length as u64, 1),
                length => self.length(0xa0, 0xda, length),
            }
            self.bytes.extend_from_slice(&text);
        } else if let Some(table) = value.as_table().filter(|_| levels > 0) {
            self.table(table, levels - 1)?;
        } else {
            self.bytes
                .push(value.as_boolean().map_or(0xc0, |is| 0xc2 + u8::from(is)));
        }
        check_encoded(self.bytes.len())
    }

    fn number(&mut self, number: f64) {
        let whole = number as i64;
        if whole as f64 != number || whole == i64::MAX {
            return match f64::from(number as f32) == number {
                true => self.put(0xca, (number as f32).to_bits().into(), 4),
                false => self.put(0xcb, number.to_bits(), 8),
            };
        }
        let (tag, width) = match whole {
            ..-0x8000_0000 => (0xd3, 8),
            -0x8000_0000..-0x8000 => (0xd2, 4),
            -0x8000..-0x80 => (0xd1, 2),
            -0x80..-0x20 => (0xd0, 1),
            -0x20..0x80 => (whole as u8, 0),
            0x80..0x100 => (0xcc, 1),
            0x100..0x1_0000 => (0xcd, 2),
            0x1_0000..0x1_0000_0000 => (0xce, 4),
            0x1_0000_0000.. => (0xcf, 8),
        };
        self.put(tag, whole as u64, width);
    }

    fn length(&mut self, short_tag: u8, tag: u8, length: usize) {
        match length {
            ..16 => self.bytes.push(short_tag | length as u8),
            16..0x1_0000 => self.put(tag, length as u64, 2),
            _ => self.put(tag + 1, length as u64, 4),
        }
    }

    fn table(&mut self, table: &Table, levels: usize) -> Result<()> {
        let (count, highest) = shape(table, self.deadline)?;
        if highest == Some(count) {
            self.length(0x90, 0xdc, count);
            return (1..=count).try_for_each(|index| self.value(&table.raw_get(index)?, levels));
        }
        self.length(0x80, 0xde, count);
        table.for_each(|key: Value, value: Value| {
            self.value(&key, levels)?;
            self.value(&value, levels)
        })
    }
}

/// Unpacks the value at an offset. Returns a table of the next offset and the value.
pub(super) fn unpack(
    builder: &Builder<'_>,
    deadline: &Deadline,
    (bytes, offset): (LuaString, usize),
) -> Result<Value> {
    let bytes = bytes.as_bytes();
    let mut unpacker = Unpacker {
        builder,
        deadline,
        rest: bytes.get(offset..).unwrap_or_default(),
    };
    let value = unpacker.value(MAX_NESTING)?;
    let next = Value::Number((bytes.len() - unpacker.rest.len()) as f64);
    builder.pair(next, value)
}

struct Unpacker<'a> {
    builder: &'a Builder<'a>,
    deadline: &'a Deadline,
    rest: &'a [u8],
}

impl<'a> Unpacker<'a> {
    fn take(&mut self, count: usize) -> Result<&'a [u8]> {
        self.rest
            .split_off(..count)
            .ok_or_else(|| Error::runtime("Missing bytes in input."))
    }

    fn unsigned(&mut self, width: usize) -> Result<u64> {
        Ok(self
            .take(width)?
            .iter()
            .fold(0, |sum, byte| (sum << 8) | u64::from(*byte)))
    }

    fn value(&mut self, levels: usize) -> Result<Value> {
        self.deadline.step()?;
        let tag = self.unsigned(1)? as u8;
        let argument = match tag {
            0x80..=0x9f => u64::from(tag & 0x0f),
            0xa0..=0xbf => u64::from(tag & 0x1f),
            0xcc | 0xd0 | 0xd9 => self.unsigned(1)?,
            0xcd | 0xd1 | 0xda | 0xdc | 0xde => self.unsigned(2)?,
            0xca | 0xce | 0xd2 | 0xdb | 0xdd | 0xdf => self.unsigned(4)?,
            0xcb | 0xcf | 0xd3 => self.unsigned(8)?,
            _ => u64::from(tag),
        };
        Ok(match tag {
            0xc0 => Value::Nil,
            0xc2 | 0xc3 => Value::Boolean(tag == 0xc3),
            0xca => Value::Number(f32::from_bits(argument as u32).into()),
            0xcb => Value::Number(f64::from_bits(argument)),
            0xd0 | 0xe0.. => Value::Number((argument as i8).into()),
            0xd1 => Value::Number((argument as i16).into()),
            0xd2 => Value::Number((argument as i32).into()),
            ..=0x7f | 0xcc..=0xcf | 0xd3 => Value::Number(argument as i64 as f64),
            0xa0..=0xbf | 0xd9..=0xdb => {
                let text = self.take(argument as usize)?;
                self.builder.string(text)?
            }
            0x90..=0x9f | 0xdc | 0xdd => self.table(argument, false, levels)?,
            0x80..=0x8f | 0xde | 0xdf => self.table(argument, true, levels)?,
            _ => return Err(Error::runtime("Bad data format in input.")),
        })
    }

    fn table(&mut self, count: u64, has_keys: bool, levels: usize) -> Result<Value> {
        let too_deep = || Error::runtime(format!("tables may nest {MAX_NESTING} deep"));
        let levels = levels.checked_sub(1).ok_or_else(too_deep)?;
        let table = self.builder.table()?;
        for index in 1..=count {
            let key = if has_keys {
                self.value(levels)?
            } else {
                Value::Number(index as f64)
            };
            let value = self.value(levels)?;
            self.builder.set(&table, key, value)?;
        }
        Ok(Value::Table(table))
    }
}
