//! Each client takes and returns permits of a semaphore of its own, and resizes that meanwhile.
//!
//! Checks: a permit is granted exactly if the present size leaves room for it, also while the semaphore is overdrawn.

use std::time::Duration;

use lockstep_proto::lock::v1 as pb;
use tonic::{Code, Status};

use super::{
    calls::{Session, lock_spec},
    turns::{Turn, check},
};

/// What acquisitions name as the size, also after a resize.
const FIRST_SIZE: u32 = 2;
const MAX_SIZE: u32 = 4;
const STEPS: u32 = 6;

pub struct ResizedSemaphores;

impl Turn for ResizedSemaphores {
    async fn take(&self, session: &mut Session) -> Result<(), Status> {
        let name = format!("resized/{}", session.id);
        let (mut size, mut tokens) = (FIRST_SIZE, Vec::new());
        // Only once: a resize has no serial, so a delayed copy of it could undo a later one.
        let resized_before = rand::random_range(0..STEPS - 1);
        for step in 0..STEPS {
            if step == resized_before {
                size = rand::random_range(1..=MAX_SIZE);
                let name = name.clone();
                let request = pb::ResizeSemaphoreRequest { name, size };
                session.locks.resize_semaphore(request).await?;
            }
            if rand::random_ratio(1, 4)
                && let Some(token) = tokens.pop()
            {
                session.release(&name, token).await?;
                continue;
            }
            let spec = pb::LockSpec {
                size: FIRST_SIZE,
                ..lock_spec(&name, pb::LockMode::Semaphore)
            };
            let answer = match session.acquire(spec, Duration::ZERO).await {
                Err(status) if status.code() != Code::FailedPrecondition => return Err(status),
                answer => answer,
            };
            let held = tokens.len();
            check(answer.is_ok() == (held < size as usize), || {
                format!("{name} has {size} permits, {held} are held, and the next is {answer:?}")
            });
            tokens.extend(answer.ok());
        }
        Ok(())
    }
}
