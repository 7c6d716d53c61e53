//! The slowest answers of a long run on a large database, in which half of the requests are writes.
//!
//! Invariant: every system gets the same requests at the same rate: half of the peak of the node under test.

use std::{fs, time::Duration};

use lockstep_harness::{console::say, figure::workspace_root};

use super::{
    Options,
    commands::{GET, SET, VALUE_BYTES},
    port::Port,
    samples::Samples,
    traffic::{self, Traffic},
};
use crate::{
    bench::ms,
    load::{Span, Times},
    picture::timeline::{self, Line},
    program,
    resp::{Request, servers::Durability},
};

const KEYS: u32 = 5_000_000;
/// By default each is a minute.
const PARTS: usize = 30;
/// The peak is measured so many times longer than other loads, a minute by default, so that it includes background work.
const PEAK_SPANS: u32 = 12;
const TAIL: [(&str, f64); 3] = [("p99", 0.99), ("p999", 0.999), ("longest", 1.0)];

pub(super) async fn measure(options: &Options, samples: &mut Samples) -> anyhow::Result<()> {
    let (mut rate, mut lines) = (None, Vec::new());
    let turns = options.turns(&[Durability::Replicated]).into_iter();
    for turn in turns.filter(|turn| turn.round == 0) {
        samples.prefix = turn.prefix;
        let Some(mut port) = Port::start(&turn, samples).await? else {
            continue;
        };
        let ran = Box::pin(run(&port, &mut rate, options, samples)).await;
        lines.push(Line {
            name: format!("{}{}", turn.prefix, port.name).replace('_', " "),
            parts: ran.map_err(|error| port.explain(error))?,
        });
        // After each system, so that a later failure does not cost the picture.
        save(&lines, rate.unwrap_or_default(), options)?;
    }
    Ok(())
}

/// The first system sets the rate.
async fn run(
    port: &Port,
    rate: &mut Option<f64>,
    options: &Options,
    samples: &mut Samples,
) -> anyhow::Result<Vec<[f64; 3]>> {
    let keys = options.keys(KEYS);
    let load = |rate: Option<f64>, seed: u64| Traffic {
        read: Request::new(GET),
        write: Request::new(&SET.replace("VALUE", &"v".repeat(VALUE_BYTES))),
        writes: 0.5,
        pipeline: 1,
        keys,
        rate,
        seed,
    };
    port.refill(&Request::strings(VALUE_BYTES), keys).await?;
    if rate.is_none() {
        let mut span = options.span();
        if !options.quick {
            span.measured *= PEAK_SPANS;
        }
        port.settle().await?;
        let peak = traffic::run(port, load(None, 0), span, 1).await?;
        samples.record_timed("soak_peak_lockstep", &peak.all, peak.seconds, peak.usage);
        *rate = Some(peak.all.len() as f64 / peak.seconds / 2.0);
    }
    port.settle().await?;
    let span = Span {
        measured: Duration::from_secs(options.soak_seconds.into()),
        ..options.span()
    };
    let run = traffic::run(port, load(*rate, 1), span, PARTS).await?;
    let name = format!("soak_{}", port.name);
    samples.record_run(&name, run.all.len() as f64, run.seconds, run.usage);
    record_tail(samples, &name, &run.all);
    let mut tails = Vec::new();
    for (at, part) in run.parts.iter().enumerate() {
        let name = format!("{name}_part_{:02}", at + 1);
        tails.push(record_tail(samples, &name, part));
    }
    Ok(tails)
}

fn record_tail(samples: &mut Samples, name: &str, times: &Times) -> [f64; 3] {
    TAIL.map(|(what, quantile)| {
        let value = match times.is_empty() {
            true => f64::NAN,
            false => ms(times, quantile),
        };
        samples.record(format!("{name}_{what}"), value, "ms");
        value
    })
}

fn save(lines: &[Line], rate: f64, options: &Options) -> anyhow::Result<()> {
    let note = format!(
        "{rate:.0} requests a second on {} keys, half of them writes; each wait counts from when its request was due",
        options.keys(KEYS)
    );
    let minutes = f64::from(options.soak_seconds) / 60.0;
    let dir = workspace_root().join("e2e/bench/results");
    fs::create_dir_all(&dir)?;
    let path = dir.join(format!("{}.svg", program::file_stem("soak")));
    fs::write(&path, timeline::draw(lines, minutes, &note))?;
    say(format_args!("drawn in {}", path.display()));
    Ok(())
}
