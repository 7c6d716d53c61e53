//! The stream of a near cache.
//!
//! Invariant: rights and the namespace are checked after a copy or a lease is decided and before it is sent. The agent
//! hears of a deletion before its own lease is renewed, so no child's lease reaches beyond the deletion's answer.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use lockstep_model::{
    CacheRefusal,
    cache::{
        id::{BootTime, CacheKey, ChildId, LoanNumber, NamespaceId},
        lender::{MAX_KEYS_AT_ONCE, News},
    },
};
use lockstep_proto::cache::v1::{self as pb, borrow_event::Event};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tonic::{Code, Status, Streaming};

use super::{convert, definitions};
use crate::{
    auth::{Access, Verb},
    error::{fault::Fault, reason::Reason},
    service::{cache::coherence::namespaces::Namespace, context::NodeContext},
};

/// Most events in one message: with the largest values, it stays below gRPC's usual limit of 4 MiB.
const MAX_EVENTS: usize = 15;
/// Messages that wait for the connection: few, because they hold values that no capacity counts.
pub(super) const MESSAGES_AHEAD: usize = 4;
/// A stream that is not read for so long is ended. Its lease is long over.
const UNREAD: Duration = Duration::from_secs(5);

/// A near cache's stream, at this end.
pub(super) struct Borrower {
    pub(super) context: Arc<NodeContext>,
    pub(super) access: Access,
    pub(super) answers: mpsc::Sender<Result<pb::BorrowResponse, Status>>,
}

impl Borrower {
    /// Serves the stream to its end.
    pub(super) async fn serve(
        self,
        mut requests: Streaming<pb::BorrowRequest>,
        stop: CancellationToken,
    ) {
        // Only a client with the right to it takes a child's place.
        let Some(Ok(Some(first))) = stop.run_until_cancelled(requests.message()).await else {
            return;
        };
        let namespace = match self.admit(&first.namespace).await {
            Ok(namespace) => namespace.record.namespace,
            Err(fault) => return self.end(Err(fault)),
        };
        let agent = Arc::clone(&self.context.cache.agent);
        let Some((child, news)) = agent.children.adopt() else {
            let words =
                "this node serves too many near caches: read without one, or at another node";
            let fault = Fault::new(Code::ResourceExhausted, Reason::Overloaded, words);
            return self.end(Err(fault.retriable()));
        };
        let ended = tokio::select! {
            ended = self.exchange(child, namespace, first, requests, news) => ended,
            () = stop.cancelled() => Ok(()),
        };
        self.end(ended);
        agent.children.forget(child).await;
    }

    fn end(self, ended: Result<(), Fault>) {
        if let Err(fault) = ended {
            // A client that does not read hears no reason.
            let _ = self.answers.try_send(Err(fault.into()));
        }
    }

    async fn exchange(
        &self,
        child: ChildId,
        namespace: NamespaceId,
        first: pb::BorrowRequest,
        mut requests: Streaming<pb::BorrowRequest>,
        mut news: mpsc::UnboundedReceiver<News>,
    ) -> Result<(), Fault> {
        self.carry_out(child, namespace, &first)?;
        let mut batch = Vec::new();
        loop {
            tokio::select! {
                // News goes first: that bounds it.
                biased;
                1.. = news.recv_many(&mut batch, MAX_EVENTS) => {
                    let present = self.admit(&first.namespace).await?;
                    if present.record.namespace != namespace {
                        return Err(CacheRefusal::NamespaceGone { namespace }.into());
                    }
                    let events = batch.drain(..).map(event).collect();
                    let answer = pb::BorrowResponse { events, wants_reads: present.evicts() };
                    if self.answers.send_timeout(Ok(answer), UNREAD).await.is_err() {
                        return Ok(());
                    }
                }
                request = requests.message(), if news.is_empty() => match request {
                    Ok(Some(request)) => self.carry_out(child, namespace, &request)?,
                    Ok(None) | Err(_) => return Ok(()),
                },
            }
        }
    }

    /// The namespace of a name, if the client may have a near cache of it.
    async fn admit(&self, name: &str) -> Result<Arc<Namespace>, Fault> {
        self.access.may(Verb::Read, [name])?;
        let namespace = definitions::find(&self.context, name).await?;
        if !namespace.record.definition.near_cache {
            let words = "the namespace refuses near caches: read without one, or `cache ns update --near-cache true`";
            return Err(Fault::failed(Reason::NearCacheOff, words.to_owned()));
        }
        namespace.set_borrowed();
        Ok(namespace)
    }

    fn carry_out(
        &self,
        child: ChildId,
        namespace: NamespaceId,
        request: &pb::BorrowRequest,
    ) -> Result<(), Fault> {
        for (field, count) in [
            ("returned", request.returned.len()),
            ("keys", request.keys.len()),
            ("read", request.read.len()),
        ] {
            if count > MAX_KEYS_AT_ONCE {
                let words = format!("must be at most {MAX_KEYS_AT_ONCE}, not {count}");
                return Err(Fault::invalid(field, words));
            }
        }
        let key = |field: &str, name: &[u8]| {
            CacheKey::new(namespace, name).map_err(|bad| Fault::invalid(field, bad.to_string()))
        };
        let agent = &self.context.cache.agent;
        for loan in &request.returned {
            agent.take_back(child, &key("returned", &loan.key)?, LoanNumber(loan.number));
        }
        if let Some(sent) = request.renew_at_ms {
            agent.renew_child(child, BootTime(sent));
        }
        for name in &request.read {
            agent.note_use(namespace, name);
        }
        for name in &request.keys {
            agent.lend(child, &key("keys", name)?);
        }
        Ok(())
    }
}

fn event(news: News) -> pb::BorrowEvent {
    let loan = |key: CacheKey, number: LoanNumber| pb::Loan {
        key: Bytes::copy_from_slice(key.name()),
        number: number.0,
    };
    let event = match news {
        News::Lent(key, number, value, version) => Event::Lent(pb::LentCopy {
            loan: Some(loan(key, number)),
            value: value.map(convert::value),
            version: Some(convert::version(version)),
        }),
        News::Recalled(key, number) => Event::Recalled(loan(key, number)),
        News::Leased(until) => Event::LeasedUntilMs(until.0),
    };
    pb::BorrowEvent { event: Some(event) }
}
