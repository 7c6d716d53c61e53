//! Watches: a shard's changes of holders, read from a replica here or on another node.
//!
//! Every replica numbers the same changes alike, so a watch can continue at any of them.
//! Invariants: a watch reports every change after its position once and in order, or says that it
//! cannot. A slow reader costs nothing but its position, since all read from one history.
//!
//! Current holders are read some locks at a time, each part as of its own moment after the watch
//! began, and with each part the changes until then of the locks already read. So a replica is never
//! held up by a copy of all, and a watch begins however busy its locks are.

mod present;
pub mod relay;
mod revision;
pub mod target;

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use lockstep_model::{Revision, ShardId, locks::change::Change};
use lockstep_proto::raft::v2 as pb;
use rand::seq::IndexedRandom as _;
use tokio::{
    sync::mpsc,
    time::{interval, sleep, timeout},
};

use crate::{
    cluster::router::{RouteError, Router},
    net::framing,
    process::memory::{Buffers, MessageCharge, StreamAllowance},
    replica::{Replica, history::Compacted, staleness::Health},
    service::locks::changes::target::Target,
};

/// Most changes in one message.
const PAGE: usize = 500;
/// What a change takes in a message beside its name and value, about.
const CHANGE_BYTES: usize = 256;
/// What following a shard takes.
pub const FOLLOWER_BYTES: usize = StreamAllowance::OWN_BYTES + (8 << 10);
/// The method that serves a watch to another node.
const PATH: &str = "/lockstep.raft.v2.PeerService/WatchShard";
/// How far a watch that has nothing to tell gets before it says where it is.
const QUIET_STRETCH: u64 = 1_024;
/// Pause before another replica is tried.
const PAUSE: Duration = Duration::from_millis(200);
/// How long a replica may take to apply what the leader had when a watch began.
const CATCH_UP: Duration = Duration::from_secs(5);
/// How often a watch looks whether its replica is still here, and follows its leader.
const LOOK: Duration = Duration::from_secs(1);

/// News of a shard.
#[derive(Debug)]
pub struct News {
    /// All up to here has been told; none while the present holders are being told.
    pub revision: Option<Revision>,
    /// In order.
    pub changes: Vec<Change>,
    /// Their room in the node's pool, which passes to the message that is made of them.
    pub charge: MessageCharge,
}

/// Why a watch cannot go on.
#[derive(Debug, thiserror::Error)]
pub enum Broken {
    /// What came after its position is forgotten.
    #[error(transparent)]
    Compacted(#[from] Compacted),
    /// The shard does not serve, or not from here: another node may be asked.
    #[error(transparent)]
    Unserved(#[from] RouteError),
}

/// Why the telling from one replica ends.
#[derive(Debug)]
enum End {
    /// Nobody listens any more.
    Unheard,
    /// This replica does not serve any more: another may go on.
    Lost,
    /// None can go on.
    Broken(Broken),
}

impl From<Compacted> for End {
    fn from(error: Compacted) -> Self {
        Self::Broken(error.into())
    }
}

impl From<RouteError> for End {
    fn from(error: RouteError) -> Self {
        Self::Broken(error.into())
    }
}

/// The one who is told, and how far.
struct Telling {
    news: mpsc::Sender<Result<News, Broken>>,
    buffers: Buffers,
    room: StreamAllowance,
    position: Option<Revision>,
    /// Whether present holders were told, but not yet all.
    half_told: bool,
}

impl Telling {
    fn new(
        news: mpsc::Sender<Result<News, Broken>>,
        buffers: Buffers,
        position: Option<Revision>,
    ) -> Self {
        Self {
            news,
            room: buffers.stream_allowance(),
            buffers,
            position,
            half_told: false,
        }
    }

    /// Reads a page, and something about it. Without room it keeps nothing while it waits, and then reads again.
    async fn read<T: Send>(
        &self,
        read: impl Fn() -> Result<(T, Vec<Change>), End> + Send + Sync,
    ) -> Result<(T, Vec<Change>, MessageCharge), End> {
        let bytes = {
            let (about, changes) = read()?;
            let bytes = page_bytes(&changes);
            if let Ok(charge) = self.room.try_reserve(bytes) {
                return Ok((about, changes, charge));
            }
            bytes
        };
        let turn = Box::pin(self.room.reserve(bytes)).await;
        let (about, changes) = read()?;
        drop(turn);
        let charge = self.room.in_transit(page_bytes(&changes));
        Ok((about, changes, charge))
    }

    /// Returns once the next page has a place too, so that none is read for a listener that has stalled.
    async fn tell(
        &mut self,
        revision: Option<Revision>,
        changes: Vec<Change>,
        charge: MessageCharge,
    ) -> Result<(), End> {
        let told = News {
            revision,
            changes,
            charge,
        };
        self.news.send(Ok(told)).await.map_err(|_| End::Unheard)?;
        self.half_told = revision.is_none();
        self.position = revision.or(self.position);
        self.news
            .reserve()
            .await
            .map(drop)
            .map_err(|_| End::Unheard)
    }

    async fn end(self, end: End) {
        if let End::Broken(broken) = end {
            // Whoever does not listen any more need not know.
            let _ = self.news.send(Err(broken)).await;
        }
    }
}

fn page_bytes(changes: &[Change]) -> usize {
    let bytes = |it: &Change| CHANGE_BYTES + it.name.as_str().len() + it.value.as_bytes().len();
    changes.iter().map(bytes).sum()
}

/// The revision of the last of the history's next changes, if there are any, and those that are wanted.
fn next_page(
    replica: &Replica,
    after: Revision,
    is_wanted: impl Fn(&Change) -> bool,
) -> Result<(Option<Revision>, Vec<Change>), End> {
    let mut page = replica.history.after(after, PAGE)?;
    let last = page.last().map(|change| change.revision);
    page.retain(is_wanted);
    page.shrink_to_fit();
    Ok((last, page))
}

/// Tells what happens in a shard until nobody listens, wherever its replicas are. The last item is an
/// error if it cannot go on.
pub async fn follow(
    router: Arc<Router>,
    buffers: Buffers,
    shard: ShardId,
    target: Target,
    after: Option<Revision>,
    news: mpsc::Sender<Result<News, Broken>>,
) {
    let mut telling = Telling::new(news, buffers, after);
    loop {
        match once(&router, shard, &target, &mut telling).await {
            // Who was told some of the holders cannot tell those of another replica from them.
            End::Lost if telling.half_told => {
                let broken = RouteError::NoLeader { shard }.into();
                return telling.end(End::Broken(broken)).await;
            }
            End::Lost => {}
            end @ (End::Unheard | End::Broken(_)) => return telling.end(end).await,
        }
        tokio::select! {
            () = sleep(PAUSE) => {}
            () = telling.news.closed() => return,
        }
    }
}

/// Tells from one replica, which has all that the leader had when this began.
async fn once(router: &Arc<Router>, shard: ShardId, target: &Target, telling: &mut Telling) -> End {
    let floor = tokio::select! {
        floor = revision::revision(router, shard) => floor,
        () = telling.news.closed() => return End::Unheard,
    };
    let floor = match floor {
        Ok(floor) => floor,
        Err(error) => return error.into(),
    };
    if telling.position.is_some_and(|position| position > floor) {
        return Compacted.into();
    }
    match router.replica(shard).filter(|replica| replica.caught_up()) {
        Some(replica) => here(router, &replica, target, floor, telling).await,
        None => there(router, shard, target, floor, telling).await,
    }
}

/// Tells what a replica on this node applies, once it has applied the changes up to `floor`.
async fn here(
    router: &Arc<Router>,
    replica: &Arc<Replica>,
    target: &Target,
    floor: Revision,
    telling: &mut Telling,
) -> End {
    match tell(router, replica, target, floor, telling).await {
        Ok(()) => End::Lost,
        Err(end) => end,
    }
}

async fn tell(
    router: &Arc<Router>,
    replica: &Arc<Replica>,
    target: &Target,
    floor: Revision,
    telling: &mut Telling,
) -> Result<(), End> {
    let mut latest = replica.history.latest();
    let reached = latest.wait_for(|latest| *latest >= floor);
    if !matches!(timeout(CATCH_UP, reached).await, Ok(Ok(_))) {
        return Ok(());
    }
    let leader_progress = replica.leader_progress.listen(floor, |reports| {
        tokio::spawn(revision::poll(Arc::clone(router), replica.shard, reports));
    });
    let mut cursor = match telling.position {
        Some(revision) => revision,
        None => match present::tell(replica, target, telling).await? {
            Some(revision) => revision,
            None => return Ok(()),
        },
    };
    let mut told = cursor;
    let mut look = interval(LOOK);
    loop {
        latest.mark_unchanged();
        loop {
            let read = || next_page(replica, cursor, |change| target.takes(&change.name));
            let (Some(last), changes, charge) = telling.read(read).await? else {
                break;
            };
            cursor = last;
            if !changes.is_empty() || cursor.0 - told.0 >= QUIET_STRETCH {
                told = cursor;
                telling.tell(Some(cursor), changes, charge).await?;
            }
        }
        tokio::select! {
            changed = latest.changed() => if changed.is_err() { return Ok(()) },
            _ = look.tick() => {
                let present = router.replica(replica.shard);
                if !present.is_some_and(|present| Arc::ptr_eq(&present, replica)) {
                    return Ok(());
                }
                match leader_progress.health(*latest.borrow(), Instant::now()) {
                    Health::Follows => {}
                    Health::Behind => return Ok(()),
                    Health::Deaf => {
                        let shard = replica.shard;
                        return Err(RouteError::NoLeader { shard }.into());
                    }
                }
            }
            () = telling.news.closed() => return Err(End::Unheard),
        }
    }
}

/// Tells what another node's replica applies.
async fn there(
    router: &Router,
    shard: ShardId,
    target: &Target,
    floor: Revision,
    telling: &mut Telling,
) -> End {
    let directory = router.directory();
    let mut others = directory.replicas(shard);
    others.retain(|node| *node != directory.me);
    let node = others.choose(&mut rand::rng()).copied();
    let Some(node) = node.and_then(|node| directory.node(node)) else {
        return End::Lost;
    };
    let Ok(peer) = router.peers().get(node.node, &node.peer_address) else {
        return End::Lost;
    };
    let request = pb::WatchShardRequest {
        to: Some(router.peers().addressee(node.node, shard)),
        target: Some(target.to_wire()),
        after: telling.position.map(|revision| revision.0),
        at_least: floor.0,
    };
    let request = framing::request(PATH, tokio_stream::once(request));
    let opened = tokio::select! {
        opened = framing::call(peer.consumers(), request) => opened,
        () = telling.news.closed() => return End::Unheard,
    };
    let mut messages = match opened {
        Ok(body) => framing::decode_paced::<pb::WatchShardResponse>(body, telling.buffers.clone()),
        Err(status) => return lost(&status),
    };
    loop {
        let message = tokio::select! {
            message = messages.message() => message,
            () = telling.news.closed() => return End::Unheard,
        };
        let message = match message {
            Ok(Some(message)) => message,
            Ok(None) => return End::Lost,
            Err(status) => return lost(&status),
        };
        let decoded = message.changes.iter().map(|bytes| Change::decode(bytes));
        let Ok(changes) = decoded.collect::<Result<Vec<Change>, _>>() else {
            return End::Lost;
        };
        // One without changes is never about present holders: nothing has happened in the shard yet.
        let all_told = message.revision > 0 || message.changes.is_empty();
        let revision = all_told.then_some(Revision(message.revision));
        drop(message);
        let charge = telling.room.received(page_bytes(&changes)).await;
        if let Err(end) = telling.tell(revision, changes, charge).await {
            return end;
        }
    }
}

fn lost(status: &tonic::Status) -> End {
    if status.code() == tonic::Code::OutOfRange {
        Compacted.into()
    } else {
        End::Lost
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use lockstep_model::{
        FencingToken, LockName, Mode, Owner, SessionId, Timestamp, Value, locks::change::ChangeKind,
    };

    use super::*;
    use crate::process::memory::Memory;

    fn page() -> Vec<Change> {
        let change = Change {
            revision: Revision(1),
            at: Timestamp(0),
            name: LockName::new("l").unwrap(),
            kind: ChangeKind::Acquired,
            session: SessionId(1),
            owner: Owner::default(),
            mode: Mode::Exclusive,
            token: FencingToken(1),
            value: Value::new(&[7; 99]).unwrap(),
        };
        vec![change; PAGE]
    }

    #[tokio::test]
    async fn a_watch_that_waits_for_room_keeps_no_page() {
        let buffers = Memory::using(86).buffers();
        let telling = Telling::new(mpsc::channel(1).0, buffers.clone(), None);
        let (full, page_lives) = (buffers.in_transit(buffers.capacity()), Arc::new(()));
        let mut read = Box::pin(telling.read(|| Ok((Arc::clone(&page_lives), page()))));
        assert!((&mut read).now_or_never().is_none());
        assert_eq!(Arc::strong_count(&page_lives), 1);
        drop(full);
        assert_eq!(read.await.unwrap().1.len(), PAGE);
    }

    #[tokio::test]
    async fn an_unread_page_is_charged_and_holds_back_the_next() {
        let buffers = Memory::using(50).buffers();
        let (sender, mut news) = mpsc::channel(1);
        let mut telling = Telling::new(sender, buffers.clone(), None);
        let ((), changes, charge) = telling.read(|| Ok(((), page()))).await.unwrap();
        let mut told = Box::pin(telling.tell(None, changes, charge));
        assert!((&mut told).now_or_never().is_none());
        assert_eq!(buffers.used(), PAGE * (CHANGE_BYTES + 100));
        assert_eq!(news.recv().await.unwrap().unwrap().changes.len(), PAGE);
        assert!(told.await.is_ok());
        assert_eq!(buffers.used(), 0);
    }
}
