//! Runs the code of a program, in whichever language it is.
//!
//! Invariant: nothing here has an effect beside the view and its events.

use lockstep_model::{
    cache::{
        id::{CacheKey, CacheValue},
        view::{Entry, Undeclared, View},
    },
    codec::encode_versioned,
};

use crate::service::{
    cache::{
        coherence::{
            events::Events,
            programs::{Failure, Language, Outcome, Task, Thread},
        },
        elements, import, transaction,
    },
    context::NodeContext,
};

/// The code of a read that needs no values.
pub(super) const WITHOUT_VALUES: &[u8] = b"versions";

/// None if the program takes too long for the thread.
pub(super) fn interpret(
    context: &NodeContext,
    task: &Task,
    view: &mut View,
    events: &mut Events,
    thread: Thread,
) -> Option<Outcome> {
    let interpreter = context.cache.programs.interpreter();
    let outcome = match task.language {
        Language::FrontEnd | Language::FrontEndRead => {
            return match interpreter {
                Some(interpreter) => interpreter.run(&task.code, view, events, thread).map(Ok),
                // The node is starting.
                None => Some(Err(Failure::NotDone)),
            };
        }
        Language::Refresh => Ok(Vec::new()),
        Language::Transact => transaction::run(&task.namespace.record, task.code.clone(), view)
            .map_err(Failure::Refused),
        Language::Elements => elements::run(task.code.clone(), view).map_err(Failure::Refused),
        Language::Import => import::run(task.code.clone(), view).map_err(Failure::Refused),
        // It is never in a batch that runs.
        Language::Flush => Err(Failure::NotDone),
        Language::Read => {
            let read = |key: &CacheKey| match task.code == WITHOUT_VALUES {
                true => without_value(view, key.name()),
                false => view.get(key.name()),
            };
            let mut entries: Vec<Entry> = task.keys.iter().flat_map(read).collect();
            for absent in entries.iter_mut().filter(|it| it.value.is_none()) {
                absent.version = view.present_version();
            }
            Ok(encode_versioned(&entries))
        }
        Language::Delete => {
            for key in &task.keys {
                // Its keys are declared.
                let _ = view.delete(key.name());
            }
            Ok(Vec::new())
        }
    };
    if matches!(task.language, Language::Transact | Language::Import) {
        notify(task.language, view, events);
    }
    if let Some(interpreter) = interpreter.filter(|_| outcome.is_ok() && events.has_waiters()) {
        let keys = match task.language == Language::Refresh {
            true => task.keys.clone(),
            false => view.changes_since(0).into_iter().map(|it| it.key).collect(),
        };
        interpreter.unblock(keys, view, events, thread)?;
    }
    Some(outcome)
}

/// What a key holds, with an empty value of the same kind. It reads nothing from the disk.
///
/// # Errors
/// If the key is not declared.
pub fn without_value(view: &mut View, key: &[u8]) -> Result<Entry, Undeclared> {
    let kind = view.kind(key)?;
    Ok(Entry {
        value: kind.map(|kind| CacheValue::default().with_kind(kind)),
        version: view.version(key)?,
        ttl: view.ttl(key)?,
    })
}

/// Publishes the notifications of a program that has no commands of Redis.
fn notify(language: Language, view: &View, events: &mut Events) {
    for change in view.changes_since(0) {
        match (change.had_value, change.has_value) {
            (_, true) if language == Language::Import => {
                events.notify(b'g', "restore", &change.key);
            }
            (_, true) => events.notify(b'$', "set", &change.key),
            (true, false) => events.notify(b'g', "del", &change.key),
            (false, false) => {}
        }
    }
}
