//! Passes the SDK's warnings on to the host's log.
//!
//! Invariant: all spans stay disabled. Traces are the host's, which names its span in each call.

use std::{
    fmt::{Debug, Write as _},
    sync::Arc,
};

use tracing::{Level, Metadata, Subscriber, field::Field, level_filters::LevelFilter, span};

use crate::{Event, events::Events};

pub(crate) struct WarningSubscriber(pub(crate) Arc<Events>);

impl Subscriber for WarningSubscriber {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.is_event()
            && *metadata.level() <= Level::WARN
            && metadata.target().starts_with("lockstep")
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        Some(LevelFilter::WARN)
    }

    fn event(&self, event: &tracing::Event<'_>) {
        let mut line = String::new();
        event.record(&mut |field: &Field, value: &dyn Debug| {
            let _never_fails = match field.name() {
                "message" => write!(line, "{value:?}"),
                name => write!(line, ", {name}: {value:?}"),
            };
        });
        self.0.push(Event::Warning(line));
    }

    fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(1)
    }

    fn record(&self, _: &span::Id, _: &span::Record<'_>) {}

    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}

    fn enter(&self, _: &span::Id) {}

    fn exit(&self, _: &span::Id) {}
}
