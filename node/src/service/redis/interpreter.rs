//! Runs programs on a view of their keys.
//!
//! Invariant: a program may run several times, and only its last run counts.

mod direct;
mod slow_script;

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use lockstep_model::cache::{
    id::{CacheKey, NamespaceId},
    view::View,
};

use super::{
    commands::{Action, SessionCommand, arguments, scan::Cursors},
    notifications,
    program::{Call, Finished, Program, Step, Watched, writing_steps},
    publish::{self, Publisher},
    reply::{self, Error, MAX_REPLY_BYTES, Protocol, Reply},
    reply_charge::ReplyCharge,
    script::{self, Scripts, Stopped},
    store::Store,
    unblock::{Unblocker, written_since},
};
use crate::service::{broker::Broker, cache::coherence::events::Events, recorder::Recorder};

/// The costliest command copies 16 MiB, so these take a tenth of a program's CPU time.
const COMMANDS_PER_TIME_CHECK: usize = 32;
/// The time after which a program on a worker of the runtime starts no more commands, and runs again on another thread.
/// The longest pipeline of ordinary commands takes a tenth of that.
const MAX_WORKER_TIME: Duration = Duration::from_millis(10);
/// Most bytes of commands that a worker gets through in about that time.
pub(crate) const MAX_WORKER_BYTES: usize = 4 << 20;
/// Most bytes of replies to the reads at either end of a pipeline that writes. A program's replies are logged with its writes,
/// and beyond this a round trip of their own is cheaper.
const MAX_LOGGED_READ_BYTES: usize = 32 << 10;

/// Where a program runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Thread {
    /// A worker of the runtime. Heartbeats and leases wait for it, so the program gives up after a few milliseconds.
    Worker,
    /// A thread that may block.
    Blocking,
}

/// What a node keeps between programs.
#[derive(Default)]
pub(crate) struct Interpreter {
    scripts: Scripts,
    /// Of the databases whose home is here, because the connections of a pool reach different nodes.
    pub(crate) cursors: Cursors,
    /// Without one, nothing is charged.
    broker: Option<Arc<Broker>>,
    /// Without one, slow scripts are not logged.
    recorder: Option<Arc<Recorder>>,
}

impl Interpreter {
    /// One whose replies and scripts take their room beside this broker's messages.
    pub(crate) fn new(broker: Arc<Broker>, recorder: Arc<Recorder>) -> Self {
        Self {
            scripts: Scripts::beside(broker.buffers()),
            broker: Some(broker),
            recorder: Some(recorder),
            ..Self::default()
        }
    }

    /// Runs a program at its home. None if it takes too long for a [`Thread::Worker`].
    pub(crate) fn run(
        &self,
        program: &Program,
        view: &mut View,
        events: &mut Events,
        thread: Thread,
    ) -> Option<Finished> {
        if thread == Thread::Worker && program.bytes > MAX_WORKER_BYTES {
            return None;
        }
        let publisher = program.publisher.as_ref();
        events.client = publisher.map_or(0, |it| it.origin.client);
        events.is_flush = program.has(|command| command.name == "flushdb");
        let mut charge = self.broker.as_ref().map(|it| it.buffers().charge());
        let mut finished = run(
            &program.steps,
            view,
            program.protocol,
            Some((self, &mut *events)),
            publisher.cloned(),
            ReplyCharge::of_leader(charge.as_mut()),
            thread,
        );
        match &mut finished {
            Some(Finished::Replies(_, messages)) => {
                publish::hand_over(std::mem::take(messages), publisher, events);
            }
            Some(Finished::Needs(_) | Finished::TooLarge(_)) | None => events.discard(),
        }
        finished
    }

    /// Runs the commands of the clients that wait for these keys, as [`Self::run`] does after each of its commands. None
    /// if it takes too long.
    pub(crate) fn unblock(
        &self,
        keys: Vec<CacheKey>,
        view: &mut View,
        events: &mut Events,
        thread: Thread,
    ) -> Option<()> {
        let mut charge = self.broker.as_ref().map(|it| it.buffers().charge());
        let mut store = Store::of_view(view, ReplyCharge::of_leader(charge.as_mut()));
        store.is_on_worker = thread == Thread::Worker;
        store.outbox.notifier = events.notifier;
        if let Some(mut unblocker) = Unblocker::new(events, deadline(thread)) {
            unblocker.serve(&mut store, keys)?;
        }
        publish::hand_over(store.outbox.messages, None, events);
        Some(())
    }
}

/// When a run has to leave its thread.
fn deadline(thread: Thread) -> Option<Instant> {
    (thread == Thread::Worker).then(|| Instant::now() + MAX_WORKER_TIME)
}

/// Runs the steps in order. Without `leader`, none may use Lua or `SCAN`. None if they take too long for the thread.
pub(crate) fn run(
    steps: &[Step],
    view: &mut View,
    protocol: Protocol,
    leader: Option<(&Interpreter, &mut Events)>,
    publisher: Option<Publisher>,
    room: ReplyCharge<'_>,
    thread: Thread,
) -> Option<Finished> {
    let ((leader, events), deadline) = (leader.unzip(), deadline(thread));
    let notifier = events.as_ref().and_then(|it| it.notifier);
    let mut runner = Runner {
        protocol,
        database: view.namespace(),
        scripts: leader.map(|it| &it.scripts),
        recorder: leader.and_then(|it| it.recorder.as_deref()),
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
    recorder: Option<&'a Recorder>,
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
        let (script, began) = match script {
            Ok(script) => (script, Instant::now()),
            Err(error) => return Ok(Reply::Error(error)),
        };
        let ran = script.run(store, args, may_write);
        if let Some((recorder, publisher)) = self.recorder.zip(store.outbox.publisher.as_ref()) {
            slow_script::log_if_slow(recorder, publisher, (call, &script), began.elapsed());
        }
        ran.map_err(Interrupted::Script)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use lockstep_model::cache::{id::CacheValue, view::Entry};

    use super::*;
    use crate::service::redis::reply::Cause;

    pub(super) fn call(words: &[&str]) -> Call {
        let words = words.iter().map(|it| Bytes::copy_from_slice(it.as_bytes()));
        Call::of(words.collect()).unwrap()
    }

    fn interpret(steps: Vec<Step>, view: &mut View, thread: Thread) -> Option<Vec<u8>> {
        let program = Program::new(steps.into(), Protocol::Resp2, None);
        let finished = Interpreter::default().run(&program, view, &mut Events::default(), thread);
        finished.map(Finished::encode)
    }

    /// The output of a transaction that repeats a command, and whether it has left a value.
    fn transact(command: &[&str], times: usize, thread: Thread) -> (Option<Vec<u8>>, bool) {
        let (watched, calls) = (Vec::new(), vec![call(command); times]);
        let mut view = View::detached(vec![(b"k".to_vec(), Entry::default())], 0);
        let output = interpret(
            vec![Step::Transaction { watched, calls }],
            &mut view,
            thread,
        );
        (output, view.has_written())
    }

    /// How a pipeline ends in which `large` and `small` have values, and whether it has written.
    fn pipeline(commands: &[&[&str]]) -> (Finished, bool) {
        let steps = commands.iter().map(|it| Step::Single(call(it))).collect();
        let entry = |length| Entry {
            value: CacheValue::new(&vec![b'1'; length]).ok(),
            ..Entry::default()
        };
        let large = (b"large".to_vec(), entry(MAX_LOGGED_READ_BYTES));
        let mut view = View::detached(vec![large, (b"small".to_vec(), entry(1))], 0);
        let output = interpret(steps, &mut view, Thread::Blocking);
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
        assert!(matches!(
            ended,
            (Finished::TooLarge(Error(_, Cause::NoScript)), false)
        ));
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
