//! `CLIENT TRACKING`: a client caches what it reads, and is told when that changes.
//!
//! Invariants: a key is tracked before it is read, and its invalidation is sent after that read's reply. A connection that
//! may have missed an invalidation is told to drop all keys, or is closed.

mod options;

use std::{collections::BTreeSet, future::pending, sync::Arc};

use bytes::Bytes;

use self::options::{Mode, Options};
use super::{
    Session,
    pubsub::{PUSH_BYTES, push_header},
};
use crate::{
    auth::Verb,
    service::{
        broker::{
            Broker, Closed, DatabaseId, Databases, Invalidation, MAX_PREFIXES, Mailbox, Topic,
        },
        redis::{
            commands::{Action, arguments, word},
            program::Step,
            reply::{self, Error, Outcome, Protocol, Reply},
        },
    },
};

/// The channel on which a connection in RESP2 gets the invalidations that are redirected to it.
pub(super) const CHANNEL: &[u8] = b"__redis__:invalidate";

const NO_ROOM: Error =
    Error::fixed("ERR this node has no room for more subscriptions, which tracking needs too");

/// Where a connection's invalidations arrive, until this is dropped.
struct Inbox {
    broker: Arc<Broker>,
    mailbox: Arc<Mailbox>,
    client: u64,
    /// The databases that it tracks, and its subscription to each.
    followed: (Databases, Vec<Topic>),
    /// Others may redirect to it.
    is_target: bool,
}

impl Inbox {
    fn stop_tracking(&mut self) {
        self.broker.stop_tracking(self.client);
        let (_, topics) = std::mem::take(&mut self.followed);
        self.broker.unsubscribe(&self.mailbox, &topics);
    }
}

impl Drop for Inbox {
    fn drop(&mut self) {
        self.stop_tracking();
        self.broker
            .unsubscribe(&self.mailbox, [&Topic::of_client(self.client)]);
    }
}

/// Of one connection. Boxed, because most have none.
#[derive(Default)]
pub(in crate::frontend::redis) struct Tracking {
    /// None while it is off.
    options: Option<Box<Options>>,
    inbox: Option<Box<Inbox>>,
    /// `CLIENT CACHING` was given for the next command.
    is_next_marked: bool,
    /// It was given for the first step that runs next.
    pub(super) is_marked: bool,
}

impl Tracking {
    pub(super) const fn is_on(&self) -> bool {
        self.options.is_some()
    }

    /// True if the leader has to know whose its writes are.
    pub(super) fn skips_own(&self) -> bool {
        self.options.as_ref().is_some_and(|it| it.tracker.skips_own)
    }

    /// A command or a transaction begins, and no batch waits before it.
    pub(super) const fn begin_step(&mut self) {
        self.is_marked = std::mem::replace(&mut self.is_next_marked, false);
    }

    /// Waits until there is something for [`Session::push_invalidations`]. Cancel safe.
    pub(in crate::frontend::redis) async fn ready(&self) {
        match &self.inbox {
            Some(inbox) => inbox.mailbox.ready().await,
            None => pending().await,
        }
    }
}

impl Session {
    pub(super) const fn database_id(&self) -> DatabaseId {
        DatabaseId {
            tenant: self.tenant.id,
            number: self.selected.number,
        }
    }

    fn open_inbox(&mut self, broker: &Arc<Broker>) -> Result<&mut Inbox, Error> {
        if self.tracking.inbox.is_none() {
            let (mailbox, client) = (
                Arc::new(Mailbox::new(self.scope(Verb::Read))),
                self.client.id,
            );
            if !broker.subscribe(&mailbox, &BTreeSet::from([Topic::of_client(client)])) {
                return Err(NO_ROOM);
            }
            self.tracking.inbox = Some(Box::new(Inbox {
                broker: Arc::clone(broker),
                mailbox,
                client,
                followed: Default::default(),
                is_target: false,
            }));
        }
        self.tracking.inbox.as_deref_mut().ok_or(NO_ROOM)
    }

    /// The connection subscribes to [`CHANNEL`]. From now on, others may redirect to it.
    pub(super) fn accept_redirects(&mut self, broker: &Arc<Broker>) -> Result<(), Error> {
        self.open_inbox(broker)?.is_target = true;
        Ok(())
    }

    /// `CLIENT TRACKING`, `CACHING`, `GETREDIR` and `TRACKINGINFO`.
    pub(super) async fn tracking_command(&mut self, name: &str, args: &[Bytes]) -> Outcome {
        match (name, args) {
            ("tracking", [switch, options @ ..]) => {
                let options = Options::parse(self.tenant.id, options)?;
                match word(switch).as_str() {
                    "on" => self.start_tracking(options).await?,
                    "off" => self.stop_tracking(),
                    _ => return Err(Error::SYNTAX),
                }
                Ok(Reply::OK)
            }
            ("caching", [answer]) => {
                options::check_caching(self.tracking.options.as_deref(), &word(answer))?;
                self.tracking.is_next_marked = true;
                Ok(Reply::OK)
            }
            ("getredir", []) => Ok(options::redirect(self.tracking.options.as_deref())),
            ("trackinginfo", []) => {
                let own = &self.tracking;
                let inbox = own.inbox.as_ref();
                let is_broken = inbox.is_some_and(|it| it.broker.is_redirect_broken(it.client));
                Ok(options::describe(
                    own.options.as_deref(),
                    own.is_next_marked,
                    is_broken,
                ))
            }
            _ => Err(Error::SYNTAX),
        }
    }

    async fn start_tracking(&mut self, options: Options) -> Result<(), Error> {
        let options = options.after(self.tracking.options.as_deref())?;
        let broker = Arc::clone(&self.services.entry.context()?.broker);
        let client = self.open_inbox(&broker)?.client;
        if !broker.start_tracking(client, options.tracker.clone()) {
            return Err(Error::new(format_args!(
                "the clients of a node may track {MAX_PREFIXES} prefixes: track fewer"
            )));
        }
        self.tracking.options = Some(Box::new(options));
        self.follow_selected().await;
        Ok(())
    }

    fn stop_tracking(&mut self) {
        let mut inbox = std::mem::take(&mut self.tracking)
            .inbox
            .filter(|it| it.is_target);
        if let Some(inbox) = &mut inbox {
            inbox.stop_tracking();
        }
        self.tracking.inbox = inbox;
    }

    /// If it tracks keys, makes the selected database's leader send invalidations. Closes the connection if that fails.
    pub(super) async fn follow_selected(&mut self) {
        let database = self.database_id();
        let is_new = |inbox: &Inbox| !inbox.followed.0.overlaps(database.only());
        let is_due = self.tracking.is_on()
            && self.tracking.inbox.as_deref().is_some_and(is_new)
            && self.scope(Verb::Read).allowed.overlaps(database.only());
        let Some(inbox) = self.tracking.inbox.as_deref_mut().filter(|_| is_due) else {
            return;
        };
        // It keeps the rights that it began with.
        let scope = inbox.mailbox.scope;
        if scope.tenant != database.tenant || !scope.allowed.overlaps(database.only()) {
            return inbox.mailbox.close(Closed::Revoked);
        }
        let Some(topic) = inbox.broker.follow(inbox.client, &inbox.mailbox, database) else {
            return inbox.mailbox.close(Closed::Missed);
        };
        inbox.followed.0.0 |= database.only().0;
        inbox.followed.1.push(topic);
        inbox.broker.sync_tracking().await;
    }

    /// Tracks the keys that the steps are about to read. A script may read all that it declares.
    pub(super) async fn track(&mut self, steps: &[Step]) {
        self.follow_selected().await;
        let (Some(options), Some(inbox)) = (&self.tracking.options, &self.tracking.inbox) else {
            return;
        };
        let is_tracked = |at: usize| match options.mode {
            Mode::Reads => true,
            Mode::OptIn => at == 0 && self.tracking.is_marked,
            Mode::OptOut => at > 0 || !self.tracking.is_marked,
            Mode::Broadcast => false,
        };
        let steps = steps.iter().enumerate().filter(|(at, _)| is_tracked(*at));
        let calls = steps.flat_map(|(_, step)| step.calls());
        let reads = calls
            .filter(|it| matches!(it.command.action, Action::Read(_)) || it.command.uses_lua());
        let keys: Vec<&Bytes> = reads
            .flat_map(|it| it.command.keys_in(arguments(&it.request)))
            .collect();
        inbox.broker.track(inbox.client, self.database_id(), &keys);
    }

    /// Adds waiting invalidations to the replies, or ends a connection that has missed one.
    pub(in crate::frontend::redis) fn push_invalidations(&mut self) {
        let Some(inbox) = self.tracking.inbox.as_ref().filter(|_| !self.is_closing) else {
            return;
        };
        let mailbox = Arc::clone(&inbox.mailbox);
        let (waiting, end) = (mailbox.waiting(), self.replies.len() + PUSH_BYTES);
        self.check_right(&mailbox);
        for delivery in std::iter::from_fn(|| mailbox.pop(usize::MAX)).take(waiting) {
            self.push_invalidation(Invalidation::decode(&delivery.content.payload));
            if self.replies.len() >= end {
                break;
            }
        }
        self.is_closing = mailbox.is_closed();
    }

    fn push_invalidation(&mut self, invalidation: Invalidation<'_>) {
        let (protocol, to) = (self.protocol, &mut self.replies);
        match (&invalidation, protocol) {
            (Invalidation::RedirectBroken, Protocol::Resp3) => {
                push_header(protocol, 2, "tracking-redir-broken", to);
                return options::redirect(self.tracking.options.as_deref()).encode(protocol, to);
            }
            (Invalidation::Keys(_) | Invalidation::All, Protocol::Resp3) => {
                push_header(protocol, 2, "invalidate", to);
            }
            (Invalidation::Keys(_) | Invalidation::All, Protocol::Resp2)
                if self.subscriptions.count() > 0 =>
            {
                push_header(protocol, 3, "message", to);
                reply::bulk(CHANNEL, to);
            }
            // The client would take it for a reply.
            (_, Protocol::Resp2) => return,
        }
        let Invalidation::Keys(keys) = invalidation else {
            return Reply::Nil.encode(protocol, to);
        };
        reply::header(b'*', keys.len(), to);
        for key in keys {
            reply::bulk(key, to);
        }
    }
}
