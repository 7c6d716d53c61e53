//! Converts between replies and Lua's values, by Redis's rules.
//!
//! Invariant: no metamethod runs, and tables that share or contain themselves cannot make a reply of unbounded size.

use bytes::Bytes;
use mlua::{Table, Value};

use super::{builder::Builder, deadline::Deadline};
use crate::service::redis::{
    frames, number,
    program::{Args, MAX_COMMAND_BYTES},
    reply::{Error, MAX_REPLY_BYTES, Protocol, Reply},
};

/// How deep tables may nest in a reply.
const MAX_DEPTH: usize = 64;
/// How deep they may nest in JSON, as in Redis, and in MessagePack. Each level takes some of the thread's stack.
pub(super) const MAX_NESTING: usize = 1_000;

/// Bounds JSON and MessagePack while they are built outside the VM's heap.
pub(super) fn check_encoded(bytes: usize) -> mlua::Result<()> {
    if bytes > MAX_REPLY_BYTES {
        return Err(mlua::Error::MemoryError("not enough memory".to_owned()));
    }
    Ok(())
}

/// The number of a table's keys, and the highest if all are positive integers.
pub(super) fn shape(table: &Table, deadline: &Deadline) -> mlua::Result<(usize, Option<usize>)> {
    let (mut count, mut highest) = (0, Some(0_usize));
    table.for_each(|key: Value, _: Value| {
        let index = number_of(&key).filter(|index| *index >= 1.0 && index.fract() == 0.0);
        highest = highest
            .zip(index)
            .map(|(highest, index)| highest.max(index as usize));
        count += 1;
        deadline.step()
    })?;
    Ok((count, highest))
}

/// The arguments of `redis.call`.
pub(super) fn request(
    values: &[Value],
    mut on_limit: impl FnMut(Error) -> Error,
) -> Result<Args, Error> {
    let mut bytes = 0;
    let mut argument = |value: &Value| {
        let argument = match (value.as_string(), number_of(value)) {
            (Some(text), _) => Bytes::copy_from_slice(&text.as_bytes()),
            // Adding zero drops the sign of a negative one.
            (None, Some(number)) => number::shortest(number + 0.0).into(),
            (None, None) => {
                return Err(Error::new(
                    "Lua redis lib command arguments must be strings or integers",
                ));
            }
        };
        bytes += argument.len();
        if bytes > MAX_COMMAND_BYTES {
            return Err(on_limit(Error::new(format_args!(
                "a command may have {} bytes",
                MAX_COMMAND_BYTES
            ))));
        }
        Ok(argument)
    };
    // Collecting results would grow the vector step by step.
    let mut request = Args::with_capacity(values.len());
    for value in values {
        request.push(argument(value)?);
    }
    Ok(request)
}

/// Lua 5.1 has only floats; mlua shows the whole ones as integers.
pub(super) fn number_of(value: &Value) -> Option<f64> {
    value
        .as_number()
        .or_else(|| value.as_integer().map(|whole| whole as f64))
}

pub(super) fn to_lua(
    builder: &Builder<'_>,
    reply: Reply,
    protocol: Protocol,
) -> mlua::Result<Value> {
    let is_resp3 = protocol == Protocol::Resp3;
    let string = |bytes: &[u8]| builder.string(bytes);
    let tagged = |tag: &str, value: Value| builder.tagged(tag, value);
    match reply {
        Reply::Status(text) => tagged("ok", string(text.as_bytes())?),
        Reply::Error(error) => tagged("err", string(error.0.as_bytes())?),
        Reply::Integer(whole) => Ok(Value::Number(whole as f64)),
        Reply::Bulk(bytes) => string(&bytes),
        Reply::Value(value) => string(value.as_bytes()),
        Reply::Text(text) => string(text.as_bytes()),
        Reply::Double(double) if is_resp3 => tagged("double", Value::Number(double)),
        Reply::Double(double) => string(number::shortest(double).as_bytes()),
        Reply::Boolean(is) => Ok(Value::Boolean(is)),
        Reply::Nil | Reply::NilArray if is_resp3 => Ok(Value::Nil),
        Reply::Nil | Reply::NilArray => Ok(Value::Boolean(false)),
        Reply::Map(pairs) | Reply::Keyed(pairs) if is_resp3 => {
            let map = builder.table()?;
            for (key, value) in pairs {
                let key = to_lua(builder, key, protocol)?;
                builder.set(&map, key, to_lua(builder, value, protocol)?)?;
            }
            tagged("map", Value::Table(map))
        }
        Reply::Set(members) if is_resp3 => {
            let set = builder.table()?;
            for member in members {
                let member = to_lua(builder, member, protocol)?;
                builder.set(&set, member, Value::Boolean(true))?;
            }
            tagged("set", Value::Table(set))
        }
        Reply::Pairs(pairs) if is_resp3 => to_lua(builder, nested(pairs), protocol),
        Reply::Keyed(pairs) => to_lua(builder, nested(pairs), protocol),
        Reply::Map(pairs) | Reply::Pairs(pairs) => {
            let flat = pairs.into_iter().flat_map(|(key, value)| [key, value]);
            to_lua(builder, Reply::Array(flat.collect()), protocol)
        }
        Reply::BulkMap(_, encoded) if is_resp3 => {
            let (map, mut items) = (builder.table()?, frames::bulks(&encoded));
            while let Some((key, value)) = items.next().zip(items.next()) {
                builder.set(&map, string(key)?, string(value)?)?;
            }
            tagged("map", Value::Table(map))
        }
        Reply::Bulks(_, encoded) | Reply::BulkMap(_, encoded) => {
            let array = builder.table()?;
            for (index, item) in (1..).zip(frames::bulks(&encoded)) {
                builder.set_item(&array, index, string(item)?)?;
            }
            Ok(Value::Table(array))
        }
        Reply::Array(items) | Reply::Set(items) => {
            let array = builder.table()?;
            for (index, item) in (1..).zip(items) {
                builder.set_item(&array, index, to_lua(builder, item, protocol)?)?;
            }
            Ok(Value::Table(array))
        }
    }
}

fn nested(pairs: Vec<(Reply, Reply)>) -> Reply {
    let pair = |(one, other): (Reply, Reply)| Reply::Array(vec![one, other]);
    Reply::Array(pairs.into_iter().map(pair).collect())
}

/// What a script returned. Fails if it is too large.
pub(super) fn from_lua(value: &Value, protocol: Protocol) -> mlua::Result<Reply> {
    let mut conversion = Conversion {
        protocol,
        room: MAX_REPLY_BYTES,
    };
    conversion.reply(value, 0)
}

struct Conversion {
    protocol: Protocol,
    room: usize,
}

impl Conversion {
    fn spend(&mut self, bytes: usize) -> mlua::Result<()> {
        let room = self.room.checked_sub(bytes);
        self.room = room.ok_or_else(|| {
            mlua::Error::runtime(format!("a reply may have {MAX_REPLY_BYTES} bytes"))
        })?;
        Ok(())
    }

    fn reply(&mut self, value: &Value, depth: usize) -> mlua::Result<Reply> {
        // More than an item takes in memory, so that converting is short too.
        self.spend(128)?;
        if let Some(number) = number_of(value) {
            return Ok(Reply::Integer(number as i64));
        }
        if let Some(text) = value.as_string() {
            self.spend(text.as_bytes().len())?;
            return Ok(Reply::bulk(text.as_bytes().to_vec()));
        }
        Ok(match (value.as_table(), value.as_boolean()) {
            (Some(_), _) if depth == MAX_DEPTH => {
                Reply::Error(Error::new("reached lua stack limit"))
            }
            (Some(table), _) => self.table(table, depth + 1)?,
            (None, Some(is)) if self.protocol == Protocol::Resp3 => Reply::Boolean(is),
            (None, Some(true)) => Reply::Integer(1),
            (None, Some(false) | None) => Reply::Nil,
        })
    }

    fn text(&mut self, table: &Table, field: &str) -> mlua::Result<Option<String>> {
        let text = table
            .raw_get::<Value>(field)?
            .as_string()
            .map(mlua::LuaString::to_string_lossy);
        self.spend(text.as_ref().map_or(0, String::len))?;
        Ok(text)
    }

    fn table(&mut self, table: &Table, depth: usize) -> mlua::Result<Reply> {
        if let Some(text) = self.text(table, "err")? {
            return Ok(Reply::Error(Error::verbatim(text)));
        }
        if let Some(text) = self.text(table, "ok")? {
            return Ok(Reply::Status(text.into()));
        }
        if let Some(double) = number_of(&table.raw_get("double")?) {
            return Ok(Reply::Double(double));
        }
        if let Value::Table(map) = table.raw_get("map")? {
            let mut pairs = Vec::new();
            map.for_each(|key: Value, value: Value| {
                pairs.push((self.reply(&key, depth)?, self.reply(&value, depth)?));
                Ok(())
            })?;
            return Ok(Reply::Map(pairs));
        }
        let mut items = Vec::new();
        if let Value::Table(set) = table.raw_get("set")? {
            set.for_each(|member: Value, _: Value| {
                items.push(self.reply(&member, depth)?);
                Ok(())
            })?;
            return Ok(Reply::Set(items));
        }
        loop {
            let item: Value = table.raw_get(items.len() + 1)?;
            if item.is_nil() {
                return Ok(Reply::Array(items));
            }
            items.push(self.reply(&item, depth)?);
        }
    }
}
