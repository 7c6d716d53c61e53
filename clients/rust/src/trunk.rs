//! The one stream that carries all sessions of a client to a node, each in a lane.
//!
//! Invariant: a lane behaves like a stream of its own: its messages keep their order, and it ends once. The trunk lives
//! for as long as it has a lane.

use std::{
    collections::HashMap,
    pin::{Pin, pin},
    sync::{Arc, Weak},
    task::{Context, Poll},
};

use futures::{
    Stream, StreamExt as _,
    stream::{self, BoxStream, SelectAll},
};
use lockstep_proto::lock::v1::{
    LaneRequest, LaneResponse, SessionRequest, SessionResponse, SessionsRequest,
    lock_service_client::LockServiceClient,
};
use parking_lot::Mutex;
use prost::Message as _;
use tokio::{
    sync::{mpsc, oneshot, watch},
    task::{AbortHandle, coop::unconstrained},
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use crate::{
    address::Address,
    channels::{AuthChannel, Channels},
    error::ServerError,
};

/// A message takes no more requests once it has so many bytes: far below what a node accepts.
const MESSAGE_BYTES: usize = 64 << 10;

/// Takes what a lane receives.
pub(crate) type Receive = Arc<dyn Fn(SessionResponse) + Send + Sync>;
type Requests = BoxStream<'static, LaneRequest>;

/// A client's trunks, by node.
#[derive(Default)]
pub(crate) struct Trunks(Mutex<HashMap<Address, Weak<Trunk>>>);

/// See the module.
pub(crate) struct Trunk {
    lanes: Arc<Mutex<Lanes>>,
    /// At most one for each lane.
    joining: mpsc::UnboundedSender<Requests>,
    state: watch::Receiver<State>,
    task: AbortHandle,
}

enum State {
    Opening,
    Open,
    Over(ServerError),
}

#[derive(Default)]
struct Lanes {
    last: u64,
    open: HashMap<u64, (Receive, oneshot::Sender<Option<ServerError>>)>,
}

impl Trunks {
    /// The trunk to a node, once it is open.
    pub(crate) async fn to(
        &self,
        address: &Address,
        channels: &Channels,
    ) -> Result<Arc<Trunk>, ServerError> {
        let trunk = {
            let mut all = self.0.lock();
            all.retain(|_, trunk| {
                trunk
                    .upgrade()
                    .is_some_and(|trunk| !trunk.task.is_finished())
            });
            all.get(address).and_then(Weak::upgrade).unwrap_or_else(|| {
                let trunk = Arc::new(Trunk::open(channels.locks(address)));
                all.insert(address.clone(), Arc::downgrade(&trunk));
                trunk
            })
        };
        match trunk.reach(|state| !matches!(state, State::Opening)).await {
            Some(error) => Err(error),
            None => Ok(trunk),
        }
    }
}

impl Trunk {
    fn open(mut client: LockServiceClient<AuthChannel>) -> Self {
        let lanes = Arc::<Mutex<Lanes>>::default();
        let (joining, joined) = mpsc::unbounded_channel();
        let (tell, state) = watch::channel(State::Opening);
        let outbound = Outbound {
            joined,
            lanes: SelectAll::new(),
            gathered: Vec::new(),
            bytes: 0,
        };
        let receivers = Arc::clone(&lanes);
        let task = tokio::spawn(async move {
            let reading = async {
                let mut inbound = client.sessions(outbound).await?.into_inner();
                tell.send_replace(State::Open);
                while let Some(message) = inbound.message().await? {
                    for response in message.responses {
                        deliver(&receivers, response);
                    }
                }
                Ok(())
            };
            let status = reading
                .await
                .err()
                .unwrap_or_else(|| Status::unavailable("the node has ended the stream"));
            tell.send_replace(State::Over(ServerError::from_status(&status)));
        });
        Self {
            lanes,
            joining,
            state,
            task: task.abort_handle(),
        }
    }

    /// Runs a lane to its end, and says by what error that came. Closing `outbound` drops the lane.
    pub(crate) async fn carry(
        &self,
        outbound: mpsc::Receiver<SessionRequest>,
        receive: Receive,
    ) -> Option<ServerError> {
        let (end, ended) = oneshot::channel();
        let lane = {
            let mut lanes = self.lanes.lock();
            let lane = lanes.last + 1;
            lanes.last = lane;
            lanes.open.insert(lane, (receive, end));
            lane
        };
        let _registered = Registered(self, lane);
        let requests = ReceiverStream::new(outbound)
            .map(Some)
            .chain(stream::iter([None]));
        self.joining
            .send(
                requests
                    .map(move |request| LaneRequest { lane, request })
                    .boxed(),
            )
            .ok()?;
        tokio::select! {
            biased;
            error = ended => error.ok().flatten(),
            error = self.reach(|state| matches!(state, State::Over(_))) => error,
        }
    }

    /// Waits for a state; with the error, if the trunk is over then.
    async fn reach(&self, wanted: fn(&State) -> bool) -> Option<ServerError> {
        match &*self.state.clone().wait_for(wanted).await.ok()? {
            State::Opening | State::Open => None,
            State::Over(error) => Some(error.clone()),
        }
    }
}

impl Drop for Trunk {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Forgets a lane when it is dropped.
struct Registered<'a>(&'a Trunk, u64);

impl Drop for Registered<'_> {
    fn drop(&mut self) {
        self.0.lanes.lock().open.remove(&self.1);
    }
}

fn deliver(
    lanes: &Mutex<Lanes>,
    LaneResponse {
        lane,
        response,
        error,
    }: LaneResponse,
) {
    if let Some(response) = response {
        let receive = lanes
            .lock()
            .open
            .get(&lane)
            .map(|(receive, _)| Arc::clone(receive));
        if let Some(receive) = receive {
            receive(response);
        }
    } else if let Some((_, end)) = lanes.lock().open.remove(&lane) {
        let _unwanted = end.send(error.map(ServerError::from_operation));
    }
}

/// What all lanes send.
struct Outbound {
    joined: mpsc::UnboundedReceiver<Requests>,
    lanes: SelectAll<Requests>,
    gathered: Vec<LaneRequest>,
    bytes: usize,
}

impl Stream for Outbound {
    type Item = SessionsRequest;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<SessionsRequest>> {
        while let Poll::Ready(joined) = self.joined.poll_recv(cx) {
            let Some(lane) = joined else {
                return Poll::Ready(None);
            };
            self.lanes.push(lane);
        }
        let has_waited = !self.gathered.is_empty();
        while self.bytes < MESSAGE_BYTES {
            // Tokio's budget would cut a message short.
            let Poll::Ready(Some(next)) = pin!(unconstrained(self.lanes.next())).poll(cx) else {
                break;
            };
            self.bytes += next.encoded_len();
            self.gathered.push(next);
        }
        if self.gathered.is_empty() {
            return Poll::Pending;
        }
        if !has_waited && self.lanes.len() > 1 {
            // The tasks that are ready run first, and may add to the message.
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        self.bytes = 0;
        Poll::Ready(Some(SessionsRequest {
            requests: std::mem::take(&mut self.gathered),
        }))
    }
}
