//! `COMMAND` and `FUNCTION`: what the server says of itself.
//!
//! Invariant: no answer needs the cluster or a right, because clients ask before they use a connection.

use bytes::Bytes;

use crate::service::redis::{
    commands::{self, Action, COMMANDS, Command, arguments, is_flush_mode, split, word},
    reply::{Error, Outcome, Reply},
};

/// Most names that `COMMAND INFO` looks up: more than Redis has commands.
const MAX_DESCRIBED: usize = 1_024;

pub(super) fn command(args: &[Bytes]) -> Outcome {
    let all = || Reply::Array(COMMANDS.iter().map(description).collect());
    let [name, args @ ..] = args else {
        return Ok(all());
    };
    Ok(match (word(name).as_str(), args) {
        ("count", []) => Reply::count(COMMANDS.len()),
        ("list", []) => Reply::Array(
            COMMANDS
                .iter()
                .map(|command| Reply::bulk(command.name))
                .collect(),
        ),
        ("list", [filter, ..]) if word(filter) == "filterby" => {
            return Err(Error::new(
                "Lockstep does not serve FILTERBY of COMMAND LIST: filter the reply",
            ));
        }
        ("docs", _) => Reply::Map(Vec::new()),
        ("info", []) => all(),
        ("info", names) if names.len() <= MAX_DESCRIBED => Reply::Array(
            names
                .iter()
                .map(|name| commands::named(name).map_or(Reply::Nil, description))
                .collect(),
        ),
        ("getkeys", request @ [_, ..]) => {
            let keys = commands::find(request)?.keys_in(arguments(request));
            let keys: Vec<Reply> = keys.cloned().map(Reply::Bulk).collect();
            if keys.is_empty() {
                return Err(Error::new("The command has no key arguments"));
            }
            Reply::Array(keys)
        }
        ("count" | "list" | "info" | "getkeys", _) => return Err(Error::SYNTAX),
        _ => return Err(Error::subcommand("COMMAND", name)),
    })
}

fn description(command: &Command) -> Reply {
    let flag = match command.action {
        Action::Read(_) => Some("readonly"),
        Action::Write(_) => Some("write"),
        Action::Eval { .. }
        | Action::EvalSha { .. }
        | Action::Pure(_)
        | Action::Script
        | Action::Session(_) => None,
    };
    let movable = command.keys.are_movable().then_some("movablekeys");
    let (first, last, step) = command.keys.positions(command.arity);
    let mut fields = vec![
        Reply::bulk(command.name),
        Reply::Integer(command.arity.into()),
        Reply::Array(flag.into_iter().chain(movable).map(Reply::status).collect()),
    ];
    fields.extend([first, last, step].map(|position: i8| Reply::Integer(position.into())));
    // ACL categories, tips, key specifications and subcommands.
    fields.extend(std::iter::repeat_n(Reply::Array(Vec::new()), 4));
    Reply::Array(fields)
}

/// There are no functions, so flushing them succeeds. Tools do that to reset a server.
pub(super) fn function(args: &[Bytes]) -> Outcome {
    let ([name], args) = split(args)?;
    if word(name) == "flush" && is_flush_mode(args) {
        return Ok(Reply::OK);
    }
    Err(Error::new(
        "unknown command 'function': Lockstep has no functions; use EVAL",
    ))
}
