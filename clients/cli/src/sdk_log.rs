//! Shows as hints what only the SDK's log tells: outages, subscriptions that lose a right, and jobs that are not
//! due for long.
//!
//! Invariant: the rest of that log stays off, because commands report those failures themselves.

use std::fmt::Debug;

use tracing::{Event, Level, Subscriber, field::Field};
use tracing_subscriber::{
    Layer,
    filter::Targets,
    layer::{Context, SubscriberExt as _},
};

use crate::{args::Format, output::Output};

const TARGETS: [&str; 3] = [
    "lockstep_client::accounts",
    "lockstep_client::outage",
    "lockstep_client::schedule",
];

struct Hints(Output);

impl<S: Subscriber> Layer<S> for Hints {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        event.record(&mut |field: &Field, value: &dyn Debug| {
            if field.name() == "message" {
                self.0.hint(format_args!("{value:?}"));
            }
        });
    }
}

/// From now on, in all threads.
pub(crate) fn show(format: Format) {
    let targets = Targets::new().with_targets(TARGETS.map(|target| (target, Level::INFO)));
    let subscriber = tracing_subscriber::registry()
        .with(Hints(Output::new(format)))
        .with(targets);
    let _shown_already = tracing::subscriber::set_global_default(subscriber);
}
