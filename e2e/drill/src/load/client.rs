//! One client of the load: a session, and turn after turn with it, by several threads at once.
//!
//! Invariant: when a session is closed, none of its threads uses it any more.

use std::sync::{Arc, OnceLock};

use futures::future::join_all;
use lockstep_client::{Client, LockGuard, SessionOptions};
use lockstep_harness::{credentials::client_config, poll::until};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::{
    Arena, ArenaLock, LoadOptions, PATIENCE,
    mix::Turn,
    scribe::{Scribe, Taken, token},
};
use crate::{
    history::{Acquired, ClientId, Mode, RecorderFull, Released, Token},
    progress::ServedCounter,
};

/// What a client does at a time with its session.
const THREADS: usize = 2;

pub(super) struct LoadClient {
    pub(super) number: u32,
    pub(super) arena: Arc<Arena>,
    pub(super) endpoints: Vec<String>,
    pub(super) options: LoadOptions,
    pub(super) rng: StdRng,
    pub(super) stop: CancellationToken,
    pub(super) served: ServedCounter,
}

/// Whether a session may be used for another turn.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Next {
    /// It may.
    Go,
    /// Something of it may still be under way: close it, so that nothing stays behind.
    Renew,
    /// It is lost.
    Lost,
}

impl LoadClient {
    pub(super) async fn run(mut self) -> anyhow::Result<()> {
        let config = client_config(self.endpoints.clone());
        let client = until("a client connects", PATIENCE, || async {
            let connected = Client::connect(config.clone()).await;
            connected.map_err(|error| error.to_string())
        })
        .await?;
        while !self.stop.is_cancelled() {
            self.session(&client).await?;
        }
        Ok(())
    }

    /// Opens a session and uses it until it is lost, doubtful, or the load ends.
    async fn session(&mut self, client: &Client) -> anyhow::Result<()> {
        let options = SessionOptions {
            ttl: self.options.ttl,
            ..SessionOptions::default()
        };
        let open = until("a session opens", PATIENCE, || async {
            let opened = client.open_session(options.clone()).await;
            opened.map_err(|error| error.to_string())
        });
        let session = open.await?;
        let arena = Arc::clone(&self.arena);
        let scribe = || Scribe::new(&arena, ClientId(self.number), &session);
        let seeds: [u64; THREADS] = self.rng.random();
        // Whoever sees that the session is over stops the others.
        let over = self.stop.child_token();
        let threads = seeds.into_iter().enumerate().map(|(thread, seed)| {
            let rng = StdRng::seed_from_u64(seed);
            self.go_on(&arena, scribe().of_thread(thread), client, rng, &over)
        });
        let mut lost = false;
        for ended in join_all(threads).await {
            lost |= ended? == Next::Lost;
        }
        scribe().close(lost).await;
        Ok(())
    }

    /// Turn after turn, until the session is not to be used any more.
    async fn go_on(
        &self,
        arena: &Arena,
        scribe: Scribe<'_>,
        client: &Client,
        mut rng: StdRng,
        over: &CancellationToken,
    ) -> Result<Next, RecorderFull> {
        let mix = &self.options.mix;
        let mut next = Next::Go;
        while next == Next::Go && !over.is_cancelled() {
            let (semaphores, barriers) = (&arena.semaphores, &arena.barriers);
            let of = (arena.locks.len(), semaphores.len(), barriers.len());
            let turn = mix.draw(&mut rng, of);
            let semaphore = turn.semaphore.and_then(|at| semaphores.get(at));
            let barrier = turn.barrier;
            let barrier = barrier.and_then(|(at, limit)| Some((barriers.get(at)?, limit)));
            let taken = match (barrier, semaphore) {
                (Some((barrier, limit)), _) => scribe.meet(barrier, limit).await.map(after),
                (None, Some(semaphore)) => take_permit(&scribe, semaphore, &turn).await,
                (None, None) => take_turn(arena, &scribe, client, &turn, &self.served).await,
            };
            // Those who wait for ever are not to wait for a thread that has failed.
            next = taken.inspect_err(|_| over.cancel())?;
            if next == Next::Go {
                tokio::select! {
                    () = sleep(turn.think) => {}
                    () = over.cancelled() => {}
                }
            }
        }
        over.cancel();
        Ok(next)
    }
}

/// Takes a permit, uses it, and gives it back.
async fn take_permit(
    scribe: &Scribe<'_>,
    semaphore: &ArenaLock,
    turn: &Turn,
) -> Result<Next, RecorderFull> {
    let permit = match scribe.permit(semaphore, turn.wait).await? {
        Ok(permit) => permit,
        Err(outcome) => return Ok(after(outcome)),
    };
    scribe.access_under(
        semaphore,
        Mode::Permit,
        permit.is_held(),
        Token(permit.token().0),
    )?;
    sleep(turn.hold).await;
    scribe.access_under(
        semaphore,
        Mode::Permit,
        permit.is_held(),
        Token(permit.token().0),
    )?;
    let released = scribe.give_back(semaphore, permit).await?;
    Ok(after_release(released))
}

/// Whether a session can be used after an acquisition that ended so.
const fn after(outcome: Acquired) -> Next {
    match outcome {
        Acquired::SessionGone => Next::Lost,
        Acquired::Unknown | Acquired::Unanswered => Next::Renew,
        Acquired::Granted(_)
        | Acquired::Unavailable
        | Acquired::TimedOut
        | Acquired::GivenUp
        | Acquired::Refused => Next::Go,
    }
}

const fn after_release(outcome: Released) -> Next {
    match outcome {
        Released::Done => Next::Go,
        Released::SessionGone => Next::Lost,
        Released::Stale | Released::Refused | Released::Unknown | Released::Unanswered => {
            Next::Renew
        }
    }
}

async fn take_turn(
    arena: &Arena,
    scribe: &Scribe<'_>,
    client: &Client,
    turn: &Turn,
    served: &ServedCounter,
) -> Result<Next, RecorderFull> {
    let chosen = turn.locks.iter().filter_map(|at| arena.locks.get(*at));
    let locks: Vec<&ArenaLock> = chosen.collect();
    if let (true, Some(lock)) = (turn.gives_up, locks.first()) {
        let next = match scribe.give_up(lock, turn.mode, turn.hold).await? {
            Ok(guard) => release(scribe, client, &[lock], vec![guard], false).await?,
            Err(outcome) => after(outcome),
        };
        if next != Next::Go {
            return Ok(next);
        }
    }
    let nobody_looks = OnceLock::new();
    let taken = scribe.acquire(&locks, turn.mode, turn.wait, &nobody_looks);
    let mut guards = match taken.await? {
        Taken::Held(guards) => guards,
        Taken::Not(outcome) => return Ok(after(outcome)),
    };
    served.increment();
    critical_section(scribe, client, &locks, &guards, turn.mode, turn).await?;
    if let ([lock], [guard]) = (locks.as_slice(), guards.as_mut_slice()) {
        let next = if turn.converts {
            convert(scribe, client, lock, guard, turn).await?
        } else if turn.again {
            let failed = scribe.take_again(lock, turn.mode, guard).await?;
            let next = failed.map_or(Next::Go, after);
            if next == Next::Renew {
                scribe.note_drop(lock, guard)?;
            }
            next
        } else {
            Next::Go
        };
        if next != Next::Go {
            // It is not known what is held: the end of the session gives it back.
            return Ok(next);
        }
    }
    release(scribe, client, &locks, guards, turn.validate_released).await
}

/// Makes the hold of the other mode, and uses it so.
async fn convert(
    scribe: &Scribe<'_>,
    client: &Client,
    lock: &ArenaLock,
    guard: &mut LockGuard,
    turn: &Turn,
) -> Result<Next, RecorderFull> {
    let (mode, failed) = match turn.mode {
        Mode::Shared => (Mode::Exclusive, scribe.upgrade(lock, guard).await?),
        Mode::Exclusive => (Mode::Shared, scribe.downgrade(lock, guard).await?),
        Mode::Permit => return Ok(Next::Go),
    };
    match failed {
        None => {
            let guards = std::slice::from_ref(guard);
            critical_section(scribe, client, &[lock], guards, mode, turn).await?;
            Ok(Next::Go)
        }
        Some(outcome) => Ok(after(outcome)),
    }
}

/// Uses what the locks guard when it begins and when it ends.
async fn critical_section(
    scribe: &Scribe<'_>,
    client: &Client,
    locks: &[&ArenaLock],
    guards: &[LockGuard],
    mode: Mode,
    turn: &Turn,
) -> Result<(), RecorderFull> {
    let held = || locks.iter().zip(guards);
    for (lock, guard) in held() {
        scribe.access(lock, mode, guard)?;
    }
    sleep(turn.hold).await;
    for (lock, guard) in held() {
        if turn.validate_held {
            scribe.validate(client, lock, token(guard)).await?;
        }
        scribe.access(lock, mode, guard)?;
    }
    Ok(())
}

async fn release(
    scribe: &Scribe<'_>,
    client: &Client,
    locks: &[&ArenaLock],
    guards: Vec<LockGuard>,
    validate: bool,
) -> Result<Next, RecorderFull> {
    let mut next = Next::Go;
    for (lock, guard) in locks.iter().zip(guards) {
        let token = token(&guard);
        match scribe.release(lock, guard).await? {
            Released::Done if validate => {
                scribe.validate(client, lock, token).await?;
            }
            Released::Done => {}
            Released::SessionGone => next = Next::Lost,
            Released::Stale | Released::Refused | Released::Unknown | Released::Unanswered => {
                if next == Next::Go {
                    next = Next::Renew;
                }
            }
        }
    }
    Ok(next)
}
