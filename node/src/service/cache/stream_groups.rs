//! The consumer groups of a stream, for the console.
//!
//! Invariant: it only reads, and the figures are those of `XINFO GROUPS`.

use bytes::Bytes;
use serde_json::Value;

use super::program::Database;
use crate::{
    cluster::router::RouteError,
    error::fault::Fault,
    service::redis::{
        program::{Call, Finished, Program, Step},
        reply::Protocol,
    },
};

/// Answers with JSON, so that nothing here has to parse nested replies. A name may be any bytes, so it comes as hex. The
/// answer is bounded: 100 groups, and 256 bytes of a name.
const SCRIPT: &[u8] = br#"
    local is_stream = redis.call('type', KEYS[1]).ok == 'stream'
    local all, shown = is_stream and redis.call('xinfo', 'groups', KEYS[1]) or {}, {}
    for at = 1, math.min(#all, 100) do
        local of = {}
        for field = 1, #all[at], 2 do of[all[at][field]] = all[at][field + 1] end
        local name = of.name:sub(1, 256):gsub('.', function(byte) return ('%02x'):format(byte:byte()) end)
        shown[at] = cjson.encode({
            name = name, consumers = of.consumers, pending = of.pending,
            lastDeliveredId = of['last-delivered-id'], lag = of.lag or nil,
        })
    end
    return '{"count":' .. #all .. ',"groups":[' .. table.concat(shown, ',') .. ']}'"#;

/// The `count` of all groups, and the first `groups`. A key that is no stream has none.
pub(crate) async fn describe(database: &Database, key: &[u8]) -> Result<Value, Fault> {
    let command: [&[u8]; 4] = [b"eval_ro", SCRIPT, b"1", key];
    let call = Call::of(command.map(Bytes::copy_from_slice).into());
    let call = call.map_err(|error| Fault::invalid("key", error.0))?;
    let program = Program::new([Step::Single(call)].into(), Protocol::Resp2, None);
    let what = match database.run(&program, &[]).await? {
        Finished::Replies(reply, _) => {
            let reply = String::from_utf8_lossy(&reply);
            // A bulk string: its length is on a line of its own.
            let (head, json) = reply.split_once("\r\n").unwrap_or_default();
            match serde_json::from_str(json) {
                Ok(groups) => return Ok(groups),
                Err(_) => format!("it cannot list the groups of a stream: {head}"),
            }
        }
        Finished::TooLarge(error) => return Err(Fault::invalid("key", error.0)),
        Finished::Needs(_) => "it cannot list the groups of a stream".to_owned(),
    };
    Err(RouteError::Incompatible { what }.into())
}
