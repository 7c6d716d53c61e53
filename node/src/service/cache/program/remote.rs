//! Sends a queue's batches to the node of their home, on one lasting stream, and takes them in there.
//!
//! Invariants: a program travels one hop, and only the node of its client looks for another home. Batches are answered in
//! their order. When a stream ends, none of its batches is sent again from here.

mod wire;

use std::{collections::VecDeque, pin::pin, sync::Arc};

use futures::{
    StreamExt as _, TryStreamExt as _,
    stream::{self, BoxStream},
};
use lockstep_model::{
    NodeId, ShardId,
    codec::{decode_versioned, encode_versioned},
    meta::NamespaceRecord,
};
use lockstep_proto::raft::v2 as pb;
use prost::Message;
use tokio::{
    sync::{mpsc, oneshot},
    time::Instant,
};
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::{Response, Status, Streaming};

use super::{
    queue::Job,
    submit::{attempt, shard_of},
    task::{Failure, Outcome},
    window::{MAX_BATCHES, WindowPermit},
};
use crate::{
    error::fault::Fault,
    net::peer::PeerClient,
    process::blocking::block_in_place_if,
    process::memory::Reservation,
    service::{
        cache::{
            coherence::{
                namespaces::Namespace,
                reply_credit::{ReplyBudget, grant_to_batch},
            },
            forward,
        },
        context::NodeContext,
    },
};

/// Both ends of a stream keep a buffer for its largest message, so it ends after a batch or an answer of more bytes. Such a
/// batch is also too large to encode or decode on a worker of the runtime.
const MAX_LIGHT_BYTES: usize = 1 << 20;

/// The stream of one queue. Its window bounds what is under way.
#[derive(Default)]
pub(super) struct Forwarder(Option<OpenStream>);

struct OpenStream {
    home: NodeId,
    /// Of the namespace's record that was sent last.
    revision: Option<u64>,
    requests: mpsc::UnboundedSender<pb::RunCacheProgramsRequest>,
    unanswered: mpsc::UnboundedSender<SentBatch>,
}

struct SentBatch {
    jobs: Vec<Job>,
    bytes: usize,
    deadline: Instant,
    _turn: WindowPermit,
    _credit: Reservation,
}

impl SentBatch {
    /// A job that lacks an outcome is told of the `failure`.
    fn answer(self, outcomes: impl IntoIterator<Item = Outcome>, failure: &Failure) {
        let mut outcomes = outcomes.into_iter();
        for job in self.jobs {
            job.answer(outcomes.next().unwrap_or_else(|| Err(failure.clone())));
        }
    }
}

impl Forwarder {
    /// Sends a batch to its home, and answers its jobs later.
    pub(super) fn send(
        &mut self,
        context: &Arc<NodeContext>,
        shard: ShardId,
        batch: VecDeque<Job>,
        turn: WindowPermit,
    ) {
        let mut jobs = Vec::from(batch);
        let refuse = |job: Job| job.answer(Err(Failure::NotDone));
        let foreign = jobs.extract_if(.., |job| job.task.forwarded.is_some());
        foreign.for_each(refuse);
        let deadlines = jobs.iter().map(|job| job.task.deadline);
        let (Some(earliest), Some(latest)) = (deadlines.clone().min(), deadlines.max()) else {
            return;
        };
        let Some(stream) = self.stream(context, shard) else {
            return jobs.into_iter().for_each(refuse);
        };
        let records = jobs.iter().map(|job| &job.task.namespace.record);
        let record = records.max_by_key(|record| record.revision);
        let record = record.filter(|it| stream.revision.replace(it.revision) != Some(it.revision));
        let (bytes, now) = (
            jobs.iter().map(|job| job.task.weight()).sum(),
            Instant::now(),
        );
        let encode = || {
            jobs.iter()
                .map(|job| wire::encode(&job.task, now))
                .collect()
        };
        let credit = grant_to_batch(context.broker.buffers());
        let time_left = Some(earliest.saturating_duration_since(now));
        let request = pb::RunCacheProgramsRequest {
            to: None,
            namespace: record.map(encode_versioned).unwrap_or_default().into(),
            programs: block_in_place_if(bytes > MAX_LIGHT_BYTES, encode),
            reply_credit: credit.bytes() as u64,
            deadline: (context.router).transit_deadline(stream.home, bytes, time_left),
        };
        let sent = stream.unanswered.send(SentBatch {
            jobs,
            bytes,
            // A program that begins just in time still has to commit.
            deadline: latest + forward::GRACE,
            _turn: turn,
            _credit: credit,
        });
        match sent {
            // If the stream has just ended, its task answers the batch.
            Ok(()) => drop(stream.requests.send(request)),
            Err(unsent) => unsent.0.answer([], &Failure::NotDone),
        }
    }

    /// The stream to the present home, which is opened if need be.
    fn stream(&mut self, context: &Arc<NodeContext>, shard: ShardId) -> Option<&mut OpenStream> {
        let home = forward::remote_home(context, shard)?;
        self.0
            .take_if(|it| it.home != home || it.unanswered.is_closed());
        if self.0.is_none() {
            let (client, to) = forward::client(context, home)?;
            let (requests, outgoing) = mpsc::unbounded_channel();
            let (unanswered, sent) = mpsc::unbounded_channel();
            let first = pb::RunCacheProgramsRequest {
                to: Some(to),
                ..pb::RunCacheProgramsRequest::default()
            };
            requests.send(first).ok()?;
            tokio::spawn(receive(
                Arc::clone(context),
                (shard, home),
                client,
                outgoing,
                sent,
            ));
            self.0 = Some(OpenStream {
                home,
                revision: None,
                requests,
                unanswered,
            });
        }
        self.0.as_mut()
    }
}

/// Opens a stream, and hands out its answers until it ends.
async fn receive(
    context: Arc<NodeContext>,
    home: (ShardId, NodeId),
    mut client: PeerClient,
    requests: mpsc::UnboundedReceiver<pb::RunCacheProgramsRequest>,
    mut unanswered: mpsc::UnboundedReceiver<SentBatch>,
) {
    // What is not sent when this ends must not follow later.
    let (_running, ended) = oneshot::channel::<()>();
    let requests = UnboundedReceiverStream::new(requests).take_until(ended);
    let opening = client.run_cache_programs(requests);
    let opened = stream::once(opening).map_ok(Response::into_inner);
    let mut responses = pin!(opened.try_flatten());
    let failure = loop {
        let batch = tokio::select! {
            biased;
            batch = unanswered.recv() => match batch {
                Some(batch) => batch,
                None => return,
            },
            end = responses.next() => break failure_of(end.and_then(Result::err)),
        };
        let response = tokio::select! {
            biased;
            response = responses.next() => response,
            () = forward::give_up(&context, home, batch.deadline) => None,
        };
        let outcomes = match response {
            Some(Ok(response)) => response.outcomes.into_iter().map(wire::decode_outcome),
            failed => {
                let failure = failure_of(failed.and_then(Result::err));
                batch.answer([], &failure);
                break failure;
            }
        };
        let (sent, mut received) = (batch.bytes, 0);
        let outcomes = outcomes.inspect(|it| received += it.as_ref().map_or(0, Vec::len));
        batch.answer(outcomes, &Failure::Unknown);
        if sent.max(received) > MAX_LIGHT_BYTES {
            unanswered.close();
        }
    };
    unanswered.close();
    while let Some(batch) = unanswered.recv().await {
        batch.answer([], &failure);
    }
}

fn failure_of(status: Option<Status>) -> Failure {
    match status {
        Some(status) if forward::never_connected(&status) => Failure::NotDone,
        Some(_) | None => Failure::Unknown,
    }
}

/// Runs the programs of another node's clients, if their home is here. The stream ends with a request that is malformed.
pub(crate) fn serve(
    context: Arc<NodeContext>,
    requests: Streaming<pb::RunCacheProgramsRequest>,
) -> BoxStream<'static, Result<pb::RunCacheProgramsResponse, Status>> {
    let mut namespace = None;
    let answers = requests.map(move |request| {
        let begun = request.and_then(|request| Ok(begin(&context, &mut namespace, request)?));
        async move { Ok(begun?.await) }
    });
    answers.buffered(MAX_BATCHES).boxed()
}

/// Queues the programs of a batch. `namespace` is that of the stream's last one.
fn begin(
    context: &Arc<NodeContext>,
    namespace: &mut Option<Arc<Namespace>>,
    request: pb::RunCacheProgramsRequest,
) -> Result<impl Future<Output = pb::RunCacheProgramsResponse> + use<>, Fault> {
    if !request.namespace.is_empty() {
        let record = decode_versioned::<NamespaceRecord>(&request.namespace);
        let record = record.map_err(|bad| Fault::invalid("namespace", bad.to_string()))?;
        *namespace = Some(Arc::new(Namespace::new(record)));
    }
    let namespace = namespace.as_ref();
    let namespace = namespace.ok_or_else(|| Fault::invalid("namespace", "is missing"))?;
    let (count, mut programs) = (request.programs.len(), request.programs);
    if context.peers().clocks.is_late(request.deadline) {
        // Their node sends them again, if their clients still wait.
        programs.clear();
    }
    let credit = wire::size(request.reply_credit);
    let budget = Arc::new(ReplyBudget::new(context.broker.buffers(), credit));
    let bytes: usize = programs.iter().map(Message::encoded_len).sum();
    let (now, broker) = (Instant::now(), &context.broker);
    let decode = |program| wire::decode(program, (namespace, &budget), broker, now);
    let decode = || programs.into_iter().map(decode).collect::<Vec<_>>();
    let tasks = block_in_place_if(bytes > MAX_LIGHT_BYTES, decode).into_iter();
    let queue = |task| attempt(context, shard_of(context, &task), Arc::new(task));
    let attempts: Vec<_> = tasks.map(|task| task.map(queue)).collect();
    Ok(async move {
        // They are queued already, and mostly answered together.
        let mut outcomes = Vec::with_capacity(count);
        for attempt in attempts {
            outcomes.push(wire::encode_outcome(match attempt {
                Ok(attempt) => attempt.await,
                Err(unreadable) => Err(Failure::Refused(unreadable)),
            }));
        }
        outcomes.resize_with(count, || wire::encode_outcome(Err(Failure::NotDone)));
        drop(budget);
        pb::RunCacheProgramsResponse { outcomes }
    })
}
