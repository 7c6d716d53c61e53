//! The ways from the homes on this node to agents: one for each, shared by all shards.
//!
//! Invariant: an agent is reached over its latest connection only; it begins new leases after that was opened.

use std::{collections::HashMap, sync::Arc};

use futures::{Stream, StreamExt as _};
use lockstep_model::{
    NodeId,
    cache::{
        id::AgentId,
        message::{LineToAgent, LineToHome},
    },
};
use lockstep_proto::raft::v2 as pb;
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use super::{
    Cache,
    outbox::{Outbox, Outgoing, outbox},
};
use crate::service::cache::coherence::message::Letter;

/// Messages that wait for the connection: each has up to a value.
const MESSAGES_AHEAD: usize = 2;

/// Where answers to another node go.
pub type Answers = mpsc::Sender<Result<pb::ExchangeCacheLinesResponse, Status>>;

/// See the module.
#[derive(Default)]
pub struct Downlinks {
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    agents: HashMap<AgentId, (u64, Outbox<LineToAgent>)>,
    /// Counts connections, so that an old one does not end its successor.
    opened: u64,
}

/// An agent's connection, until it is dropped.
pub struct Downlink {
    downlinks: Arc<Downlinks>,
    agent: AgentId,
    number: u64,
}

impl Downlinks {
    /// From now on an agent is reached here.
    pub fn open(self: &Arc<Self>, agent: AgentId) -> (Downlink, Outgoing<LineToAgent>) {
        let (out, outgoing) = outbox();
        let mut state = self.state.lock();
        state.opened += 1;
        let number = state.opened;
        state.agents.insert(agent, (number, out));
        let downlink = Downlink {
            downlinks: Arc::clone(self),
            agent,
            number,
        };
        (downlink, outgoing)
    }

    /// Ends the connection with an agent, and so the leases under it.
    pub fn end(&self, agent: AgentId) {
        let ended = self.state.lock().agents.remove(&agent);
        if let Some((_, out)) = ended {
            out.give_up();
        }
    }

    /// The way to an agent; none if it is not connected.
    pub fn get(&self, agent: AgentId) -> Option<Outbox<LineToAgent>> {
        let state = self.state.lock();
        state.agents.get(&agent).map(|(_, out)| out.clone())
    }
}

impl Drop for Downlink {
    fn drop(&mut self) {
        let mut state = self.downlinks.state.lock();
        if let Some((number, _)) = state.agents.get(&self.agent)
            && *number == self.number
        {
            state.agents.remove(&self.agent);
        }
    }
}

/// An agent as it names itself.
///
/// # Errors
/// If it does not.
pub fn agent_of(wire: Option<pb::CacheAgent>) -> Result<AgentId, Status> {
    let agent = wire.ok_or_else(|| Status::invalid_argument("the message names no agent"))?;
    Ok(AgentId {
        node: NodeId(agent.node_id),
        incarnation: agent.incarnation,
    })
}

/// Hands what an agent says to the homes here, until its connection ends.
pub async fn listen(
    cache: Arc<Cache>,
    agent: AgentId,
    mut letters: impl Stream<Item = Vec<Letter<LineToHome>>> + Send + Unpin,
) {
    while let Some(letters) = letters.next().await {
        for letter in letters {
            cache.homes.receive(agent, letter);
        }
    }
}

/// Serves the agent of another node.
pub async fn serve(
    cache: Arc<Cache>,
    first: pb::ExchangeCacheLinesRequest,
    requests: tonic::Streaming<pb::ExchangeCacheLinesRequest>,
    answers: Answers,
) -> Result<(), Status> {
    let agent = agent_of(first.agent)?;
    let (_downlink, mut outgoing) = cache.downlinks.open(agent);
    let answer = |messages| Ok(pb::ExchangeCacheLinesResponse { messages });
    let hello = answers.send(answer(Vec::new()));
    if hello.await.is_err() {
        return Ok(());
    }
    // What cannot be read ends the connection, and the leases with it.
    let letters = requests.map(|request| {
        let messages = request.ok()?.messages;
        let letters = messages.iter().map(Letter::from_wire);
        letters.collect::<Result<Vec<_>, _>>().ok()
    });
    let letters = tokio_stream::StreamExt::map_while(letters, |letters| letters);
    let telling = async {
        while let Some(letters) = outgoing.next().await {
            let messages = letters.into_iter().map(Letter::into_wire).collect();
            if answers.send(answer(messages)).await.is_err() {
                return;
            }
        }
    };
    tokio::select! {
        () = listen(Arc::clone(&cache), agent, Box::pin(letters)) => {}
        () = telling => {}
    }
    Ok(())
}

/// A channel for the answers of a connection.
#[must_use]
pub fn answers() -> (
    Answers,
    ReceiverStream<Result<pb::ExchangeCacheLinesResponse, Status>>,
) {
    let (answers, outgoing) = mpsc::channel(MESSAGES_AHEAD);
    (answers, ReceiverStream::new(outgoing))
}
