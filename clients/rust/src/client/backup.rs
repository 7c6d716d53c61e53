//! The calls that transfer a whole backup.
//!
//! Invariant: unlike all other calls they may take as long as they make progress: a backup as long
//! as parts arrive, a restore at most [`RESTORE_LIMIT`].

use std::time::Duration;

use futures::{Stream, StreamExt as _, stream};
use lockstep_proto::cluster::v1::{
    BackupRequest, FinishRestoreRequest, GetStatusRequest, RestoreRequest, RestoreResponse,
    cluster_service_client::ClusterServiceClient,
};
use tokio::{sync::mpsc, time::timeout};
use tokio_stream::wrappers::ReceiverStream;

use super::Client;
use crate::{
    backup::{
        Backup, BackupPart, PieceFilter, RestoreExpired, RestoreProgress, RestoreSelection,
        Restored, RestoredSelection,
    },
    error::{RequestError, ServerError},
    placement::Key,
};

/// How long a restore may take in all: enough for some gigabytes over a slow line.
const RESTORE_LIMIT: Duration = Duration::from_secs(3_600);

impl Client {
    /// A copy of the cluster's state: tokens, queues, the cache, users and roles. Unless the caller says that it will
    /// be `encrypted`, the credentials of any backing Redis are left out, and a cluster with anything that requires
    /// encryption refuses, in the place of the first part.
    ///
    /// It is a consistent cut of all shards.
    ///
    /// # Errors
    /// If no node starts to send it within the request timeout.
    pub async fn backup_with_contents(&self, encrypted: bool) -> Result<Backup, RequestError> {
        let request = BackupRequest {
            with_contents: true,
            encrypted,
        };
        let response = self.query(ClusterServiceClient::backup, request).await?;
        Ok(Backup::new(response))
    }

    /// Restores a backup into a new cluster. Safe to repeat. Clients see nothing of it unless all parts
    /// arrive, including the end.
    ///
    /// # Errors
    /// If the backup is incomplete, or the cluster is in use or does not answer.
    pub async fn restore(
        &self,
        parts: mpsc::Receiver<BackupPart>,
    ) -> Result<Restored, RequestError> {
        Ok(self.restore_parts(parts).await?.restored)
    }

    /// Says that the caller has replayed the contents of a backup of format 1 or 2, so that repeating the restore changes
    /// nothing.
    ///
    /// # Errors
    /// If the cluster does not answer.
    pub async fn finish_restore(&self, progress: RestoreProgress) -> Result<(), RequestError> {
        let Some(backup_id) = progress.backup_id else {
            return Ok(());
        };
        let request = FinishRestoreRequest { backup_id };
        let finished = self.unary(ClusterServiceClient::finish_restore, request);
        finished.await.map(drop)
    }

    /// As [`Self::restore`], and says what is left to do. Unless it is complete, the caller replays the contents, and
    /// then calls [`Self::finish_restore`].
    ///
    /// # Errors
    /// As [`Self::restore`].
    pub async fn restore_parts(
        &self,
        parts: mpsc::Receiver<BackupPart>,
    ) -> Result<RestoreProgress, RequestError> {
        let requests = ReceiverStream::new(parts).map(|part| RestoreRequest {
            part: Some(part.0),
            selection: None,
        });
        let response = self.send_restore(requests).await?;
        Ok(RestoreProgress {
            restored: Restored {
                shards: response.shards,
                tokens_above: response.tokens_above,
            },
            is_complete: response.complete,
            is_repeated: response.repeated,
            expired: response.expired.map(RestoreExpired::from_wire),
            backup_id: response.backup_id,
        })
    }

    /// Restores chosen queues and namespaces into a cluster that serves, from the `parts` of a backup of format 3 or later.
    /// Only their data is sent. Clients see all of them at once, or none. Safe to repeat.
    ///
    /// # Errors
    /// With [`Reason::NotEmpty`](crate::Reason::NotEmpty) if one of the new names holds data. Also if the backup lacks a
    /// name or is incomplete, or the cluster has no room or does not answer.
    pub async fn restore_selected(
        &self,
        selection: RestoreSelection,
        parts: mpsc::Receiver<BackupPart>,
    ) -> Result<RestoredSelection, RequestError> {
        let first = RestoreRequest {
            part: None,
            selection: Some(selection.to_wire()),
        };
        let mut filter = PieceFilter::new(selection);
        let needed = ReceiverStream::new(parts).flat_map(move |it| stream::iter(filter.take(it)));
        let rest = needed.map(|part| RestoreRequest {
            part: Some(part),
            selection: None,
        });
        let response = self.send_restore(stream::iter([first]).chain(rest)).await?;
        Ok(RestoredSelection {
            messages: response.messages,
            keys: response.keys,
            expired: RestoreExpired::from_wire(response.expired.unwrap_or_default()),
            is_repeated: response.repeated,
            without_dead_letter_queue: response.without_dead_letter_queue,
            follow_ups_left_out: response.follow_ups_left_out,
        })
    }

    async fn send_restore(
        &self,
        requests: impl Stream<Item = RestoreRequest> + Send + 'static,
    ) -> Result<RestoreResponse, RequestError> {
        // The parts can be sent once, so only to a node that has just answered.
        let address = self
            .call(&Key::Any, |address| {
                let mut service = self.channels().cluster(&address);
                async move {
                    service
                        .get_status(GetStatusRequest {})
                        .await
                        .map(|_| address)
                }
            })
            .await?;
        let mut service = self.channels().cluster(&address);
        match timeout(RESTORE_LIMIT, service.restore(requests)).await {
            Ok(Ok(response)) => Ok(response.into_inner()),
            Ok(Err(status)) => Err(ServerError::from_status(&status).into()),
            Err(_) => Err(RequestError::Unreachable {
                after: RESTORE_LIMIT,
                last: format!(
                    "{address}: the restore did not end in time{}",
                    crate::error::DOUBT
                ),
            }),
        }
    }
}
