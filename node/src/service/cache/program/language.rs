//! Runs the code of a program, in whichever language it is.
//!
//! Invariant: nothing here has an effect beside the view and its events.

use lockstep_model::{
    cache::{
        id::CacheKey,
        view::{Entry, Undeclared, View},
    },
    codec::encode_versioned,
};

use super::task::{Code, Failure, Outcome, Task};
use crate::service::{
    cache::{coherence::events::Events, elements, import, transaction, writes},
    context::NodeContext,
    redis::interpreter::Thread,
};

/// None if the program takes too long for the thread.
pub(super) fn interpret(
    context: &NodeContext,
    task: &Task,
    view: &mut View,
    events: &mut Events,
    thread: Thread,
) -> Option<Outcome> {
    let (redis, record) = (&context.redis, &task.namespace.record);
    let outcome = match &task.code {
        Code::Redis(program) => {
            return Some(Ok(redis.run(program, view, events, thread)?.encode()));
        }
        Code::FindCursor(cursor) => {
            let after = redis.cursors.find(record.namespace, *cursor);
            Ok(after.as_deref().unwrap_or_default().to_vec())
        }
        Code::SaveCursor(after) => {
            redis.cursors.save(record.namespace, after);
            Ok(Vec::new())
        }
        Code::Refresh => Ok(Vec::new()),
        Code::Transact(request) => {
            transaction::run(task, request.clone(), view).map_err(Failure::Refused)
        }
        Code::Writes(request, sent) => writes::run(task, (request.clone(), *sent), view, events),
        Code::Elements(request) => elements::run(request.clone(), view).map_err(Failure::Refused),
        Code::Import(request) => import::run(request.clone(), view).map_err(Failure::Refused),
        // It is never in a batch that runs.
        Code::Flush => Err(Failure::NotDone),
        Code::Read => Ok(read(&task.keys, view, View::get)),
        Code::Watch => Ok(read(&task.keys, view, View::get_without_value)),
        Code::Delete => {
            for key in &task.keys {
                // Its keys are declared.
                let _ = view.delete(key.name());
            }
            Ok(Vec::new())
        }
    };
    if matches!(task.code, Code::Transact(_) | Code::Import(_)) {
        notify(&task.code, view, events);
    }
    if outcome.is_ok() && events.has_waiters() {
        let keys = match matches!(task.code, Code::Refresh) {
            true => task.keys.clone(),
            false => view.changes_since(0).into_iter().map(|it| it.key).collect(),
        };
        redis.unblock(keys, view, events, thread)?;
    }
    Some(outcome)
}

fn read(
    keys: &[CacheKey],
    view: &mut View,
    get: fn(&mut View, &[u8]) -> Result<Entry, Undeclared>,
) -> Vec<u8> {
    let mut entries: Vec<Entry> = keys.iter().flat_map(|key| get(view, key.name())).collect();
    for absent in entries.iter_mut().filter(|it| it.value.is_none()) {
        absent.version = view.present_version();
    }
    encode_versioned(&entries)
}

/// Publishes the notifications of a program that has no commands of Redis.
fn notify(code: &Code, view: &View, events: &mut Events) {
    for change in view.changes_since(0) {
        match (change.had_value, change.has_value) {
            (_, true) if matches!(code, Code::Import(_)) => {
                events.notify(b'g', "restore", &change.key);
            }
            (_, true) => events.notify(b'$', "set", &change.key),
            (true, false) => events.notify(b'g', "del", &change.key),
            (false, false) => {}
        }
    }
}
