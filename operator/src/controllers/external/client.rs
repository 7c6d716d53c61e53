//! The calls by which a kind reads, defines and deletes its resource in a cluster.
//!
//! Invariant: each may be repeated.

use tonic::{Code, Response, Status};

use super::{
    Member,
    plan::{Definition, Resource},
};

/// How a cluster is asked for the resources of a kind.
pub trait ExternalClient {
    /// What the resource is.
    type Definition: Definition + Send + Sync;

    /// Asks for the resource; `this` is how it names this object as its manager.
    fn look(
        member: &Member,
        name: &str,
        this: &str,
    ) -> impl Future<Output = Result<Option<Resource<Self::Definition>>, Status>> + Send;
    /// Creates the resource; or changes the one whose definition has this revision.
    fn define_at(
        member: &Member,
        name: &str,
        this: &str,
        definition: &Self::Definition,
        revision: Option<u64>,
    ) -> impl Future<Output = Result<(), Status>> + Send;
    /// Deletes the resource; `if_empty`: the cluster refuses if it holds anything. One that has gone already is no error.
    fn delete_at(
        member: &Member,
        name: &str,
        this: &str,
        if_empty: bool,
    ) -> impl Future<Output = Result<(), Status>> + Send;
}

/// The message of an answer; none if there is no such resource.
pub(crate) fn if_found<T>(answer: Result<Response<T>, Status>) -> Result<Option<T>, Status> {
    match answer {
        Ok(answer) => Ok(Some(answer.into_inner())),
        Err(status) if status.code() == Code::NotFound => Ok(None),
        Err(status) => Err(status),
    }
}
