//! `PUBLISH`, `SPUBLISH` and `PUBSUB`, which also work in transactions and scripts.
//!
//! Invariant: a program only collects its messages, so a run that is discarded or repeated publishes nothing. Its leader
//! sends them after the commit. Without keys, the client's node does.

use std::sync::Arc;

use bytes::Bytes;

use super::{
    commands::{split, word},
    glob::Glob,
    reply::{Cause, Error, Outcome, Reply},
    store::Store,
};
use crate::service::{
    broker::{
        Broker, Databases, Kind, MAX_WORKER_STEPS, Message, Notifier, Origin, Scope, TenantId,
        Topic,
    },
    cache::coherence::events::Events,
};

/// Longest channel or pattern. Matching may take the product of their lengths in steps.
const MAX_NAME_BYTES: usize = 4_096;
/// The messages of one program: as much as the largest command.
const MAX_OUTBOX_BYTES: usize = 17 << 20;
/// What a message costs beside its channel and content.
const FIXED_BYTES: usize = 128;

pub(crate) fn check_name(name: &[u8]) -> Result<(), Error> {
    if name.len() > MAX_NAME_BYTES {
        return Err(Error::new(format_args!(
            "a channel or pattern may have {MAX_NAME_BYTES} bytes: use a shorter one"
        )));
    }
    Ok(())
}

/// For whom a program runs, and the broker of the node that runs it.
#[derive(Clone)]
pub(crate) struct Publisher {
    pub(crate) broker: Arc<Broker>,
    pub(crate) scope: Scope,
    pub(crate) origin: Origin,
    /// What the slow log says of its client if a script is slow, as an encoded `SlowRequest`.
    pub(crate) client: Bytes,
}

impl Publisher {
    /// For the node that runs its program.
    pub(crate) fn encode(&self) -> Vec<Vec<u8>> {
        let number = |number: u64| number.to_be_bytes().to_vec();
        let Scope {
            tenant,
            selected,
            allowed,
        } = self.scope;
        vec![
            number(selected.0),
            number(allowed.0),
            tenant.encode().to_vec(),
            number(self.origin.client),
            number(self.origin.serial),
            self.client.to_vec(),
        ]
    }

    /// The reverse, with the leader's broker.
    pub(crate) fn decode(broker: &Arc<Broker>, parts: &[Bytes]) -> Option<Self> {
        let number = |at: usize| Some(u64::from_be_bytes(*parts.get(at)?.first_chunk()?));
        Some(Self {
            scope: Scope {
                tenant: TenantId::decode(parts.get(2)?),
                selected: Databases(number(0)?),
                allowed: Databases(number(1)?),
            },
            origin: Origin {
                client: number(3)?,
                serial: number(4)?,
            },
            client: parts.get(5)?.clone(),
            broker: Arc::clone(broker),
        })
    }

    /// Sends messages from this node.
    pub(crate) async fn publish(&self, messages: Vec<Message>) -> Result<(), Error> {
        let messages = messages.into_iter();
        let messages: Vec<_> = messages
            .map(|it| it.encode(self.scope, Some(self.origin)))
            .collect();
        let published = self.broker.publish(messages).await;
        published.map_err(|why| {
            Error(
                format!("ERR UNKNOWN_OUTCOME {why}").into(),
                Cause::UnknownOutcome,
            )
        })
    }
}

/// What a program has published.
pub(crate) struct Outbox {
    /// None if the program has no script, no `COPY`, and no command that uses channels.
    pub(crate) publisher: Option<Publisher>,
    /// None if the database publishes no notifications, or the program only reads on the client's node.
    pub(crate) notifier: Option<Notifier>,
    pub(crate) messages: Vec<Message>,
    /// Including those of messages that were taken back.
    pub(crate) bytes: usize,
}

impl Outbox {
    pub(crate) const EMPTY: Self = Self {
        publisher: None,
        notifier: None,
        messages: Vec::new(),
        bytes: 0,
    };
}

impl Store<'_> {
    /// Publishes a keyspace notification of the class with this letter, if the database does. Too many fail the program.
    pub(crate) fn notify(&mut self, class: u8, event: &str, key: &[u8]) {
        let notifier = self.outbox.notifier.filter(|_| self.overflow.is_none());
        for message in notifier
            .into_iter()
            .flat_map(|it| it.messages(class, event, key))
        {
            if self
                .count_message(&message.topic.name, &message.payload)
                .is_ok()
            {
                self.outbox.messages.push(message);
            }
        }
    }

    fn count_message(&mut self, channel: &[u8], payload: &[u8]) -> Result<(), Error> {
        self.outbox.bytes += channel.len() + payload.len() + FIXED_BYTES;
        if self.outbox.bytes > MAX_OUTBOX_BYTES {
            return Err(self.abort(Error::new(format_args!(
                "a command, transaction or script may publish {MAX_OUTBOX_BYTES} bytes: split it"
            ))));
        }
        Ok(())
    }
}

fn publisher(store: &mut Store<'_>) -> Result<Publisher, Error> {
    let publisher = store.outbox.publisher.clone();
    publisher.ok_or_else(|| store.abort(Error::new("this program cannot use channels")))
}

pub(crate) fn publish(store: &mut Store<'_>, args: &[Bytes]) -> Outcome {
    collect(store, args, Kind::Channel)
}

pub(crate) fn spublish(store: &mut Store<'_>, args: &[Bytes]) -> Outcome {
    collect(store, args, Kind::ShardChannel)
}

fn collect(store: &mut Store<'_>, args: &[Bytes], kind: Kind) -> Outcome {
    let ([channel, payload], _) = split(args)?;
    let Publisher { broker, scope, .. } = publisher(store)?;
    check_name(channel).map_err(|error| store.abort(error))?;
    store.count_message(channel, payload)?;
    let message = Message {
        topic: Topic::new(kind, channel),
        // Copied, or it would keep a whole read buffer while it waits for a peer.
        payload: Bytes::copy_from_slice(payload),
        is_notification: false,
    };
    let (subscribers, patterns) = broker.receivers(scope, &message.topic);
    if patterns.steps() > MAX_WORKER_STEPS {
        store.leave_worker()?;
    }
    store.visit_bytes(patterns.steps())?;
    let receivers = subscribers + patterns.matching().map(|(_, count)| count).sum::<u64>();
    store.outbox.messages.push(message);
    Ok(Reply::count(receivers))
}

pub(crate) fn pubsub(store: &mut Store<'_>, args: &[Bytes]) -> Outcome {
    let ([name], args) = split(args)?;
    let Publisher { broker, scope, .. } = publisher(store)?;
    let subcommand = word(name);
    let kind = if subcommand.starts_with("shard") {
        Kind::ShardChannel
    } else {
        Kind::Channel
    };
    match (subcommand.as_str(), args) {
        ("channels" | "shardchannels", [] | [_]) => {
            let pattern = args
                .first()
                .map_or(Ok(Glob::ALL), |pattern| Glob::new(pattern))
                .map_err(|error| store.abort(error))?;
            let mut found = Vec::new();
            for name in broker.names(scope, kind) {
                store.visit_bytes(pattern.cost(&name))?;
                found.extend(pattern.matches(&name).then_some(Reply::Bulk(name)));
            }
            Ok(Reply::Array(found))
        }
        ("numsub" | "shardnumsub", _) => {
            store.visit(args.len())?;
            let pairs = args.iter().flat_map(|name| {
                let count = broker.subscribers(scope, &Topic::new(kind, name));
                [Reply::Bulk(name.clone()), Reply::count(count)]
            });
            Ok(Reply::Array(pairs.collect()))
        }
        ("numpat", []) => {
            let count = broker.names(scope, Kind::Pattern).len();
            store.visit(count).map(|()| Reply::count(count))
        }
        ("channels" | "shardchannels", _) => Err(Error::arity(&format!("pubsub|{subcommand}"))),
        _ => Err(Error::subcommand("PUBSUB", name)),
    }
}

/// Leaves a program's messages to its leader, with the scope and the origin of their `publisher`.
pub(crate) fn hand_over(
    messages: Vec<Message>,
    publisher: Option<&Publisher>,
    events: &mut Events,
) {
    for message in messages {
        let encoded = match message.is_notification {
            true => events.notifier.map(|it| it.encode(message)),
            false => publisher.map(|it| message.encode(it.scope, Some(it.origin))),
        };
        events.messages.extend(encoded);
    }
}
