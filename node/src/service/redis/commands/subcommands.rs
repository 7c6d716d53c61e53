//! The arity of subcommands.
//!
//! Invariant: as in Redis, it is checked before a command is queued, so a mistake spoils its transaction.

use bytes::Bytes;

use super::{has_arity, word};
use crate::service::redis::reply::{Error, quote};

/// The served subcommands of a command, unless they take any arguments. An arity counts both names.
#[rustfmt::skip]
fn arities(command: &str) -> Option<&'static [(&'static str, i8)]> {
    Some(match command {
        "client" => &[
            ("caching", 3), ("getname", 2), ("getredir", 2), ("id", 2), ("info", 2), ("no-evict", 3), ("no-touch", 3),
            ("reply", 3), ("setinfo", 4), ("setname", 3), ("tracking", -3), ("trackinginfo", 2),
        ],
        "config" => &[("get", -3)],
        "memory" => &[("usage", -3)],
        "object" => &[("encoding", 3), ("refcount", 3)],
        "pubsub" => &[("numpat", 2)],
        "script" => &[("exists", -3), ("kill", 2), ("load", 3)],
        "slowlog" => &[("help", 2), ("len", 2), ("reset", 2)],
        "xgroup" => &[("create", -5), ("createconsumer", 5), ("delconsumer", 5), ("destroy", 4), ("help", 2), ("setid", -5)],
        "xinfo" => &[("consumers", 4), ("groups", 3), ("help", 2), ("stream", -3)],
        _ => return None,
    })
}

/// Only of `XGROUP` and `XINFO` are all subcommands served. The other commands refuse an unknown one when they run.
pub(super) fn check(command: &str, request: &[Bytes]) -> Result<(), Error> {
    let Some((arities, name)) = arities(command).zip(request.get(1)) else {
        return Ok(());
    };
    let subcommand = word(name);
    match arities.iter().find(|(known, _)| *known == subcommand) {
        Some((_, arity)) if !has_arity(request, *arity) => {
            Err(Error::arity(&format!("{command}|{subcommand}")))
        }
        None if matches!(command, "xgroup" | "xinfo") => {
            let (name, command) = (quote(name), command.to_uppercase());
            Err(Error::new(format_args!(
                "unknown subcommand '{name}'. Try {command} HELP."
            )))
        }
        Some(_) | None => Ok(()),
    }
}
