//! `backup restore` with `--queue` or `--namespace`.
//!
//! Invariant: the cluster hears nothing before the whole backup was found right, with all the names in it.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

use lockstep_client::{Client, Reason, RequestError, RestoreSelection, RestoredSelection};
use lockstep_envelope::Keyring;
use lockstep_model::{
    name::Name,
    text::{printable, several},
};
use serde_json::json;
use tokio::sync::mpsc;

use super::{check, expired, interrupted, inventory::Counts, start_reading};
use crate::{
    args::Format,
    backup_file::replay::{Content, Replay},
    exit::Failure,
    output::Output,
    row::Expired,
};

/// The new name for each name in the backup.
type Names = BTreeMap<String, String>;

/// `wanted` has the arguments for queues, and those for namespaces.
pub(super) async fn restore(
    client: &Client,
    file: &Path,
    keys: Option<&Keyring>,
    wanted: [&[String]; 2],
    output: &Output,
) -> Result<(), Failure> {
    let (opened, inventory) = check(file, keys).await?;
    let [queues, namespaces] = wanted;
    let queues = choose("queue", queues, &inventory.queues)?;
    let namespaces = choose("namespace", namespaces, &inventory.namespaces)?;
    let (mut parts, contents, reading) = start_reading(file, opened, keys)?;
    output.progress("sending the backup");
    let restored = if inventory.summary.contents.is_some() {
        let mut selection = RestoreSelection::default();
        for (name, new) in &queues {
            selection = selection.queue(name, new);
        }
        for (name, new) in &namespaces {
            selection = selection.namespace(name, new);
        }
        drop(contents);
        let restored = client.restore_selected(selection, parts).await;
        restored.map_err(interrupted)
    } else {
        // They hold only tokens.
        while parts.recv().await.is_some() {}
        replay(client, contents, &queues, &namespaces).await
    };
    // A file that is no backup is the cause of what the cluster says then.
    reading.await?;
    let (restored, saved) = (restored?, &inventory.summary);
    for (topic, queue) in &saved.subscriptions {
        if queues.get(queue) == Some(queue) && !is_subscribed(client, topic, queue).await {
            let (topic, queue) = (printable(topic), printable(queue));
            output.hint(format_args!(
                "queue {queue} was subscribed to topic {topic}, and is not now: use `lockstepctl topic subscribe`"
            ));
        }
    }
    report(&restored, &saved.cluster_id, [&queues, &namespaces], output)
}

/// False also if the topic is gone, or the caller may not see it.
async fn is_subscribed(client: &Client, topic: &str, queue: &str) -> bool {
    let found = client.topics().get(topic).await;
    found.is_ok_and(|topic| topic.subscriptions.iter().any(|it| it.queue == queue))
}

/// Reads each `NAME[=NEW]`. A name may have an `=` too, so the longest one that the backup has counts.
fn choose(kind: &str, arguments: &[String], saved: &Counts) -> Result<Names, Failure> {
    let (mut names, mut taken) = (Names::new(), BTreeSet::new());
    for argument in arguments {
        let splits = argument.rmatch_indices('=').filter_map(|(at, _)| {
            let (name, rest) = argument.split_at_checked(at)?;
            Some((name, rest.strip_prefix('=')?))
        });
        let mut readings = [(argument.as_str(), argument.as_str())]
            .into_iter()
            .chain(splits);
        let Some((name, new)) = readings.find(|(name, _)| saved.contains_key(*name)) else {
            let name = argument.split('=').next().unwrap_or_default();
            return Err(Failure::Usage(format!(
                "the backup has no {kind} {name:?}: `lockstepctl backup verify --list FILE` shows what it has"
            )));
        };
        if let Err(bad) = Name::new(new) {
            return Err(Failure::Usage(format!("--{kind} {argument:?}: {bad}")));
        }
        if names.insert(name.to_owned(), new.to_owned()).is_some() || !taken.insert(new) {
            let words = format!("--{kind} {argument:?} repeats a name: give each once");
            return Err(Failure::Usage(words));
        }
    }
    Ok(names)
}

/// Publishes and puts what is chosen of a backup of format 2. Clients see it arrive.
async fn replay(
    client: &Client,
    mut contents: mpsc::Receiver<Content>,
    queues: &Names,
    namespaces: &Names,
) -> Result<RestoredSelection, Failure> {
    check_empty(client, queues, namespaces).await?;
    let (mut replay, mut restored) = (Replay::default(), RestoredSelection::default());
    while let Some(mut content) = contents.recv().await {
        let (name, chosen) = match &mut content {
            Content::Queue(it) => (&mut it.name, queues),
            Content::Settings(it) => (&mut it.name, queues),
            Content::Messages(it) => (&mut it.queue, queues),
            Content::Namespace(it) => (&mut it.name, namespaces),
            Content::Values(it) => (&mut it.namespace, namespaces),
            Content::Accounts(_) => continue,
        };
        let Some(new) = chosen.get(name.as_str()) else {
            continue;
        };
        name.clone_from(new);
        match &mut content {
            Content::Settings(request) => {
                let target = &mut request.settings.get_or_insert_default().dead_letter_queue;
                if let Some(renamed) = queues.get(target.as_str()) {
                    target.clone_from(renamed);
                } else if !target.is_empty() && found(client.queues().get(target).await)?.is_none()
                {
                    target.clear();
                    restored.without_dead_letter_queue.push(new.clone());
                }
            }
            Content::Messages(request) => restored.messages += request.messages.len() as u64,
            Content::Values(request) => restored.keys += request.operations.len() as u64,
            Content::Queue(_) | Content::Namespace(_) | Content::Accounts(_) => {}
        }
        replay.take(client, content).await?;
    }
    Ok(restored)
}

async fn check_empty(client: &Client, queues: &Names, namespaces: &Names) -> Result<(), Failure> {
    let not_empty = |kind: &str, name: &str| Failure::Refused {
        words: format!(
            "nothing was restored, because {kind} {name} holds data: restore under another name, or stop its writers and delete it"
        ),
        reason: Reason::NotEmpty,
    };
    for name in queues.values() {
        let depth = found(client.queues().get(name).await)?.map(|it| it.depth());
        if depth.is_some_and(|it| it.ready + it.delayed + it.in_flight + it.dead + it.moving > 0) {
            return Err(not_empty("queue", name));
        }
    }
    for name in namespaces.values() {
        let present = found(client.namespaces().describe(name).await)?;
        if present.is_some_and(|it| it.info.keys > 0 || it.info.redis.is_some()) {
            return Err(not_empty("namespace", name));
        }
    }
    Ok(())
}

/// None for a queue or a namespace that does not exist.
fn found<T>(answer: Result<T, RequestError>) -> Result<Option<T>, RequestError> {
    match answer {
        Err(RequestError::Refused(error))
            if matches!(
                error.reason,
                Reason::QueueNotFound | Reason::NamespaceNotFound
            ) =>
        {
            Ok(None)
        }
        answer => answer.map(Some),
    }
}

fn report(
    restored: &RestoredSelection,
    from_cluster_id: &str,
    [queues, namespaces]: [&Names; 2],
    output: &Output,
) -> Result<(), Failure> {
    for queue in &restored.without_dead_letter_queue {
        output.hint(format_args!(
            "queue {queue} keeps its dead letters, because its dead-letter queue does not exist: give it one with \
             `lockstepctl queue update`"
        ));
    }
    let (messages, keys, expired) = (restored.messages, restored.keys, expired(restored.expired));
    if output.format() == Format::Json {
        return output.json(&json!({
            "from_cluster_id": from_cluster_id,
            "queues": queues.values().collect::<Vec<_>>(),
            "namespaces": namespaces.values().collect::<Vec<_>>(),
            "messages": messages,
            "keys": keys,
            "follow_ups_left_out": restored.follow_ups_left_out,
            "expired": expired,
            "repeated": restored.is_repeated,
        }));
    }
    let queues = queues.values().map(|name| format!("queue {name}"));
    let all = queues.chain(namespaces.values().map(|name| format!("namespace {name}")));
    let all = printable(&all.collect::<Vec<_>>().join(", "));
    if restored.is_repeated {
        return output.write(&format!(
            "nothing was changed: {all} came from this backup already. To restore one again, delete it first\n"
        ));
    }
    output.write(&format!(
        "restored {all} with {} and {}\n",
        several(messages, "message"),
        several(keys, "cached key")
    ))?;
    if restored.follow_ups_left_out > 0 {
        output.write(&format!(
            "left out {}, which the original queue may still publish: a restore under the queue's own name brings \
             follow-ups back\n",
            several(restored.follow_ups_left_out, "waiting follow-up")
        ))?;
    }
    if expired == Expired::default() {
        return Ok(());
    }
    output.write(&format!("{expired}\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_name_in_the_backup_ends_an_argument() {
        let saved = Counts::from(["a", "a=b", "c"].map(|name| (name.to_owned(), 0)));
        let chosen = |arguments: &[&str]| {
            let arguments: Vec<_> = arguments.iter().map(ToString::to_string).collect();
            let names = choose("queue", &arguments, &saved).ok()?;
            let pairs = names.iter().map(|(name, new)| format!("{name} {new}"));
            Some(pairs.collect::<Vec<_>>().join(", "))
        };
        assert_eq!(chosen(&["a", "c=d=e"]).unwrap(), "a a, c d=e");
        assert_eq!(chosen(&["a=b"]).unwrap(), "a=b a=b");
        assert_eq!(chosen(&["a=b=c", "a=x"]).unwrap(), "a x, a=b c");
        for bad in [&["x"][..], &["=a"], &["a="], &["a", "a=x"], &["a=c", "c"]] {
            assert_eq!(chosen(bad), None, "{bad:?}");
        }
    }
}
