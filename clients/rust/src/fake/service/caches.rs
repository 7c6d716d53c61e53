//! The cache service of a fake node.
//!
//! Invariant: as in [`super`].

use std::collections::HashMap;

use lockstep_proto::cache::v1::{
    self as cache, ExecuteResponse, ExecuteStreamRequest, ExecuteStreamResponse, LineInfo,
    LineState, execute_stream_response::Outcome,
};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Status, Streaming};

use super::{Answered, Node, status};
use crate::fake::{
    Fault, STREAM_QUEUE,
    caches::{FakeNamespace, failure},
};

fn no_namespace() -> Status {
    status(
        Code::NotFound,
        "NAMESPACE_NOT_FOUND",
        "there is no such namespace",
        HashMap::new(),
    )
}

/// Refuses to change what something else manages.
fn check_manager(found: &FakeNamespace, manager: &str) -> Result<(), Status> {
    if found.manager == manager {
        return Ok(());
    }
    Err(status(
        Code::FailedPrecondition,
        "NAMESPACE_MANAGED",
        &format!("{} manages the namespace: change it there", found.manager),
        [("manager".to_owned(), found.manager.clone())].into(),
    ))
}

fn shown(name: &str, found: &FakeNamespace) -> cache::Namespace {
    cache::Namespace {
        name: name.to_owned(),
        settings: Some(found.settings.clone()),
        revision: found.revision,
        manager: found.manager.clone(),
    }
}

impl Node {
    /// Does something with a namespace.
    fn with_namespace<T>(
        &self,
        name: &str,
        work: impl FnOnce(&mut FakeNamespace) -> Result<T, Status>,
    ) -> Answered<T> {
        let mut state = self.shared.state.lock();
        let found = state.caches.by_name.get_mut(name);
        work(found.ok_or_else(no_namespace)?)
    }

    /// Answers a message of operations; an error ends its stream, and none leaves it unanswered.
    fn execute_one(&self, request: ExecuteStreamRequest) -> Result<Option<Outcome>, ()> {
        let execute = request.execute.unwrap_or_default();
        let mut state = self.shared.state.lock();
        let caches = &mut state.caches;
        caches.executes.push((self.node, execute.clone()));
        let outcome = match caches.faults.pop_front() {
            Some(Fault::Ignore) => return Ok(None),
            Some(Fault::LoseRequest) => return Err(()),
            Some(Fault::Refuse(code, reason)) => Outcome::Failure(failure(code, reason)),
            Some(Fault::LoseAnswer) => {
                let _lost = caches.execute(execute);
                return Err(());
            }
            None => match caches.execute(execute) {
                Ok(results) => Outcome::Executed(ExecuteResponse {
                    results,
                    routing: None,
                }),
                Err(failure) => Outcome::Failure(failure),
            },
        };
        Ok(Some(outcome))
    }
}

impl Node {
    pub(super) fn create_namespace(
        &self,
        request: cache::CreateNamespaceRequest,
    ) -> Answered<cache::CreateNamespaceResponse> {
        let settings = request.settings.unwrap_or_default();
        let mut state = self.shared.state.lock();
        let found = state.caches.by_name.entry(request.name.clone());
        let found = found.or_insert_with(|| FakeNamespace::new(settings.clone()));
        if found.settings != settings {
            let words = "a namespace of this name exists with other settings";
            let code = Code::AlreadyExists;
            return Err(status(code, "NAMESPACE_EXISTS", words, HashMap::new()));
        }
        Ok(cache::CreateNamespaceResponse {
            namespace: Some(shown(&request.name, found)),
        })
    }

    pub(super) fn update_namespace(
        &self,
        request: cache::UpdateNamespaceRequest,
    ) -> Answered<cache::UpdateNamespaceResponse> {
        self.with_namespace(&request.name, |found| {
            check_manager(found, &request.manager)?;
            if request.expected_revision != found.revision {
                let words = "the namespace has changed";
                let code = Code::FailedPrecondition;
                return Err(status(code, "OTHER_REVISION", words, HashMap::new()));
            }
            let mut settings = request.settings.unwrap_or_default();
            if settings.eviction() == cache::Eviction::Unspecified {
                settings.eviction = found.settings.eviction;
            }
            found.settings = settings;
            found.revision += 1;
            Ok(cache::UpdateNamespaceResponse {
                namespace: Some(shown(&request.name, found)),
            })
        })
    }

    pub(super) fn delete_namespace(
        &self,
        request: cache::DeleteNamespaceRequest,
    ) -> Answered<cache::DeleteNamespaceResponse> {
        self.with_namespace(&request.name, |found| {
            check_manager(found, &request.manager)
        })?;
        let mut state = self.shared.state.lock();
        state.caches.by_name.remove(&request.name);
        Ok(cache::DeleteNamespaceResponse {})
    }

    pub(super) fn get_namespace(
        &self,
        request: cache::GetNamespaceRequest,
    ) -> Answered<cache::GetNamespaceResponse> {
        let name = request.name;
        self.with_namespace(&name, |found| {
            let (keys, bytes) = found.size();
            Ok(cache::GetNamespaceResponse {
                namespace: Some(shown(&name, found)),
                keys,
                bytes,
                redis: None,
            })
        })
    }

    pub(super) fn list_namespaces(
        &self,
        request: cache::ListNamespacesRequest,
    ) -> Answered<cache::ListNamespacesResponse> {
        let state = self.shared.state.lock();
        let names = state.caches.by_name.iter();
        let names = names.filter(|(name, _)| **name > request.page_token);
        let mut namespaces: Vec<_> = names.map(|(name, found)| shown(name, found)).collect();
        let more = namespaces.len() > request.page_size as usize;
        namespaces.truncate(request.page_size as usize);
        let last = namespaces.last().filter(|_| more);
        Ok(cache::ListNamespacesResponse {
            next_page_token: last.map(|last| last.name.clone()).unwrap_or_default(),
            namespaces,
        })
    }

    pub(super) async fn execute_stream(
        self,
        mut inbound: Streaming<ExecuteStreamRequest>,
    ) -> Answered<ReceiverStream<Result<ExecuteStreamResponse, Status>>> {
        let (outbound, answers) = mpsc::channel(STREAM_QUEUE);
        let node = self;
        tokio::spawn(async move {
            while let Ok(Some(request)) = inbound.message().await {
                let request_id = request.request_id;
                let answered = node.check_up().map_err(drop);
                let answered = answered.and_then(|()| node.execute_one(request));
                node.shared.changed();
                let Ok(outcome) = answered else {
                    return;
                };
                if outcome.is_some() {
                    let answer = ExecuteStreamResponse {
                        request_id,
                        outcome,
                        ..ExecuteStreamResponse::default()
                    };
                    let _full_or_gone = outbound.try_send(Ok(answer));
                }
            }
        });
        Ok(ReceiverStream::new(answers))
    }

    pub(super) fn scan(&self, request: cache::ScanRequest) -> Answered<cache::ScanResponse> {
        self.with_namespace(&request.namespace, |found| {
            let after = request.page_token.as_bytes();
            let limit = request.page_size as usize;
            let (mut entries, more) = found.scan(&request.prefix, after, limit);
            let last = entries.last().filter(|_| more);
            let last = last.map(|last| String::from_utf8_lossy(&last.key).into_owned());
            if request.keys_only {
                entries.iter_mut().for_each(|entry| entry.value.clear());
            }
            Ok(cache::ScanResponse {
                next_page_token: last.unwrap_or_default(),
                entries,
            })
        })
    }

    pub(super) fn inspect(
        &self,
        request: cache::InspectRequest,
    ) -> Answered<cache::InspectResponse> {
        let node = self.node;
        self.with_namespace(&request.namespace, |found| {
            let key = found.keys.get(&request.key).cloned().unwrap_or_default();
            Ok(cache::InspectResponse {
                shard: 1,
                home: "node-1".to_owned(),
                version: key.shown(),
                has_value: key.value.is_some(),
                value_bytes: key.value.as_ref().map_or(0, |value| value.len() as u64),
                lines: vec![LineInfo {
                    node: format!("node-{node}"),
                    state: LineState::Exclusive.into(),
                    version: key.shown(),
                    directory: LineState::Exclusive.into(),
                }],
            })
        })
    }

    pub(super) fn get_activity(
        &self,
        _: cache::GetActivityRequest,
    ) -> Answered<cache::GetActivityResponse> {
        let state = self.shared.state.lock();
        let namespaces = state.caches.by_name.values();
        Ok(cache::GetActivityResponse {
            node: format!("node-{}", self.node),
            writes: namespaces.map(|found| found.writes).sum(),
            lines: vec![cache::LineCount {
                state: LineState::Exclusive.into(),
                keys: 7,
            }],
            ..cache::GetActivityResponse::default()
        })
    }
}
