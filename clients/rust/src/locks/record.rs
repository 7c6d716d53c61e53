//! What the cluster stores about a name even while it is free: a semaphore's size, or a job's progress.
//!
//! Invariant: each of these calls is safe to repeat.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use lockstep_proto::lock::v1::{self as pb, lock_service_client::LockServiceClient};

use crate::{client::Client, error::RequestError, locks::view::Page, millis::millis};

/// The record of a job or of a resized semaphore.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LockRecord {
    /// Its name.
    pub name: String,
    /// The size of a semaphore; none for a job.
    pub size: Option<u32>,
    /// The start of a job's last completed period.
    pub completed: Option<SystemTime>,
    /// The length of the period that a job began last. None for a semaphore.
    pub every: Option<Duration>,
    /// The start of the latest period that a job has begun, if there is one.
    pub begun: Option<SystemTime>,
    /// The start of a job's oldest period that is not completed. None for a semaphore.
    pub due: Option<SystemTime>,
    /// The cron expression of the period that a job began last, if it had one.
    pub cron: Option<String>,
    /// The time zone of that expression.
    pub time_zone: Option<String>,
}

impl Client {
    /// Sets the size of a semaphore, 1 to 65,536. It overrides the size that requests name, until
    /// [`Self::delete_lock_record`]. Holders keep their permits; requests for more than `size` fail.
    ///
    /// # Errors
    /// If the name is in use as something else, or the cluster does not answer.
    pub async fn resize_semaphore(&self, name: &str, size: u32) -> Result<(), RequestError> {
        let request = pb::ResizeSemaphoreRequest {
            name: name.to_owned(),
            size,
        };
        self.unary(LockServiceClient::resize_semaphore, request)
            .await?;
        Ok(())
    }

    /// A page of the records whose names begin with `prefix`; pages as in [`Self::list_sessions`].
    ///
    /// # Errors
    /// If the page token is not valid, or the cluster does not answer.
    pub async fn list_lock_records(
        &self,
        prefix: &str,
        page_size: u32,
        page_token: &str,
    ) -> Result<Page<LockRecord>, RequestError> {
        let request = pb::ListLockRecordsRequest {
            prefix: prefix.to_owned(),
            page_size,
            page_token: page_token.to_owned(),
        };
        let page = self
            .query(LockServiceClient::list_lock_records, request)
            .await?;
        let records = page.records.into_iter().map(|record| LockRecord {
            name: record.name,
            size: (record.size > 0).then_some(record.size),
            completed: (record.completed_ms > 0).then(|| UNIX_EPOCH + millis(record.completed_ms)),
            every: (record.period_ms > 0).then(|| millis(record.period_ms)),
            begun: (record.begun_ms > 0).then(|| UNIX_EPOCH + millis(record.begun_ms)),
            due: (record.due_ms > 0).then(|| UNIX_EPOCH + millis(record.due_ms)),
            cron: Some(record.cron).filter(|cron| !cron.is_empty()),
            time_zone: Some(record.time_zone).filter(|zone| !zone.is_empty()),
        });
        Ok(Page {
            items: records.collect(),
            next_page_token: Some(page.next_page_token).filter(|token| !token.is_empty()),
        })
    }

    /// Deletes a record, if there is one. A job then starts anew.
    ///
    /// # Errors
    /// If the name is held, or the cluster does not answer.
    pub async fn delete_lock_record(&self, name: &str) -> Result<(), RequestError> {
        let request = pb::DeleteLockRecordRequest {
            name: name.to_owned(),
        };
        self.unary(LockServiceClient::delete_lock_record, request)
            .await?;
        Ok(())
    }
}
