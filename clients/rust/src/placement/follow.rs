//! Keeps a client's [`Placement`] up to date.
//!
//! Invariant: as long as one known node answers, the client follows the placement from some node.
//! It leaves a node that has fallen silent towards a session. New endpoints are asked at once, and count from
//! when a node has told the placement again.

use std::{error::Error, iter, sync::Arc, time::Duration};

use lockstep_proto::cluster::v1::{WatchPlacementRequest, WatchPlacementResponse};
use tokio::{
    sync::{mpsc, watch},
    task::{AbortHandle, JoinSet},
    time::{sleep, timeout},
};
use tonic::{Status, Streaming};

use crate::{
    address::Address,
    backoff,
    channels::Channels,
    config::{ATTEMPTS_PER_TIMEOUT, ClientConfig},
    error::{ConnectError, Disposition, Reason, ServerError},
    outage::OutageLog,
    placement::{Key, Placement, silent::Silent},
    security::SecurityError,
};

/// Reports of silent nodes that may wait. A lost one is followed by others while it matters.
const SUSPECTS_QUEUE: usize = 16;
/// How long a node is waited for before the next one is asked as well: what RFC 8305 recommends between connections.
const HEAD_START: Duration = Duration::from_millis(250);

/// What the follower has found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Contact {
    /// Not everyone was asked yet, or a node says that it is not ready yet; in its words.
    Trying(String),
    /// A node has answered.
    Made,
    /// Everyone was asked, and nobody answered; the last error.
    Failed(String),
    /// Everyone was asked, and those that are there do not agree with this client about TLS or credentials; why.
    Refused(String),
}

/// The handle of the background task; it ends with it.
#[derive(Debug)]
pub(crate) struct Follower {
    endpoints: watch::Sender<Vec<Address>>,
    placement: watch::Receiver<Arc<Placement>>,
    contact: watch::Receiver<Contact>,
    suspects: mpsc::Sender<Address>,
    /// Whom to ask last.
    pub(crate) silent: Arc<Silent>,
    task: AbortHandle,
}

impl Drop for Follower {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Follower {
    /// Starts the task. Must be called within a tokio runtime.
    pub(crate) fn start(
        endpoints: Vec<Address>,
        channels: Arc<Channels>,
        config: &ClientConfig,
    ) -> Self {
        let (placement_tx, placement) = watch::channel(Arc::new(Placement::unknown(&endpoints)));
        let (contact_tx, contact) = watch::channel(Contact::Trying("no answer".to_owned()));
        let (suspects, suspects_rx) = mpsc::channel(SUSPECTS_QUEUE);
        let endpoints = watch::Sender::new(endpoints);
        let silent = Arc::<Silent>::default();
        let task = Task {
            outage: channels.outage_log(),
            silent: Arc::clone(&silent),
            endpoints: endpoints.subscribe(),
            only_endpoints: config.only_endpoints,
            channels,
            patience: config.request_timeout / ATTEMPTS_PER_TIMEOUT,
            placement: placement_tx,
            contact: contact_tx,
            suspects: suspects_rx,
        };
        Self {
            endpoints,
            placement,
            contact,
            suspects,
            silent,
            task: tokio::spawn(task.run()).abort_handle(),
        }
    }

    /// The configured endpoints.
    pub(crate) fn endpoints(&self) -> Vec<Address> {
        self.endpoints.borrow().clone()
    }

    /// Replaces them.
    pub(crate) fn set_endpoints(&self, endpoints: Vec<Address>) {
        self.endpoints.send_replace(endpoints);
    }

    /// The present view.
    pub(crate) fn current(&self) -> Arc<Placement> {
        Arc::clone(&self.placement.borrow())
    }

    /// Tells of every newer view.
    pub(crate) fn subscribe(&self) -> watch::Receiver<Arc<Placement>> {
        self.placement.clone()
    }

    /// Waits until a node has answered; at most so long, and not if there is nobody at any
    /// endpoint.
    pub(crate) async fn first_contact(&self, limit: Duration) -> Result<(), ConnectError> {
        let mut contact = self.contact.clone();
        let decided = contact.wait_for(|contact| !matches!(contact, Contact::Trying(_)));
        let in_time = timeout(limit, decided).await.is_ok();
        let found = self.contact.borrow().clone();
        let last = match found {
            Contact::Made => return Ok(()),
            Contact::Refused(why) => return Err(SecurityError::Handshake(why).into()),
            Contact::Failed(error) => error,
            Contact::Trying(last) if in_time => last,
            Contact::Trying(last) => format!("{last}; waited for {limit:?}"),
        };
        Err(ConnectError::Unreachable { last })
    }

    /// Says that a node is silent, so that the placement is not learnt from it.
    pub(crate) fn suspect(&self, address: &Address) {
        let _full_or_over = self.suspects.try_send(address.clone());
    }
}

struct Task {
    outage: OutageLog,
    endpoints: watch::Receiver<Vec<Address>>,
    /// Whether the nodes' own addresses are left alone.
    only_endpoints: bool,
    channels: Arc<Channels>,
    /// How long an answer is awaited.
    patience: Duration,
    placement: watch::Sender<Arc<Placement>>,
    contact: watch::Sender<Contact>,
    suspects: mpsc::Receiver<Address>,
    silent: Arc<Silent>,
}

/// A node's stream of placements, and the first of them.
type Opened = (Streaming<WatchPlacementResponse>, WatchPlacementResponse);

impl Task {
    async fn run(mut self) {
        let mut failures = 0;
        let mut endpoints = self.endpoints.clone();
        loop {
            endpoints.mark_unchanged();
            let round = tokio::select! {
                round = self.round() => round,
                Ok(()) = endpoints.changed() => continue,
            };
            match &round {
                Contact::Made => failures = 0,
                // Before the first contact, `connect` reports it.
                Contact::Trying(cause) | Contact::Failed(cause) | Contact::Refused(cause) => {
                    if *self.contact.borrow() == Contact::Made {
                        self.outage.failed(cause);
                    }
                }
            }
            self.found(round);
            failures += 1;
            sleep(backoff::pause(failures)).await;
        }
    }

    /// Asks one node after another, without waiting long for any, and follows the first that answers.
    async fn round(&mut self) -> Contact {
        let known = self.placement.borrow().candidates(&Key::Any);
        let mut candidates = self.endpoints.borrow().clone();
        candidates.retain(|endpoint| !known.contains(endpoint));
        candidates.extend(known);
        let mut candidates = candidates.into_iter();
        let mut round = Contact::Failed("no endpoint is known".to_owned());
        let (mut asked, mut opening) = (Vec::new(), JoinSet::new());
        loop {
            if let Some(address) = candidates.next() {
                asked.push(address.clone());
                let (channels, patience) = (Arc::clone(&self.channels), self.patience);
                opening.spawn(async move { (open(&channels, &address, patience).await, address) });
            }
            let (opened, address) = match timeout(HEAD_START, opening.join_next()).await {
                Ok(Some(Ok(ended))) => ended,
                Ok(None) => return round,
                Ok(Some(Err(_))) | Err(_) => continue,
            };
            match (opened, &round) {
                (Ok(opened), _) => {
                    drop(opening);
                    for overtaken in asked.iter().take_while(|earlier| **earlier != address) {
                        self.silent.note(overtaken);
                    }
                    return self.follow(&address, opened).await;
                }
                (Err(Contact::Made), _) => return Contact::Made,
                (Err(Contact::Failed(_) | Contact::Refused(_)), Contact::Trying(_))
                | (Err(Contact::Failed(_)), Contact::Refused(_)) => {}
                (Err(found), _) => round = found,
            }
        }
    }

    /// Follows one node until it ends or falls silent.
    async fn follow(&mut self, address: &Address, (mut stream, first): Opened) -> Contact {
        self.outage.succeeded();
        self.learn(address, &first);
        loop {
            tokio::select! {
                news = stream.message() => match news {
                    Ok(Some(news)) => self.learn(address, &news),
                    Ok(None) | Err(_) => return Contact::Made,
                },
                Some(suspect) = self.suspects.recv() => if suspect == *address {
                    tracing::debug!(%address, "placement is followed elsewhere");
                    return Contact::Made;
                },
            }
        }
    }

    /// Remembers the first contact: once made, it is not lost any more.
    fn found(&self, found: Contact) {
        self.contact.send_if_modified(|contact| {
            let news = *contact != Contact::Made && *contact != found;
            if news {
                *contact = found;
            }
            news
        });
    }

    fn learn(&self, address: &Address, news: &WatchPlacementResponse) {
        self.channels.clock.hear(&news.clock);
        let endpoints = self.endpoints.borrow().clone();
        let mut next = self.placement.borrow().learnt(news, &endpoints);
        if self.only_endpoints {
            next = next.confined_to(&endpoints);
        }
        tracing::debug!(%address, shards = news.shards.len(), nodes = news.nodes.len(), "placement");
        self.channels.keep_only(&next.address_set());
        self.placement.send_if_modified(|placement| {
            let news = !next.routes_as(placement);
            if news {
                *placement = Arc::new(next);
            }
            news
        });
        self.found(Contact::Made);
    }
}

/// Asks a node for the placement.
async fn open(
    channels: &Channels,
    address: &Address,
    patience: Duration,
) -> Result<Opened, Contact> {
    let silent = |_| Contact::Failed(format!("{address}: no answer"));
    let mut client = channels.cluster(address);
    let opening = timeout(patience, client.watch_placement(WatchPlacementRequest {}));
    let response = opening.await.map_err(silent)?;
    let mut stream = match response.map_err(|status| refused(address, &status)) {
        Ok(response) => response.into_inner(),
        Err(failed @ Contact::Failed(_)) => {
            let refusal = timeout(patience, refused_certificate(channels, address)).await;
            return Err(refusal.ok().flatten().unwrap_or(failed));
        }
        Err(other) => return Err(other),
    };
    let first = timeout(patience, stream.message()).await.map_err(silent)?;
    match first {
        Err(status) => Err(refused(address, &status)),
        Ok(None) => Err(Contact::Made),
        Ok(Some(news)) => Ok((stream, news)),
    }
}

async fn refused_certificate(channels: &Channels, address: &Address) -> Option<Contact> {
    let (security, uri) = (channels.security.as_ref()?, format!("http://{address}"));
    let why = security.certificate_refusal(uri.parse().ok()?).await?;
    Some(Contact::Refused(format!("{address}: {why}")))
}

/// What a refusal says about a node. One that cannot tell the placement is still one that answers.
fn refused(address: &Address, status: &Status) -> Contact {
    let error = ServerError::from_status(status);
    if matches!(error.reason, Reason::TlsRequired | Reason::Unauthenticated) {
        return Contact::Refused(format!("{address}: {error}"));
    }
    let mut causes = iter::successors(status.source(), |cause| (*cause).source());
    if let Some(cause) = causes.find_map(|cause| cause.downcast_ref::<SecurityError>()) {
        return Contact::Refused(format!("{address}: {cause}"));
    }
    let by_service = !error.reason.as_str().is_empty();
    match error.disposition() {
        Disposition::Retry if by_service => Contact::Trying(format!("{address}: {error}")),
        Disposition::Retry => Contact::Failed(format!("{address}: {}", error.message)),
        Disposition::Final | Disposition::SessionOver => {
            tracing::debug!(%address, %status, "placement is unknown: nodes route");
            Contact::Made
        }
    }
}
