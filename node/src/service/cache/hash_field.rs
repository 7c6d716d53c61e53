//! Compare-and-set of one field of a hash, for the console.
//!
//! Invariant: the hash's other fields and its TTL stay as they are.

use bytes::Bytes;

use super::program::Database;
use crate::{
    cluster::router::RouteError,
    error::fault::Fault,
    service::redis::{
        program::{Call, Finished, Program, Step},
        reply::Protocol,
    },
};

/// Takes the field, its expected value behind a `=` or else nothing, and perhaps its new value.
const SCRIPT: &[u8] = b"
    local old = redis.call('hget', KEYS[1], ARGV[1])
    if redis.call('exists', KEYS[1]) == 0 or (old and '=' .. old or '') ~= ARGV[2] then return 0 end
    local done = redis.pcall(ARGV[3] and 'hset' or 'hdel', KEYS[1], ARGV[1], unpack(ARGV, 3))
    return type(done) == 'table' and done or 1";

/// False if the hash does not exist, or its field is not as `expected`. None stands for no such field.
pub(crate) async fn replace(
    database: &Database,
    key: Vec<u8>,
    name: &[u8],
    expected: Option<&[u8]>,
    value: Option<&[u8]>,
) -> Result<bool, Fault> {
    let expected = expected.map(|old| [b"=", old].concat()).unwrap_or_default();
    let mut command: Vec<&[u8]> = vec![b"eval", SCRIPT, b"1", &key, name, &expected];
    command.extend(value);
    let call = Call::of(command.into_iter().map(Bytes::copy_from_slice).collect());
    let steps = [Step::Single(
        call.map_err(|error| Fault::invalid("value", error.0))?,
    )];
    let program = Program::new(steps.into(), Protocol::Resp2, None);
    match database.run(&program, &[]).await? {
        Finished::Replies(reply, _) => match reply.strip_prefix(b"-") {
            Some(error) => Err(Fault::invalid(
                "value",
                String::from_utf8_lossy(error).trim(),
            )),
            None => Ok(reply == b":1\r\n"),
        },
        Finished::TooLarge(error) => Err(Fault::invalid("value", error.0)),
        Finished::Needs(_) => {
            let what = "it cannot change a field of a hash".to_owned();
            Err(RouteError::Incompatible { what }.into())
        }
    }
}
