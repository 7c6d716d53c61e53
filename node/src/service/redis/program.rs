//! The parsed commands that run together, and what comes of them.
//!
//! Invariant: a run that does not end in [`Finished::Replies`] has written nothing.

pub(crate) mod codec;

use std::{ops::Range, sync::Arc};

use bytes::Bytes;
use lockstep_model::cache::id::Version;
use lockstep_proto::diagnostics::v1::SlowRequest;

use super::{
    commands::{self, Command, Keys, arguments},
    publish::Publisher,
    reply::{Cause, Error, Protocol},
};
use crate::service::{broker::Message, recorder::key_prefix};

/// Most arguments of a command: `DEL` of many keys.
pub(crate) const MAX_ARGUMENTS: usize = 1 << 18;
/// Most bytes of a command: the largest value with its key and options.
pub(crate) const MAX_COMMAND_BYTES: usize = 17 << 20;

/// A command's name and arguments. Never empty.
pub(crate) type Args = Vec<Bytes>;

/// The memory that a command takes.
pub(crate) fn bytes_of(request: &[Bytes]) -> usize {
    request.iter().map(Bytes::len).sum::<usize>() + size_of_val(request)
}

/// The memory that the commands and the watched keys of a transaction take.
pub(crate) fn bytes_of_transaction(watched: &[Watched], calls: &[Call]) -> usize {
    let keys = watched.iter().map(|it| it.key.len());
    let calls = calls.iter().map(|call| bytes_of(&call.request));
    size_of_val(watched) + keys.chain(calls).sum::<usize>()
}

/// Steps that run atomically. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Program {
    pub(crate) steps: Arc<[Step]>,
    /// Of its replies.
    pub(crate) protocol: Protocol,
    /// None if it has no script, no `COPY`, and no command that uses channels.
    pub(crate) publisher: Option<Publisher>,
    /// The memory that its commands take.
    pub(crate) bytes: usize,
}

impl Program {
    pub(crate) fn new(
        steps: Arc<[Step]>,
        protocol: Protocol,
        publisher: Option<Publisher>,
    ) -> Self {
        let calls = steps.iter().flat_map(Step::calls);
        Self {
            bytes: calls.map(|call| bytes_of(&call.request)).sum(),
            steps,
            protocol,
            publisher,
        }
    }

    /// True if one of its commands is such.
    pub(crate) fn has(&self, is: impl Fn(&Command) -> bool) -> bool {
        let mut calls = self.steps.iter().flat_map(Step::calls);
        calls.any(|call| is(call.command))
    }

    /// The keys that it names, with repetitions. With `one_shard` it may use others too.
    pub(crate) fn keys(&self) -> impl Iterator<Item = &Bytes> {
        self.steps.iter().flat_map(Step::keys)
    }
}

/// A command with its name and arguments.
#[derive(Clone)]
pub(crate) struct Call {
    pub(crate) command: &'static Command,
    pub(crate) request: Args,
}

impl Call {
    /// Fails for an unknown command, or the wrong number of arguments.
    pub(crate) fn of(request: Args) -> Result<Self, Error> {
        let command = commands::find(&request)?;
        Ok(Self { command, request })
    }

    /// Adds what the slow log keeps of its arguments to what it says of its client.
    pub(crate) fn logged(&self, client: &SlowRequest) -> SlowRequest {
        let args = arguments(&self.request);
        let first = self.command.keys_in(args).next();
        SlowRequest {
            key: first
                .map(|key| key_prefix(key).to_vec())
                .unwrap_or_default(),
            arguments: u32::try_from(args.len()).unwrap_or(u32::MAX),
            ..client.clone()
        }
    }

    /// False for such as `PING`.
    pub(crate) fn needs_database(&self) -> bool {
        self.command.needs_leader() || self.command.keys != Keys::Nothing
    }
}

/// A key as `WATCH` saw it.
#[derive(Clone)]
pub(crate) struct Watched {
    pub(crate) key: Bytes,
    pub(crate) version: Version,
    pub(crate) had_value: bool,
}

/// What has one reply.
#[derive(Clone)]
pub(crate) enum Step {
    Single(Call),
    Transaction {
        watched: Vec<Watched>,
        calls: Vec<Call>,
    },
}

impl Step {
    pub(crate) fn calls(&self) -> &[Call] {
        match self {
            Self::Single(call) => std::slice::from_ref(call),
            Self::Transaction { calls, .. } => calls,
        }
    }

    pub(crate) fn calls_mut(&mut self) -> &mut [Call] {
        match self {
            Self::Single(call) => std::slice::from_mut(call),
            Self::Transaction { calls, .. } => calls,
        }
    }

    pub(crate) fn watched(&self) -> &[Watched] {
        match self {
            Self::Single(_) => &[],
            Self::Transaction { watched, .. } => watched,
        }
    }

    /// The memory that it takes.
    pub(crate) fn bytes(&self) -> usize {
        match self {
            Self::Single(call) => bytes_of(&call.request),
            Self::Transaction { watched, calls } => bytes_of_transaction(watched, calls),
        }
    }

    pub(crate) fn needs_database(&self) -> bool {
        !self.watched().is_empty() || self.calls().iter().any(Call::needs_database)
    }

    pub(crate) fn writes(&self) -> bool {
        self.calls().iter().any(|call| call.command.writes())
    }

    /// False also for `PUBLISH`, which then needs no leader.
    pub(crate) fn needs_keys(&self) -> bool {
        let needs = |call: &Call| call.needs_database() && !call.command.uses_channels();
        !self.watched().is_empty() || self.calls().iter().any(needs)
    }

    /// With repetitions.
    pub(crate) fn keys(&self) -> impl Iterator<Item = &Bytes> {
        let used = self
            .calls()
            .iter()
            .flat_map(|call| call.command.keys_in(arguments(&call.request)));
        used.chain(self.watched().iter().map(|watched| &watched.key))
    }
}

/// Where the steps begin and end that write, with all between them; none if they only read.
pub(crate) fn writing_steps(steps: &[Step]) -> Option<Range<usize>> {
    Some(steps.iter().position(Step::writes)?..steps.iter().rposition(Step::writes)? + 1)
}

/// How a run ended.
#[derive(Debug)]
pub(crate) enum Finished {
    /// One for each step, and the messages that are yet to be published.
    Replies(Vec<u8>, Vec<Message>),
    /// Scripts used these keys without declaring them.
    Needs(Vec<Bytes>),
    /// The steps together pass a bound, or call a script that the leader lacks.
    TooLarge(Error),
}

impl Finished {
    /// What a receipt stores. The tag is at the end, so that replies are not copied. Messages are left out: the leader sends
    /// them.
    pub(crate) fn encode(self) -> Vec<u8> {
        let (mut bytes, tag) = match self {
            Self::Replies(replies, _) => (replies, b'='),
            Self::Needs(keys) => {
                let mut bytes = Vec::new();
                codec::put_strings(&keys, &mut bytes);
                (bytes, b'+')
            }
            Self::TooLarge(Error(text, cause)) => {
                let tag = CAUSES.iter().find(|(_, it)| *it == cause);
                (text.into_owned().into_bytes(), tag.map_or(b'!', |it| it.0))
            }
        };
        bytes.push(tag);
        bytes
    }

    pub(crate) fn decode(mut bytes: Vec<u8>) -> Option<Self> {
        match bytes.pop()? {
            b'=' => Some(Self::Replies(bytes, Vec::new())),
            b'+' => codec::strings(&mut bytes.into()).map(Self::Needs),
            tag => {
                let (_, cause) = CAUSES.iter().find(|(it, _)| *it == tag)?;
                let text = String::from_utf8(bytes).ok()?;
                Some(Self::TooLarge(Error(text.into(), *cause)))
            }
        }
    }
}

/// The tags of [`Finished::TooLarge`]. The client's node treats all other causes alike.
const CAUSES: [(u8, Cause); 3] = [
    (b'!', Cause::Command),
    (b'#', Cause::NoRoom),
    (b'$', Cause::NoScript),
];
