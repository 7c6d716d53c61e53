//! Runs the code of a program, in whichever language it is.
//!
//! Invariant: nothing here has an effect beside the view.

use lockstep_model::{
    cache::view::{Entry, View},
    codec::encode_versioned,
};

use crate::service::{
    cache::{
        coherence::programs::{Language, Outcome, Task, Thread},
        transaction,
    },
    context::NodeContext,
};

/// None if the program takes too long for the thread.
pub(super) fn interpret(
    context: &NodeContext,
    task: &Task,
    view: &mut View,
    thread: Thread,
) -> Option<Outcome> {
    Some(match task.language {
        Language::FrontEnd => match context.cache.programs.interpreter() {
            Some(interpreter) => Outcome::Reply(interpreter.run(&task.code, view, thread)?),
            // The node is starting.
            None => Outcome::Again,
        },
        Language::Transact => transaction::run(&task.namespace.record, task.code.clone(), view)
            .map_or_else(Outcome::Failed, Outcome::Reply),
        Language::Read => {
            let keys = task.keys.iter();
            let entries: Vec<Entry> = keys.flat_map(|key| view.get(key.name())).collect();
            Outcome::Reply(encode_versioned(&entries))
        }
        Language::Delete => {
            for key in &task.keys {
                // Its keys are declared.
                let _ = view.delete(key.name());
            }
            Outcome::Reply(Vec::new())
        }
    })
}
