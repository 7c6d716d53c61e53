//! What a read costs that finds its line: `cargo bench -p lockstep-server --bench cache_hits`.
//!
//! An agent with 100,000 keys of 16 bytes reads them one after another, on one thread and on two. What counts is the
//! median of several rounds. An argument sets their number: with 500, a profile shows little but the hits.

use std::{
    env,
    io::{self, Write},
    sync::Arc,
    thread,
    time::Instant,
};

use lockstep_model::{
    Millis, NodeId, ShardId,
    cache::{
        content::{Answers, Content},
        id::{BootTime, CacheKey, CacheValue, GrantNumber, NamespaceId, Version},
        lease::Timing,
        message::{LineToAgent, LineToHome, Mode},
        operation::Operation,
    },
};
use lockstep_node::{
    process::boot_time,
    service::cache::coherence::{
        agent::{Agent, Asked},
        lines::Policy,
        message::Letter,
        outbox::outbox,
    },
};

const KEYS: u64 = 100_000;
const ROUNDS: usize = 9;
/// What a read may cost, in nanoseconds.
const GOAL: f64 = 200.0;
const SHARD: ShardId = ShardId(1);
const NAMESPACE: NamespaceId = NamespaceId(1);
const TIMING: Timing = Timing {
    agent_lease: Millis(3_600_000),
    leader_lease: Millis(1_000),
    patience: Millis(500),
};

fn name(nth: u64) -> [u8; 16] {
    u128::from(nth).to_be_bytes()
}

/// An agent that has all keys.
async fn agent() -> anyhow::Result<Arc<Agent>> {
    let agent = Agent::new(NodeId(1), [SHARD].into_iter(), TIMING, 1 << 30);
    let agent = Arc::new(agent);
    let (out, mut outgoing) = outbox::<LineToHome>();
    let lease = agent
        .lease(SHARD)
        .ok_or_else(|| io::Error::other("no lease"))?;
    let now = || BootTime(boot_time::BootTime::now().millis());
    let renewal = lease.renew(now(), TIMING, 1, &out);
    lease.renewed(now(), renewal, TIMING);
    for nth in 0..KEYS {
        let asked = Asked {
            key: CacheKey::new(NAMESPACE, &name(nth))?,
            shard: SHARD,
            policy: Policy::Durable,
            identity: None,
            limit: None,
            sent: now(),
            operation: Operation::Get,
        };
        let begun = agent.begin(asked);
        let pending = begun.map_err(|error| io::Error::other(format!("{error:?}")))?;
        for letter in outgoing.next().await.unwrap_or_default() {
            if let LineToHome::Ask { request, .. } = letter.message {
                let message = LineToAgent::Grant {
                    request,
                    grant: GrantNumber(nth + 1),
                    mode: Mode::Shared,
                    content: Some(Content {
                        value: Some(CacheValue::new(&[7; 100])?),
                        version: Version::NONE,
                        answers: Answers::default(),
                    }),
                };
                agent.receive(Letter {
                    shard: letter.shard,
                    term: letter.term,
                    lease: letter.lease,
                    ttl: None,
                    key: letter.key,
                    message,
                });
            }
        }
        let answered = pending.wait().await;
        answered.map_err(|error| io::Error::other(format!("{error:?}")))?;
    }
    Ok(agent)
}

/// Nanoseconds that a read takes.
fn read(agent: &Agent) -> f64 {
    let began = Instant::now();
    let hits = (0..KEYS).filter(|nth| agent.hit(NAMESPACE, &name(*nth)).is_some());
    let hits = hits.count();
    began.elapsed().as_nanos() as f64 / hits.max(1) as f64
}

fn median(mut all: Vec<f64>) -> f64 {
    all.sort_by(f64::total_cmp);
    all.get(all.len() / 2).copied().unwrap_or_default()
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> anyhow::Result<()> {
    // Cargo adds `--bench`.
    let rounds = env::args().skip(1).find(|argument| argument != "--bench");
    let rounds = rounds.map_or(Ok(ROUNDS), |text| text.parse())?;
    let agent = agent().await?;
    let alone = median((0..rounds).map(|_| read(&agent)).collect());
    let beside = median(
        (0..rounds)
            .map(|_| {
                thread::scope(|scope| {
                    let other = scope.spawn(|| read(&agent));
                    let one = read(&agent);
                    one.max(other.join().unwrap_or(f64::INFINITY))
                })
            })
            .collect(),
    );
    let met = |value: f64| if value <= GOAL { "met" } else { "short" };
    let mut out = io::stdout().lock();
    for (what, value) in [("hit", alone), ("hit_of_two_threads", beside)] {
        writeln!(
            out,
            "figure {what} {value:.0} ns goal <= {GOAL:.0} {}",
            met(value)
        )?;
    }
    Ok(())
}
