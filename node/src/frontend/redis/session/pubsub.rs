//! A connection's subscriptions, and the messages that it sends to its client.
//!
//! Invariants: a subscription's messages come between its two confirmations. The connection ends once the user has lost a
//! right that it had when it subscribed, and no message is sent after that.

use std::{
    collections::BTreeSet,
    future::pending,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

use bytes::Bytes;
use lockstep_model::rule::What;

use super::{Session, handshake::NO_AUTH, tracking};
use crate::{
    auth::{Access, Caller, Right, Service, Urgency, Verb},
    error::fault::Fault,
    frontend::redis::batch::MAX_WAIT,
    process::memory::BuffersFull,
    service::{
        broker::{
            Broker, Closed, Databases, Kind, MAX_SUBSCRIPTION_BYTES, Mailbox, Origin, Scope, Topic,
        },
        cache::entry::{self, Caches},
        redis::{
            commands::arguments,
            program::Call,
            publish::{Publisher, check_name},
            reply::{self, Error, Protocol, Reply},
            reply_charge::UNCHARGED_BYTES,
        },
    },
};

/// The subscriptions of one connection: Celery has one for each of up to some 100,000 pending results.
const MAX_CONNECTION_BYTES: usize = MAX_SUBSCRIPTION_BYTES / 2;
/// Messages that are encoded for one write. The rest stay in the mailbox, where subscribers share them.
pub(super) const PUSH_BYTES: usize = 64 << 10;

/// They end when this is dropped.
#[derive(Default)]
pub(in crate::frontend::redis) struct Subscriptions {
    /// While there are any.
    inbox: Option<(Arc<Broker>, Arc<Mailbox>)>,
    topics: BTreeSet<Topic>,
    shard_channels: usize,
    weight: usize,
    /// That of the caller when it was last checked.
    right: Right,
    has_lapsed: bool,
}

impl Drop for Subscriptions {
    fn drop(&mut self) {
        if let Some((broker, mailbox)) = self.inbox.take() {
            broker.abandon(mailbox, std::mem::take(&mut self.topics));
        }
    }
}

impl Subscriptions {
    pub(in crate::frontend::redis) fn count(&self) -> usize {
        self.topics.len()
    }

    /// Ends them all before it returns, which dropping does not promise.
    pub(super) async fn end(&mut self) {
        if let Some((broker, mailbox)) = &self.inbox {
            let (count, topics) = (self.topics.len(), &mut self.topics);
            let end = || broker.unsubscribe(mailbox, &std::mem::take(topics));
            broker.in_turn(count, end).await;
        }
        *self = Self::default();
    }

    /// Waits until there is something for [`Session::take_pushes`]. Cancel safe.
    pub(in crate::frontend::redis) async fn ready(&mut self) {
        let Some((_, mailbox)) = &self.inbox else {
            return pending().await;
        };
        tokio::select! {
            biased;
            () = mailbox.ready() => {}
            _ = Box::pin(self.right.lapsed()) => self.has_lapsed = true,
        }
    }
}

pub(super) fn push_header(protocol: Protocol, length: usize, name: &str, to: &mut Vec<u8>) {
    reply::header(
        if protocol == Protocol::Resp3 {
            b'>'
        } else {
            b'*'
        },
        length,
        to,
    );
    reply::bulk(name.as_bytes(), to);
}

impl Session {
    /// The selected database, and those to which the caller has this right.
    pub(super) fn scope(&self, verb: Verb) -> Scope {
        let caller = self.caller().filter(|caller| caller.check_proof().is_ok());
        Scope {
            tenant: self.tenant.id,
            selected: Databases::only(self.selected.number.into()),
            allowed: caller.map_or(Databases(0), |caller| self.tenant.allowed(caller, verb)),
        }
    }

    /// The database in which the connection publishes and subscribes: the selected one. But clients such as
    /// StackExchange.Redis select none for that. So a caller without any right to database 0 gets the first that it may
    /// use, or else read, as if it had selected that one.
    fn channel_database(&self) -> u8 {
        let selected = self.selected.number;
        let is_locked_out = |caller: &&Caller| {
            let access = caller.access(Service::Cache, "subscribe");
            !access.allows(Verb::Read, &What::Name(self.selected.namespace.as_bytes()))
        };
        let Some(caller) = self
            .caller()
            .filter(|_| selected == 0)
            .filter(is_locked_out)
        else {
            return selected;
        };
        let first = |verb| self.tenant.allowed(caller, verb).first();
        first(Verb::Use)
            .or_else(|| first(Verb::Read))
            .unwrap_or(selected)
    }

    /// A command on channels, as it is authorized.
    pub(super) fn on_channels(&self, name: &'static str, writes: bool) -> entry::Command<'_> {
        let namespace = self
            .tenant
            .namespaces
            .get(usize::from(self.channel_database()));
        entry::Command {
            name,
            namespace: namespace.unwrap_or(&self.selected.namespace),
            writes,
        }
    }

    pub(super) fn may_use_channels(
        &self,
        command: &'static str,
        writes: bool,
    ) -> Result<(), Error> {
        let caller = self.caller().ok_or(NO_AUTH)?;
        Ok(Caches::authorize(
            caller,
            self.on_channels(command, writes),
        )?)
    }

    fn channel_scope(&self, verb: Verb) -> Scope {
        Scope {
            selected: Databases::only(self.channel_database().into()),
            ..self.scope(verb)
        }
    }

    /// Ends the subscriptions if the caller lacks their right, and watches that right otherwise. The caller may have logged
    /// in again since the last time, with a newer token.
    fn watch_right(&mut self) {
        let (Some((_, mailbox)), Some(caller)) = (&self.subscriptions.inbox, self.caller()) else {
            return;
        };
        let (tenant, needed) = (self.tenant.clone(), mailbox.scope.allowed);
        let check = move |access: &Access| -> Result<(), Fault> {
            access.check_proof()?;
            if tenant.allowed(access, Verb::Read).includes(needed) {
                return Ok(());
            }
            Err(Fault::permission_denied(
                "a subscription has lost its right",
            ))
        };
        let access = caller.access(Service::Cache, "subscribe");
        let right = Right::new(&access, check.clone());
        if check(&access).is_err() {
            mailbox.close(Closed::Revoked);
        }
        self.subscriptions.right = right;
    }

    /// For the connection's next batch.
    pub(super) fn publisher(&self, broker: &Arc<Broker>) -> Publisher {
        static SERIAL: AtomicU64 = AtomicU64::new(0);
        Publisher {
            broker: Arc::clone(broker),
            scope: self.channel_scope(Verb::Use),
            client: self.observer().encoded_client(),
            origin: Origin {
                client: self.client.id,
                serial: SERIAL.fetch_add(1, Relaxed),
            },
        }
    }

    /// Runs a command that subscribes or unsubscribes. Its confirmations go out once the other nodes know.
    pub(super) async fn pubsub(&mut self, call: &Call) -> Result<(), Error> {
        let (command, names) = (call.command.name, arguments(&call.request));
        let kind = match command {
            "psubscribe" | "punsubscribe" => Kind::Pattern,
            "ssubscribe" | "sunsubscribe" => Kind::ShardChannel,
            _ => Kind::Channel,
        };
        let topics: Vec<_> = names.iter().map(|name| Topic::new(kind, name)).collect();
        let context = self.services.entry.context()?;
        if command.ends_with("unsubscribe") {
            let count = match names.len() {
                0 => self.subscriptions.count(),
                named => named,
            };
            let end = || self.unsubscribe(command, kind, topics);
            context.broker.in_turn(count, end).await;
        } else {
            self.may_use_channels(command, false)?;
            names.iter().try_for_each(|name| check_name(name))?;
            if kind == Kind::Channel && names.iter().any(|name| name == tracking::CHANNEL) {
                self.accept_redirects(&context.broker)?;
            }
            let begin = || self.subscribe(&context.broker, command, topics);
            context.broker.in_turn(names.len(), begin).await?;
        }
        context.broker.sync().await;
        Ok(())
    }

    fn subscribe(
        &mut self,
        broker: &Arc<Broker>,
        command: &str,
        topics: Vec<Topic>,
    ) -> Result<(), Error> {
        let own = &self.subscriptions;
        let new: BTreeSet<Topic> = topics
            .iter()
            .filter(|it| !own.topics.contains(it))
            .cloned()
            .collect();
        let weight = own.weight + new.iter().map(Topic::weight).sum::<usize>();
        let mailbox = match &own.inbox {
            Some((_, mailbox)) => Arc::clone(mailbox),
            None => Arc::new(Mailbox::new(self.channel_scope(Verb::Read))),
        };
        if weight > MAX_CONNECTION_BYTES || !broker.subscribe(&mailbox, &new) {
            return Err(Error::new(format_args!(
                "a connection may have {MAX_CONNECTION_BYTES} bytes of subscriptions, and a node {MAX_SUBSCRIPTION_BYTES}, \
                 or less while its memory is low: unsubscribe from some"
            )));
        }
        let inbox = (Arc::clone(broker), mailbox);
        if self.subscriptions.inbox.replace(inbox).is_none() {
            self.watch_right();
            self.client.with_profile(|it| it.is_subscribed = true);
        }
        self.subscriptions.weight = weight;
        for topic in topics {
            if self.subscriptions.topics.insert(topic.clone()) && topic.kind == Kind::ShardChannel {
                self.subscriptions.shard_channels += 1;
            }
            self.confirm(command, topic.kind, Some(topic.name));
        }
        Ok(())
    }

    fn unsubscribe(&mut self, command: &str, kind: Kind, mut topics: Vec<Topic>) {
        if topics.is_empty() {
            topics.extend(
                self.subscriptions
                    .topics
                    .iter()
                    .filter(|it| it.kind == kind)
                    .cloned(),
            );
        }
        if let Some((broker, mailbox)) = &self.subscriptions.inbox {
            broker.unsubscribe(mailbox, &topics);
            // What waits is shared with other subscribers, but is copied into the replies before the confirmation.
            let waiting = mailbox.bytes();
            if waiting > UNCHARGED_BYTES {
                match self.charge.grow_now(self.charge.bytes() + waiting) {
                    Ok(()) => self.replies.reserve(waiting),
                    Err(BuffersFull) => mailbox.close(Closed::Slow),
                }
            }
        }
        self.push_messages(usize::MAX, usize::MAX);
        if topics.is_empty() {
            self.confirm(command, kind, None);
        }
        for topic in topics {
            if self.subscriptions.topics.remove(&topic) {
                self.subscriptions.weight -= topic.weight();
                self.subscriptions.shard_channels -= usize::from(kind == Kind::ShardChannel);
            }
            self.confirm(command, kind, Some(topic.name));
        }
        if self.subscriptions.topics.is_empty() {
            self.subscriptions.inbox = None;
            self.client.with_profile(|it| it.is_subscribed = false);
        }
    }

    fn confirm(&mut self, command: &str, kind: Kind, name: Option<Bytes>) {
        // It would tell the client that it has had all messages so far.
        if self.is_closing {
            return;
        }
        let own = &self.subscriptions;
        let count = match kind {
            Kind::ShardChannel => own.shard_channels,
            Kind::Channel | Kind::Pattern | Kind::Tracking => own.count() - own.shard_channels,
        };
        push_header(self.protocol, 3, command, &mut self.replies);
        name.map_or(Reply::Nil, Reply::Bulk)
            .encode(self.protocol, &mut self.replies);
        Reply::count(count).encode(self.protocol, &mut self.replies);
    }

    /// Adds waiting messages to the replies, or ends a connection that has missed one. That gets no error: clients
    /// subscribe again after a broken connection, but not after an error.
    pub(in crate::frontend::redis) async fn take_pushes(&mut self) {
        self.push_invalidations();
        if std::mem::take(&mut self.subscriptions.has_lapsed) {
            self.watch_right();
        }
        let Some((_, mailbox)) = &self.subscriptions.inbox else {
            return;
        };
        // Each subscriber gets its own copy, so they take turns with a large message.
        let next = mailbox.next_bytes();
        if mailbox.waiting() > 0 && !self.is_closing {
            self.leased(Urgency::Ordinary).await;
        }
        if next > UNCHARGED_BYTES && !self.is_closing {
            let wanted = self.charge.bytes() + next;
            if self.charge.resize(wanted, MAX_WAIT).await.is_err() {
                mailbox.close(Closed::Slow);
            }
        }
        self.push_messages(self.replies.len() + PUSH_BYTES, next.max(UNCHARGED_BYTES));
    }

    /// Closes a mailbox whose messages the caller may not see any more.
    pub(super) fn check_right(&self, mailbox: &Mailbox) {
        let has_right = || {
            let caller = self.caller();
            caller.is_none_or(|it| it.check_lease(Urgency::Ordinary).is_ok())
                && self
                    .scope(Verb::Read)
                    .allowed
                    .includes(mailbox.scope.allowed)
        };
        if mailbox.scope.tenant != self.tenant.id || (mailbox.waiting() > 0 && !has_right()) {
            mailbox.close(Closed::Revoked);
        }
    }

    /// Stops once the replies have `max_bytes`, and before a message of more than `largest` bytes.
    fn push_messages(&mut self, max_bytes: usize, largest: usize) {
        let Some((_, mailbox)) = self
            .subscriptions
            .inbox
            .as_ref()
            .filter(|_| !self.is_closing)
        else {
            return;
        };
        let waiting = mailbox.waiting();
        self.check_right(mailbox);
        let to = &mut self.replies;
        for delivery in std::iter::from_fn(|| mailbox.pop(largest)).take(waiting) {
            match delivery.topic.kind {
                Kind::Channel | Kind::Tracking => push_header(self.protocol, 3, "message", to),
                Kind::ShardChannel => push_header(self.protocol, 3, "smessage", to),
                Kind::Pattern => {
                    push_header(self.protocol, 4, "pmessage", to);
                    reply::bulk(&delivery.topic.name, to);
                }
            }
            reply::bulk(&delivery.content.channel, to);
            reply::bulk(&delivery.content.payload, to);
            if to.len() >= max_bytes {
                break;
            }
        }
        self.is_closing = mailbox.is_closed();
    }
}
