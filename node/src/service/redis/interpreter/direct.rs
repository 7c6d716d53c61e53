//! Runs the commands of a direct read: on a replica's applied state, beside the home's programs.
//!
//! Invariant: it gives the replies that a program would give for that state, or none.

use lockstep_model::cache::view::View;

use super::{Interpreter, Thread, run};
use crate::service::redis::{
    commands::{Action, Keys},
    program::{Call, Finished, Step},
    reply::Protocol,
    reply_charge::ReplyCharge,
};

/// Most memory of the replies while they are built. Other clients' reads wait behind them on the stream between two nodes.
const MAX_BUILT_BYTES: usize = 1 << 20;

impl Step {
    /// True if it only reads keys that it names. A view without a runner cannot list keys, or tell what a watch has missed.
    pub(crate) fn is_direct_read(&self) -> bool {
        let is_direct = |call: &Call| {
            let (action, keys) = (call.command.action, call.command.keys);
            matches!(action, Action::Pure(_))
                || (matches!(action, Action::Read(_)) && keys != Keys::Nothing)
        };
        self.watched().is_empty() && self.calls().iter().all(is_direct)
    }
}

impl Interpreter {
    /// Runs steps that only read the keys of a view, on a worker of the runtime. None if they have to run as a program: they
    /// need other keys or values, take too long, or have large replies.
    pub(crate) fn read(
        &self,
        steps: &[Step],
        protocol: Protocol,
        view: &mut View,
    ) -> Option<Vec<u8>> {
        steps.iter().all(Step::is_direct_read).then_some(())?;
        let mut charge = self.broker.as_ref().map(|it| it.buffers().charge());
        let room = ReplyCharge::of_leader(charge.as_mut()).at_most(MAX_BUILT_BYTES);
        match run(steps, view, protocol, None, None, room, Thread::Worker)? {
            Finished::Replies(replies, _) => (!view.lacks_values()).then_some(replies),
            Finished::Needs(_) | Finished::TooLarge(_) => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use lockstep_model::{
        LogIndex, ShardTime,
        body::BodyRef,
        cache::{
            collection::{Collection, Edit},
            id::{CacheKey, Kind, NamespaceId, Version},
            store::Definition,
            view::{Found, Value},
        },
    };

    use super::*;
    use crate::service::redis::interpreter::tests::call;

    fn list(length: usize, name: &[u8]) -> Value {
        let mut list = Collection::new(Kind::List);
        for rank in 0..length {
            list.apply(Edit::Insert { rank, name }).unwrap();
        }
        Value::Collection(list)
    }

    /// The replies to commands with `;` between them, or none if they are declined.
    fn replies(commands: &str) -> Option<String> {
        let queued = commands
            .strip_prefix("multi;")
            .and_then(|it| it.strip_suffix(";exec"));
        let calls = queued.unwrap_or(commands).split(';');
        let calls = calls.map(|command| call(&command.split(' ').collect::<Vec<_>>()));
        let steps = match queued {
            Some(_) => vec![Step::Transaction {
                watched: Vec::new(),
                calls: calls.collect(),
            }],
            None => calls.map(Step::Single).collect(),
        };
        let namespace = NamespaceId(1);
        let body = BodyRef {
            index: LogIndex(1),
            ordinal: 0,
            length: 5_000,
        };
        let values = [
            ("short", list(2, b"7")),
            ("wide", list(200, &[b'x'; 8_000])),
            ("stored", Value::Stored(body, Kind::Bytes)),
        ];
        let slots = values.map(|(name, value)| {
            let found = Found {
                value: Some(value),
                expires: Some(ShardTime(900)),
                ..Found::default()
            };
            (CacheKey::long(namespace, name.as_bytes()).unwrap(), found)
        });
        let keys: Vec<CacheKey> = slots.iter().map(|(key, _)| key.clone()).collect();
        let (definition, now) = (Definition::default(), ShardTime(100));
        let mut view = View::new(namespace, &definition, slots, Version::NONE, now, 0);
        view.begin(&keys);
        let replies = Interpreter::default().read(&steps, Protocol::Resp2, &mut view);
        replies.map(|it| String::from_utf8(it).unwrap())
    }

    #[test]
    fn small_reads_of_named_keys_are_answered() {
        for (commands, expected) in [
            ("lrange short 0 -1", "*2\r\n$1\r\n7\r\n$1\r\n7\r\n"),
            ("llen wide;ping;pttl stored", ":200\r\n+PONG\r\n:800\r\n"),
            ("multi;llen short;exec", "*1\r\n:2\r\n"),
        ] {
            assert_eq!(replies(commands).as_deref(), Some(expected), "{commands}");
        }
    }

    #[test]
    fn whatever_needs_a_runner_is_declined() {
        for commands in [
            "llen short;lrange wide 0 -1",
            "llen short;get stored",
            "sort_ro short by weight:*",
            "randomkey",
            "multi;dbsize;exec",
            "llen short;lpop short",
            "eval_ro return 0",
        ] {
            assert_eq!(replies(commands), None, "{commands}");
        }
    }
}
