//! `PUBLISH`, `SPUBLISH` and `PUBSUB`, which also work in transactions and scripts.
//!
//! Invariant: a program only collects its messages, so a run that is discarded or repeated publishes nothing. Its leader
//! sends them after the commit. Without keys, or below cluster version 5, the client's node does.

use std::sync::Arc;

use bytes::Bytes;

use super::{
    commands::{split, word},
    glob::Glob,
    reply::{Error, Outcome, Reply},
    request,
    store::Store,
};
use crate::service::{
    broker::{
        Broker, Databases, Kind, MAX_WORKER_STEPS, Message, Notifier, Origin, Scope, TenantId,
        Topic,
    },
    cache::program::Events,
};

/// Longest channel or pattern. Matching may take the product of their lengths in steps.
const MAX_NAME_BYTES: usize = 4_096;
/// The messages of one program: as much as the largest command.
const MAX_OUTBOX_BYTES: usize = 17 << 20;
/// What a message costs beside its channel and content.
const FIXED_BYTES: usize = 128;

/// A node of 0.2.0 could neither run nor deliver it.
pub(super) const NEEDS_UPGRADE: Error = Error::fixed(
    "ERR CLUSTER_VERSION_TOO_LOW pub/sub needs cluster version 4: finalize the upgrade",
);

pub(super) fn check_name(name: &[u8]) -> Result<(), Error> {
    if name.len() > MAX_NAME_BYTES {
        return Err(Error::new(format_args!(
            "a channel or pattern may have {MAX_NAME_BYTES} bytes: use a shorter one"
        )));
    }
    Ok(())
}

/// For whom a program runs, and the broker of the node that runs it.
#[derive(Clone)]
pub(super) struct Publisher {
    pub(super) broker: Arc<Broker>,
    pub(super) scope: Scope,
    /// None below cluster version 5.
    pub(super) origin: Option<Origin>,
}

impl Publisher {
    /// Its arguments in a program's `HELLO`.
    pub(super) fn encode(&self) -> Vec<Vec<u8>> {
        let number = |number: u64| number.to_be_bytes().to_vec();
        let Scope {
            tenant,
            selected,
            allowed,
        } = self.scope;
        let mut parts = vec![
            number(selected.0),
            number(allowed.0),
            tenant.encode().to_vec(),
        ];
        let origin = self.origin.into_iter();
        parts.extend(origin.flat_map(|it| [number(it.client), number(it.serial)]));
        parts
    }

    /// The reverse, with the leader's broker.
    pub(super) fn decode(broker: &Arc<Broker>, parts: &[Bytes]) -> Option<Self> {
        let number = |at: usize| Some(u64::from_be_bytes(*parts.get(at)?.first_chunk()?));
        let tenant = parts.get(2).map(|id| TenantId::decode(id));
        let origin = number(3).zip(number(4));
        Some(Self {
            scope: Scope {
                tenant: tenant.unwrap_or(TenantId::SHARED),
                selected: Databases(number(0)?),
                allowed: Databases(number(1)?),
            },
            origin: origin.map(|(client, serial)| Origin { client, serial }),
            broker: Arc::clone(broker),
        })
    }

    /// Sends messages from this node.
    pub(super) async fn publish(&self, messages: Vec<Message>) -> Result<(), Error> {
        let messages = messages.into_iter();
        let messages: Vec<_> = messages
            .map(|it| it.encode(self.scope, self.origin))
            .collect();
        let published = self.broker.publish(messages).await;
        published.map_err(|why| Error::new(format_args!("UNKNOWN_OUTCOME {why}")))
    }
}

/// What a program has published.
pub(super) struct Outbox {
    /// None below cluster version 4.
    pub(super) publisher: Option<Publisher>,
    /// None if the database publishes no notifications, or the program only reads on the client's node.
    pub(super) notifier: Option<Notifier>,
    pub(super) messages: Vec<Message>,
    /// Including those of messages that were taken back.
    pub(super) bytes: usize,
}

impl Outbox {
    pub(super) const EMPTY: Self = Self {
        publisher: None,
        notifier: None,
        messages: Vec::new(),
        bytes: 0,
    };
}

impl Store<'_> {
    /// Publishes a keyspace notification of the class with this letter, if the database does. Too many fail the program.
    pub(super) fn notify(&mut self, class: u8, event: &str, key: &[u8]) {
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
    publisher.ok_or_else(|| store.abort(NEEDS_UPGRADE))
}

pub(super) fn publish(store: &mut Store<'_>, args: &[Bytes]) -> Outcome {
    collect(store, args, Kind::Channel)
}

pub(super) fn spublish(store: &mut Store<'_>, args: &[Bytes]) -> Outcome {
    collect(store, args, Kind::ShardChannel)
}

fn collect(store: &mut Store<'_>, args: &[Bytes], kind: Kind) -> Outcome {
    let ([channel, payload], _) = split(args)?;
    let Publisher { broker, scope, .. } = publisher(store)?;
    check_name(channel).map_err(|error| store.abort(error))?;
    store.count_message(channel, payload)?;
    let message = message(kind, channel, payload);
    let (subscribers, patterns) = broker.receivers(scope, &message.topic);
    if patterns.steps() > MAX_WORKER_STEPS {
        store.leave_worker()?;
    }
    let receivers = subscribers + patterns.matching().map(|(_, count)| count).sum::<u64>();
    store.outbox.messages.push(message);
    Ok(Reply::count(receivers))
}

/// Copied, or it would keep a whole read buffer while it waits for a peer.
fn message(kind: Kind, channel: &[u8], payload: &[u8]) -> Message {
    Message {
        topic: Topic::new(kind, channel),
        payload: Bytes::copy_from_slice(payload),
        is_notification: false,
    }
}

pub(super) fn pubsub(store: &mut Store<'_>, args: &[Bytes]) -> Outcome {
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
        ("numpat", []) => Ok(Reply::count(broker.names(scope, Kind::Pattern).len())),
        ("channels" | "shardchannels" | "numpat", _) => {
            Err(Error::arity(&format!("pubsub|{subcommand}")))
        }
        _ => Err(Error::subcommand("PUBSUB", name)),
    }
}

/// Leaves a program's messages to its leader, with the scope and the origin of their `publisher`.
pub(super) fn hand_over(
    messages: Vec<Message>,
    publisher: Option<&Publisher>,
    events: &mut Events,
) {
    for message in messages {
        let encoded = match message.is_notification {
            true => events.notifier.map(|it| it.encode(message)),
            false => publisher.map(|it| message.encode(it.scope, it.origin)),
        };
        events.messages.extend(encoded);
    }
}

/// Appends messages to a program's replies: as commands, and then where they begin.
pub(super) fn attach(messages: &[Message], output: &mut Vec<u8>) {
    let start = output.len() as u64;
    for Message { topic, payload, .. } in messages {
        let name = if topic.kind == Kind::ShardChannel {
            "spublish"
        } else {
            "publish"
        };
        request::encode(&[name.as_bytes(), &topic.name, payload], output);
    }
    output.extend(start.to_be_bytes());
}

/// Takes them off again.
pub(super) fn detach(output: &mut Vec<u8>) -> Option<Vec<Message>> {
    let (rest, start) = output.split_last_chunk()?;
    let start = usize::try_from(u64::from_be_bytes(*start)).ok()?;
    let commands = request::decode_all(rest.get(start..)?)?;
    output.truncate(start);
    let messages = commands.iter().map(|command| {
        let [name, channel, payload] = command.first_chunk()?;
        let kind = if name == "spublish" {
            Kind::ShardChannel
        } else {
            Kind::Channel
        };
        Some(message(kind, channel, payload))
    });
    messages.collect()
}
