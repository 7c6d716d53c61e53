//! Runs commands on a view of keys, and carries them to the node that leads their shard.
//!
//! A program's code is a sequence of commands in RESP: `HELLO` with the version of the replies and, for pub/sub, the
//! client's scope and its origin; then the client's commands.
//! `WATCH` with a key and its version precedes its `MULTI`. `SCAN` saves or looks up a cursor. Nodes of
//! different releases exchange this code and [`Finished`].
//!
//! Invariant: a run that does not end in [`Finished::Replies`] has written nothing.

mod direct;

use std::{
    ops::Range,
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use lockstep_model::{
    cache::id::{CacheKey, NamespaceId, Version},
    codec::{decode_versioned, encode_versioned},
};

use super::{
    commands::{
        self, Action, Command, Keys, SessionCommand, arguments,
        scan::{Cursors, cursor_of},
    },
    notifications,
    publish::{self, Publisher},
    reply::{self, Error, MAX_REPLY_BYTES, Protocol, Reply},
    reply_room::ReplyRoom,
    request::{self, Args},
    script::{self, Scripts, Stopped},
    store::Store,
    unblock::{Unblocker, written_since},
};
use crate::service::{
    broker::{Broker, Message},
    cache::program::{Events, Interpreter, Thread, View},
};

/// The costliest command copies 16 MiB, so these take a tenth of a program's CPU time.
const COMMANDS_PER_TIME_CHECK: usize = 32;
/// The time after which a program on a worker of the runtime starts no more commands, and runs again on another thread.
/// The longest pipeline of ordinary commands takes a tenth of that.
const MAX_WORKER_TIME: Duration = Duration::from_millis(10);
/// Most bytes of code that a worker decodes in about that time.
const MAX_WORKER_CODE_BYTES: usize = 1 << 20;
/// Most bytes of replies to the reads at either end of a pipeline that writes. A program's replies are logged with its writes,
/// and beyond this a round trip of their own is cheaper.
const MAX_LOGGED_READ_BYTES: usize = 32 << 10;
/// What RESP adds to an argument, about.
const FRAMING_BYTES: usize = 10;

/// A command with its name and arguments.
#[derive(Clone)]
pub(super) struct Call {
    pub(super) command: &'static Command,
    pub(super) request: Args,
}

impl Call {
    /// False for such as `PING`.
    pub(super) fn needs_database(&self) -> bool {
        self.command.needs_leader() || self.command.keys != Keys::Nothing
    }
}

/// A key as `WATCH` saw it.
#[derive(Clone)]
pub(super) struct Watched {
    pub(super) key: Bytes,
    pub(super) version: Version,
    pub(super) had_value: bool,
}

/// What has one reply.
#[derive(Clone)]
pub(super) enum Step {
    Single(Call),
    Transaction {
        watched: Vec<Watched>,
        calls: Vec<Call>,
    },
}

impl Step {
    pub(super) fn calls(&self) -> &[Call] {
        match self {
            Self::Single(call) => std::slice::from_ref(call),
            Self::Transaction { calls, .. } => calls,
        }
    }

    pub(super) fn calls_mut(&mut self) -> &mut [Call] {
        match self {
            Self::Single(call) => std::slice::from_mut(call),
            Self::Transaction { calls, .. } => calls,
        }
    }

    pub(super) fn watched(&self) -> &[Watched] {
        match self {
            Self::Single(_) => &[],
            Self::Transaction { watched, .. } => watched,
        }
    }

    pub(super) fn needs_database(&self) -> bool {
        !self.watched().is_empty() || self.calls().iter().any(Call::needs_database)
    }

    pub(super) fn writes(&self) -> bool {
        self.calls().iter().any(|call| call.command.writes())
    }

    /// False also for `PUBLISH`, which then needs no leader.
    pub(super) fn needs_keys(&self) -> bool {
        let needs = |call: &Call| call.needs_database() && !call.command.uses_channels();
        !self.watched().is_empty() || self.calls().iter().any(needs)
    }

    /// With repetitions.
    pub(super) fn keys(&self) -> impl Iterator<Item = &Bytes> {
        let used = self
            .calls()
            .iter()
            .flat_map(|call| call.command.keys_in(arguments(&call.request)));
        used.chain(self.watched().iter().map(|watched| &watched.key))
    }
}

/// Where the steps begin and end that write, with all between them; none if they only read.
pub(super) fn writing_steps(steps: &[Step]) -> Option<Range<usize>> {
    Some(steps.iter().position(Step::writes)?..steps.iter().rposition(Step::writes)? + 1)
}

/// The code of a program.
pub(super) fn encode(steps: &[Step], protocol: Protocol, publisher: Option<&Publisher>) -> Vec<u8> {
    let arguments = steps
        .iter()
        .flat_map(Step::calls)
        .flat_map(|call| &call.request);
    let bytes: usize = arguments.map(|it| it.len() + FRAMING_BYTES).sum();
    let mut code = Vec::with_capacity(bytes + 3 * FRAMING_BYTES);
    let version = if protocol == Protocol::Resp3 {
        b"3"
    } else {
        b"2"
    };
    let publisher = publisher.map(Publisher::encode);
    let mut head: Vec<&[u8]> = vec![b"hello", version];
    head.extend(publisher.iter().flatten().map(|part| &part[..]));
    request::encode(&head, &mut code);
    for step in steps {
        for watched in step.watched() {
            let (version, had_value) = (
                encode_versioned(&watched.version),
                [u8::from(watched.had_value)],
            );
            request::encode(
                &[&b"watch"[..], &watched.key, &version, &had_value],
                &mut code,
            );
        }
        let is_transaction = matches!(step, Step::Transaction { .. });
        if is_transaction {
            request::encode(&["multi"], &mut code);
        }
        step.calls()
            .iter()
            .for_each(|call| request::encode(&call.request, &mut code));
        if is_transaction {
            request::encode(&["exec"], &mut code);
        }
    }
    code
}

/// The protocol that a program's `HELLO` names.
pub(super) fn protocol(version: &[u8]) -> Protocol {
    match version {
        b"3" => Protocol::Resp3,
        _ => Protocol::Resp2,
    }
}

fn decode(requests: impl Iterator<Item = Args>) -> Option<Vec<Step>> {
    let (mut steps, mut watched, mut queued) = (Vec::new(), Vec::new(), None::<Vec<Call>>);
    steps.reserve(requests.size_hint().0);
    for request in requests {
        let command = commands::find(&request).ok()?;
        match (command.name, arguments(&request)) {
            ("watch", [key, version, had_value]) => watched.push(Watched {
                key: key.clone(),
                version: decode_versioned(version).ok()?,
                had_value: had_value[..] == [1],
            }),
            ("multi", _) => queued = Some(Vec::new()),
            ("exec", _) => steps.push(Step::Transaction {
                watched: std::mem::take(&mut watched),
                calls: queued.take()?,
            }),
            _ => match &mut queued {
                Some(calls) => calls.push(Call { command, request }),
                None => steps.push(Step::Single(Call { command, request })),
            },
        }
    }
    Some(steps)
}

/// The code that saves a position of `SCAN`, and the cursor that names it.
pub(super) fn save_cursor(after: &[u8]) -> (Vec<u8>, u64) {
    let (mut code, cursor) = (Vec::new(), cursor_of(after));
    request::encode(&[&b"scan"[..], &cursor.to_be_bytes(), after], &mut code);
    (code, cursor)
}

/// The code whose output is the position of a cursor, or empty if it is not known.
pub(super) fn find_cursor(cursor: u64) -> Vec<u8> {
    let mut code = Vec::new();
    request::encode(&[&b"scan"[..], &cursor.to_be_bytes()], &mut code);
    code
}

/// How a run ended.
#[derive(Debug)]
pub(super) enum Finished {
    /// One for each step, and the messages that are yet to be published.
    Replies(Vec<u8>, Vec<Message>),
    /// Scripts used these keys without declaring them.
    Needs(Vec<Bytes>),
    /// The steps together pass a bound, or call a script that the leader lacks.
    TooLarge(Error),
}

impl Finished {
    /// The tag is at the end, so that replies are not copied. Messages are left out: the leader sends them.
    fn encode(self) -> Vec<u8> {
        let (mut bytes, tag) = match self {
            Self::Replies(replies, _) => (replies, b'='),
            Self::Needs(keys) => {
                let mut bytes = Vec::new();
                request::encode(&keys, &mut bytes);
                (bytes, b'?')
            }
            Self::TooLarge(error) => (error.0.into_owned().into_bytes(), b'!'),
        };
        bytes.push(tag);
        bytes
    }

    pub(super) fn decode(mut bytes: Vec<u8>) -> Option<Self> {
        match bytes.pop()? {
            b'=' => Some(Self::Replies(bytes, Vec::new())),
            b'?' => request::decode_all(&bytes)?.pop().map(Self::Needs),
            b'!' => Some(Self::TooLarge(Error(String::from_utf8(bytes).ok()?.into()))),
            _ => None,
        }
    }
}

/// Runs the programs of Redis's clients on the node that leads their shard.
#[derive(Default)]
pub struct RedisInterpreter {
    scripts: Scripts,
    cursors: Cursors,
    /// Without one, programs cannot publish.
    broker: Option<Arc<Broker>>,
}

impl Interpreter for RedisInterpreter {
    fn find_cursor(&self, namespace: NamespaceId, cursor: u64) -> Option<Arc<[u8]>> {
        self.cursors.find(namespace, cursor)
    }

    fn save_cursor(&self, namespace: NamespaceId, after: &[u8]) -> u64 {
        self.cursors.save(namespace, after)
    }

    fn run(
        &self,
        code: &[u8],
        view: &mut View,
        events: &mut Events,
        thread: Thread,
    ) -> Option<Vec<u8>> {
        if thread == Thread::Worker && code.len() > MAX_WORKER_CODE_BYTES {
            return None;
        }
        // The sender refuses an empty output.
        let unreadable = Some(Vec::new());
        self.interpret(code, view, events, thread)
            .unwrap_or(unreadable)
    }

    fn read(&self, code: &[u8], view: &mut View) -> Option<Vec<u8>> {
        direct::read(self.broker.as_deref(), code, view)
    }

    fn unblock(
        &self,
        keys: Vec<CacheKey>,
        view: &mut View,
        events: &mut Events,
        thread: Thread,
    ) -> Option<()> {
        let mut charge = self.broker.as_ref().map(|it| it.buffers().charge());
        let mut store = Store::of_view(view, ReplyRoom::of_leader(charge.as_mut()));
        store.is_on_worker = thread == Thread::Worker;
        store.outbox.notifier = events.notifier;
        if let Some(mut unblocker) = Unblocker::new(events, deadline(thread)) {
            unblocker.serve(&mut store, keys)?;
        }
        publish::hand_over(store.outbox.messages, None, events);
        Some(())
    }
}

impl RedisInterpreter {
    /// One that asks this broker how many subscribers a message has.
    #[must_use]
    pub fn new(broker: Arc<Broker>) -> Self {
        Self {
            scripts: Scripts::beside(broker.buffers()),
            broker: Some(broker),
            ..Self::default()
        }
    }

    /// What [`Interpreter::run`] returns; none if the code cannot be read, or its cursor is not known.
    fn interpret(
        &self,
        code: &[u8],
        view: &mut View,
        events: &mut Events,
        thread: Thread,
    ) -> Option<Option<Vec<u8>>> {
        let mut requests = request::decode_all(code)?.into_iter();
        let head = requests.next()?;
        let ([name, first], rest) = head.split_first_chunk()?;
        if name == "scan" {
            let cursor = u64::from_be_bytes(first[..].try_into().ok()?);
            if let [after] = rest {
                self.cursors.save(view.namespace(), after);
            }
            let after = self.cursors.find(view.namespace(), cursor)?;
            return Some(Some(after.to_vec()));
        }
        let publisher = self
            .broker
            .as_ref()
            .and_then(|it| Publisher::decode(it, rest));
        let steps = decode(requests)?;
        events.client = publisher.as_ref().map_or(0, |it| it.origin.client);
        events.is_flush = steps
            .iter()
            .flat_map(Step::calls)
            .any(|it| it.command.name == "flushdb");
        let mut charge = self.broker.as_ref().map(|it| it.buffers().charge());
        let mut finished = run(
            &steps,
            view,
            protocol(first),
            Some((self, &mut *events)),
            publisher.clone(),
            ReplyRoom::of_leader(charge.as_mut()),
            thread,
        );
        match &mut finished {
            Some(Finished::Replies(_, messages)) => {
                publish::hand_over(std::mem::take(messages), publisher.as_ref(), events);
            }
            Some(Finished::Needs(_) | Finished::TooLarge(_)) | None => events.discard(),
        }
        Some(finished.map(Finished::encode))
    }
}

/// When a run has to leave its thread.
fn deadline(thread: Thread) -> Option<Instant> {
    (thread == Thread::Worker).then(|| Instant::now() + MAX_WORKER_TIME)
}

/// Runs the steps in order. Without `leader`, none may use Lua or `SCAN`. None if they take too long for the thread.
pub(super) fn run(
    steps: &[Step],
    view: &mut View,
    protocol: Protocol,
    leader: Option<(&RedisInterpreter, &mut Events)>,
    publisher: Option<Publisher>,
    room: ReplyRoom<'_>,
    thread: Thread,
) -> Option<Finished> {
    let ((leader, events), deadline) = (leader.unzip(), deadline(thread));
    let notifier = events.as_ref().and_then(|it| it.notifier);
    let mut runner = Runner {
        protocol,
        database: view.namespace(),
        scripts: leader.map(|it| &it.scripts),
        position: 0,
        deadline,
        unblocker: events.and_then(|events| Unblocker::new(events, deadline)),
    };
    let (mut store, mut replies) = (Store::of_view(view, room), Vec::new());
    store.cursors = leader.map(|it| &it.cursors);
    (store.outbox.publisher, store.outbox.notifier) = (publisher, notifier);
    store.is_on_worker = thread == Thread::Worker;
    let ran = runner.steps(steps, &mut store, &mut replies);
    let missing = store.missing();
    let finished = match ran {
        Err(Interrupted::Deadline) => None,
        _ if !missing.is_empty() => Some(Finished::Needs(missing)),
        Ok(()) => return Some(Finished::Replies(replies, store.outbox.messages)),
        Err(Interrupted::TooLarge(error) | Interrupted::Script(Stopped(error))) => {
            Some(Finished::TooLarge(error))
        }
    };
    view.discard();
    finished
}

enum Interrupted {
    Deadline,
    Script(Stopped),
    TooLarge(Error),
}

struct Runner<'a> {
    protocol: Protocol,
    database: NamespaceId,
    scripts: Option<&'a Scripts>,
    /// Counts the calls of a run.
    position: usize,
    /// When it has to leave a worker of the runtime.
    deadline: Option<Instant>,
    unblocker: Option<Unblocker<'a>>,
}

impl Runner<'_> {
    /// Serves blocked clients after each step. Gives up on a pipeline whose large reads can run apart from its writes.
    /// The client's node then splits it.
    fn steps(
        &mut self,
        steps: &[Step],
        store: &mut Store<'_>,
        to: &mut Vec<u8>,
    ) -> Result<(), Interrupted> {
        let (writing, mut reads_begin) = (writing_steps(steps), 0);
        for (at, step) in steps.iter().enumerate() {
            let mark = store.view().map_or(0, View::mark_changes);
            self.step(step, store, to)?;
            if let Some(unblocker) = &mut self.unblocker {
                let keys = written_since(store, mark);
                unblocker.serve(store, keys).ok_or(Interrupted::Deadline)?;
            }
            if writing.as_ref().is_none_or(|it| it.contains(&at)) {
                reads_begin = to.len();
            } else if to.len() - reads_begin > MAX_LOGGED_READ_BYTES {
                let words = "large reads run apart from writes";
                return Err(Interrupted::TooLarge(Error::new(words)));
            }
        }
        Ok(())
    }

    /// A script that is stopped takes its whole step with it, and no other.
    fn step(
        &mut self,
        step: &Step,
        store: &mut Store<'_>,
        to: &mut Vec<u8>,
    ) -> Result<(), Interrupted> {
        let has_script = step.calls().iter().any(|call| call.command.uses_lua());
        let savepoint = store.view().filter(|_| has_script).map(View::savepoint);
        let (replied, published) = (to.len(), store.outbox.messages.len());
        let ran = self.calls(step, store, to);
        let Err(Interrupted::Script(Stopped(error))) = ran else {
            return ran;
        };
        if let Some((view, savepoint)) = store.view().zip(savepoint) {
            view.rollback(savepoint);
        }
        store.outbox.messages.truncate(published);
        to.truncate(replied);
        Reply::Error(error).encode(self.protocol, to);
        Ok(())
    }

    fn calls(
        &mut self,
        step: &Step,
        store: &mut Store<'_>,
        to: &mut Vec<u8>,
    ) -> Result<(), Interrupted> {
        if let Step::Transaction { watched, calls } = step {
            let is_unchanged = |it: &Watched| {
                let entry = store.entry_without_value(&it.key);
                let is_unsure = |view: &mut View| view.may_hide_deletion(&entry, it.version);
                entry.is_unchanged_since(it.version, it.had_value)
                    && !store.view().is_some_and(is_unsure)
            };
            if !watched.iter().all(is_unchanged) {
                Reply::NilArray.encode(self.protocol, to);
                return Ok(());
            }
            reply::header(b'*', calls.len(), to);
        }
        for call in step.calls() {
            if self.position > 0 && self.deadline.is_some_and(|end| Instant::now() > end) {
                return Err(Interrupted::Deadline);
            }
            self.position += 1;
            let reply = self.call(call, store);
            if store.needs_thread() {
                return Err(Interrupted::Deadline);
            }
            let size = to.len() + reply.as_ref().map_or(0, Reply::size);
            store.room.encode(size).map_err(Interrupted::TooLarge)?;
            if let Some(error) = store.overflow.take() {
                return Err(Interrupted::TooLarge(error));
            }
            let reply = reply?;
            if size + store.outbox.bytes > MAX_REPLY_BYTES {
                return Err(Interrupted::TooLarge(Error::reply_too_large()));
            }
            reply.encode(self.protocol, to);
        }
        Ok(())
    }

    fn call(&mut self, call: &Call, store: &mut Store<'_>) -> Result<Reply, Interrupted> {
        let args = arguments(&call.request);
        let first = args.first().map_or(&[][..], |first| first);
        // Reading the clock is a system call, so plain commands share one.
        let is_timed =
            call.command.uses_lua() || self.position.is_multiple_of(COMMANDS_PER_TIME_CHECK);
        if is_timed {
            store.check_time().map_err(Interrupted::TooLarge)?;
        }
        let (script, may_write) = match (call.command.action, self.scripts) {
            (Action::Script, Some(scripts)) => {
                return Ok(scripts.command(self.database, args).into());
            }
            (Action::Eval { may_write }, Some(scripts)) => {
                script::check_size(first).map_err(Interrupted::TooLarge)?;
                (scripts.load(self.database, first), may_write)
            }
            (Action::EvalSha { may_write }, Some(scripts)) => {
                // The client's node sends the program again with its sources, so none of it may have run.
                let found = scripts.find(self.database, first);
                (Ok(found.map_err(Interrupted::TooLarge)?), may_write)
            }
            (Action::Session(SessionCommand::Unwatch), _) => return Ok(Reply::OK),
            (Action::Pure(_) | Action::Read(_) | Action::Write(_) | Action::Session(_), _)
            | (_, None) => {
                let function = call.command.function().ok_or(Error::NOT_IN_TRANSACTION);
                return Ok(function
                    .and_then(|(function, _)| {
                        notifications::execute(store, call.command, function, args)
                    })
                    .into());
            }
        };
        match script {
            Ok(script) => script
                .run(store, args, may_write)
                .map_err(Interrupted::Script),
            Err(error) => Ok(Reply::Error(error)),
        }
    }
}

#[cfg(test)]
mod tests {
    use lockstep_model::cache::id::CacheValue;

    use super::*;
    use crate::service::cache::program::Entry;

    /// The output of a transaction that repeats a command, and whether it has left a value.
    fn transact(command: &[&str], times: usize, thread: Thread) -> (Option<Vec<u8>>, bool) {
        let mut code = Vec::new();
        request::encode(&["hello", "2"], &mut code);
        request::encode(&["multi"], &mut code);
        (0..times).for_each(|_| request::encode(command, &mut code));
        request::encode(&["exec"], &mut code);
        let mut view = View::detached(vec![(b"k".to_vec(), Entry::default())], 0);
        let output =
            RedisInterpreter::default().run(&code, &mut view, &mut Events::default(), thread);
        (output, view.has_written())
    }

    /// How a pipeline ends in which `large` and `small` have values, and whether it has written.
    fn pipeline(commands: &[&[&str]]) -> (Finished, bool) {
        let mut code = Vec::new();
        request::encode(&["hello", "2"], &mut code);
        for command in commands {
            request::encode(command, &mut code);
        }
        let entry = |length| Entry {
            value: CacheValue::new(&vec![b'1'; length]).ok(),
            ..Entry::default()
        };
        let large = (b"large".to_vec(), entry(MAX_LOGGED_READ_BYTES));
        let mut view = View::detached(vec![large, (b"small".to_vec(), entry(1))], 0);
        let output = RedisInterpreter::default().run(
            &code,
            &mut view,
            &mut Events::default(),
            Thread::Blocking,
        );
        let finished = Finished::decode(output.unwrap()).unwrap();
        (finished, view.has_written())
    }

    #[test]
    fn large_reads_at_the_ends_of_a_pipeline_are_not_logged_with_its_writes() {
        let (large, small, write): (&[&str], &[&str], &[&str]) =
            (&["get", "large"], &["get", "small"], &["incr", "small"]);
        for commands in [[large, small, write], [write, small, large]] {
            assert!(matches!(
                pipeline(&commands),
                (Finished::TooLarge(_), false)
            ));
        }
        for commands in [[small, write, small], [write, large, write], [large; 3]] {
            assert!(matches!(pipeline(&commands).0, Finished::Replies(..)));
        }
    }

    #[test]
    fn a_program_with_a_script_that_the_leader_lacks_writes_nothing() {
        let name = "0".repeat(40);
        let ended = pipeline(&[&["incr", "small"], &["evalsha", name.as_str(), "0"]]);
        assert!(matches!(ended, (Finished::TooLarge(error), false) if error == script::NO_SCRIPT));
    }

    #[test]
    fn a_heavy_transaction_leaves_the_worker_and_a_light_one_stays() {
        let tail = "x".repeat(64);
        let heavy = ["append", "k", tail.as_str()];
        assert_eq!(transact(&heavy, 10_000, Thread::Worker), (None, false));
        assert!(transact(&heavy, 10_000, Thread::Blocking).0.is_some());
        let light = transact(&["incr", "k"], 1, Thread::Worker);
        assert_eq!(light, (Some(b"*1\r\n:1\r\n=".to_vec()), true));
    }
}
