//! The calls that only read.
//!
//! Invariant: an answer was true at some moment during the call.

use lockstep_model::id::{FencingToken, LockName, SessionId};
use lockstep_proto::{
    lock::v1::{
        GetLockRequest, GetSessionRequest, ListDeadlocksRequest, ListLocksRequest, ValidateRequest,
        lock_service_client::LockServiceClient,
    },
    session::v1::{ListSessionsRequest, session_service_client::SessionServiceClient},
};

use super::{Client, Effect};
use crate::{
    error::RequestError,
    locks::{
        deadlock::Deadlocks,
        view::{LockInfo, Page, SessionInfo, SessionView},
    },
    placement::Key,
    status::ClusterStatus,
};

impl Client {
    /// A page of sessions, by id: at most `page_size` (1 to 1,000) from `page_token`, which is
    /// empty for the first page.
    ///
    /// # Errors
    /// If the page token is not valid, or the cluster does not answer.
    pub async fn list_sessions(
        &self,
        page_size: u32,
        page_token: &str,
    ) -> Result<Page<SessionInfo>, RequestError> {
        let request = ListSessionsRequest {
            page_size,
            page_token: page_token.to_owned(),
        };
        let response = self
            .query(SessionServiceClient::list_sessions, request)
            .await?;
        Ok(Page {
            items: response.sessions.into_iter().map(Into::into).collect(),
            next_page_token: Some(response.next_page_token).filter(|token| !token.is_empty()),
        })
    }

    /// One session, and what it holds and waits for.
    ///
    /// # Errors
    /// If there is no such session, or the cluster does not answer.
    pub async fn get_session(&self, id: SessionId) -> Result<SessionView, RequestError> {
        let request = GetSessionRequest { session_id: id.0 };
        let key = Key::Session(id);
        let response = self
            .unary_for(
                self.request_timeout(),
                &key,
                Effect::None,
                LockServiceClient::get_session,
                request,
            )
            .await?;
        Ok(SessionView {
            info: response.session.unwrap_or_default().into(),
            locks: response.locks.into_iter().map(Into::into).collect(),
            more_locks: response.more_locks,
        })
    }

    /// A page of the locks that are held or waited for and whose names begin with `prefix`, by
    /// name; pages as in [`Self::list_sessions`].
    ///
    /// # Errors
    /// If the page token is not valid, or the cluster does not answer.
    pub async fn list_locks(
        &self,
        prefix: &str,
        page_size: u32,
        page_token: &str,
    ) -> Result<Page<LockInfo>, RequestError> {
        let request = ListLocksRequest {
            readable_only: self.readable_only,
            prefix: prefix.to_owned(),
            page_size,
            page_token: page_token.to_owned(),
        };
        let response = self.query(LockServiceClient::list_locks, request).await?;
        Ok(Page {
            items: response.locks.into_iter().map(Into::into).collect(),
            next_page_token: Some(response.next_page_token).filter(|token| !token.is_empty()),
        })
    }

    /// A lock's holders and waiters; none if it is free.
    ///
    /// # Errors
    /// If the name is not valid, or the cluster does not answer.
    pub async fn get_lock(&self, name: &str) -> Result<LockInfo, RequestError> {
        let key = Key::Lock(LockName::new(name)?);
        let request = GetLockRequest {
            name: name.to_owned(),
        };
        let response = self
            .unary_for(
                self.request_timeout(),
                &key,
                Effect::None,
                LockServiceClient::get_lock,
                request,
            )
            .await?;
        // A free lock has nothing but its name.
        let lock = response
            .lock
            .unwrap_or_else(|| lockstep_proto::lock::v1::LockInfo {
                name: name.to_owned(),
                ..Default::default()
            });
        Ok(lock.into())
    }

    /// Whether a current holder of the lock has this token: for resources that cannot remember the
    /// highest token they have seen.
    ///
    /// # Errors
    /// If the name is not valid, or the cluster does not answer.
    pub async fn validate(&self, name: &str, token: FencingToken) -> Result<bool, RequestError> {
        let key = Key::Lock(LockName::new(name)?);
        let request = ValidateRequest {
            name: name.to_owned(),
            token: token.0,
        };
        let response = self
            .unary_for(
                self.request_timeout(),
                &key,
                Effect::None,
                LockServiceClient::validate,
                request,
            )
            .await?;
        Ok(response.valid)
    }

    /// The cluster as one node sees it.
    ///
    /// # Errors
    /// If no node answers.
    pub async fn status(&self) -> Result<ClusterStatus, RequestError> {
        Ok(self.upgrade_status().await?.cluster)
    }

    /// Recently broken deadlocks, and their total number.
    ///
    /// # Errors
    /// If the cluster does not answer.
    pub async fn deadlocks(&self) -> Result<Deadlocks, RequestError> {
        let response = self
            .query(LockServiceClient::list_deadlocks, ListDeadlocksRequest {})
            .await?;
        Ok(response.into())
    }
}
