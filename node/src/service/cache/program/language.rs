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

/// The keys that one program of a flush looks at. More would take a full node past its reserve.
const FLUSH_PAGE: usize = 1_024;
/// A page also ends once its names have so many bytes: they share a log entry.
const FLUSH_PAGE_BYTES: usize = 1 << 20;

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
        Language::Unblock => Ok(Vec::new()),
        Language::Transact => transaction::run(&task.namespace.record, task.code.clone(), view)
            .map_err(Failure::Refused),
        Language::Elements => elements::run(task.code.clone(), view).map_err(Failure::Refused),
        Language::Import => import::run(task.code.clone(), view).map_err(Failure::Refused),
        Language::Flush => flush(context, &task.code, view).ok_or(Failure::NotDone),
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
    events.is_flush = task.language == Language::Flush;
    // Neither a flush nor its deletions have notifications, as in Redis.
    if matches!(task.language, Language::Transact | Language::Import) {
        notify(task.language, view, events);
    }
    if let Some(interpreter) = interpreter.filter(|_| outcome.is_ok() && events.has_waiters()) {
        let keys = match task.language == Language::Unblock {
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

/// Unlike a scan, it finds the keys that only have a load's mark: their loaders must not store what they read before.
fn flush(context: &NodeContext, after: &[u8], view: &mut View) -> Option<Vec<u8>> {
    let namespace = view.namespace();
    let shard = context.directory().shard_of_namespace(namespace);
    let after = CacheKey::long(namespace, after).ok();
    let home = context.cache.homes.get(shard)?;
    let (page, is_full) = home.memory(|memory| {
        let keys = memory.list(namespace, &[], after.as_ref());
        flush_page(keys.map(|(key, found)| (key, found.value.is_some() || found.is_loading)))
    })?;
    for (key, is_to_delete) in &page {
        if *is_to_delete {
            view.delete(key.name()).ok()?;
        }
    }
    let last = page.last().filter(|_| is_full);
    Some(last.map_or_else(Vec::new, |(key, _)| key.name().to_vec()))
}

/// The first keys, and whether others may follow.
fn flush_page<T>(keys: impl Iterator<Item = (CacheKey, T)>) -> (Vec<(CacheKey, T)>, bool) {
    let (mut page, mut bytes) = (Vec::new(), 0);
    for (key, found) in keys {
        bytes += key.name().len();
        page.push((key, found));
        if page.len() >= FLUSH_PAGE || bytes >= FLUSH_PAGE_BYTES {
            return (page, true);
        }
    }
    (page, false)
}

#[cfg(test)]
mod tests {
    use lockstep_model::cache::id::NamespaceId;

    use super::*;

    #[test]
    fn a_page_of_a_flush_is_bounded_by_its_keys_and_by_their_bytes() {
        let page = |count, length| {
            let key = CacheKey::long(NamespaceId(1), &vec![b'k'; length]).unwrap();
            let (page, is_full) = flush_page(std::iter::repeat_n((key, ()), count));
            (page.len(), is_full)
        };
        assert_eq!(page(0, 8), (0, false));
        assert_eq!(page(FLUSH_PAGE - 1, 8), (FLUSH_PAGE - 1, false));
        assert_eq!(page(FLUSH_PAGE + 1, 8), (FLUSH_PAGE, true));
        assert_eq!(page(FLUSH_PAGE, 4_096), (256, true));
    }
}
