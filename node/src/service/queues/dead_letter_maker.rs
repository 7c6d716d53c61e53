//! Who has given a queue its dead-letter queue. Dead letters go there only while that user may use both queues;
//! meanwhile they stay in their own, as if it had none.
//!
//! Invariant: the maker stands in a label that only nodes see and write, so it changes in one step with the definition, and
//! is in every backup. A queue without that label always sends its dead letters.

use lockstep_model::{
    meta::QueueRecord,
    name::Name,
    queue::{Definition, Labels},
    topic::Maker,
};

use crate::{
    auth::{Access, Authorizer, Service, Verb},
    cluster::router::Router,
    error::fault::Fault,
    service::rights,
};

/// Holds the maker's name, groups and kind of proof, as a JSON array.
pub(super) const LABEL: &str = "lockstep.dev/dead-letter-maker";

pub(super) fn of(definition: &Definition) -> Option<Maker> {
    let (name, groups, had_token) = serde_json::from_str(definition.labels.get(LABEL)?).ok()?;
    Some(Maker {
        name,
        groups,
        had_token,
    })
}

/// Whether the dead letters of a queue must not go to the queue of this name now.
///
/// # Errors
/// If the rules have to be read, and the meta shard does not answer.
pub(super) async fn is_suspended(
    router: &Router,
    authorizer: &Authorizer,
    source: &QueueRecord,
    target: &str,
) -> Result<bool, Fault> {
    let Some(maker) = of(&source.definition) else {
        return Ok(false);
    };
    let may_use = |name| authorizer.allows_maker(&maker, Service::Queue, Verb::Use, name);
    let is_allowed = || may_use(source.name.as_str()) && may_use(target);
    rights::prepare(router, authorizer, is_allowed).await?;
    Ok(!is_allowed())
}

/// Writes the maker into a queue's next definition, whose dead-letter queue has the name `target`. It is the caller if the
/// dead-letter queue is another than before, or the caller `adopts` it. Otherwise it stays, even without a dead-letter
/// queue: messages may be on their way to the last one.
///
/// # Errors
/// If the labels have no room for it.
pub(super) fn record(
    access: &Access,
    (name, next): (&Name, &mut Definition),
    present: Option<&Definition>,
    target: Option<&Name>,
    adopts: bool,
) -> Result<(), Fault> {
    let detached = next.labels.detached_dead_letter().map(|it| it.queue);
    let is_same = present.is_some_and(|present| {
        present.dead_letter == next.dead_letter
            && present.labels.detached_dead_letter().map(|it| it.queue) == detached
    });
    let maker = match target.map(Name::as_str).or(detached) {
        Some(target) if adopts || !is_same => access.maker(
            Service::Queue,
            &[(Verb::Use, name.as_str()), (Verb::Use, target)],
        ),
        Some(_) | None => present.and_then(of),
    };
    let text = maker.map(|it| serde_json::json!([it.name, it.groups, it.had_token]).to_string());
    let others = next.labels.iter().filter(|(key, _)| *key != LABEL);
    let all = others.chain(text.as_deref().map(|text| (LABEL, text)));
    let labels = Labels::new(all.map(|(key, value)| (key.to_owned(), value.to_owned())));
    next.labels = labels.map_err(|error| {
        let words = format!("{error}, and the node needs one for the dead-letter queue");
        Fault::invalid("settings.labels", words)
    })?;
    Ok(())
}
