//! The cluster's status as server-sent events: all of it once, then what has changed (RFC 7386).
//!
//! Invariants: it is gathered once a second however many look, and not at all while nobody does. A viewer's right is
//! checked before each event.

use std::{
    convert::Infallible,
    sync::Arc,
    time::{Duration, Instant},
};

use axum::{
    body::Body,
    extract::State,
    http::{header, request::Parts},
    response::IntoResponse,
};
use futures::{StreamExt as _, stream};
use serde_json::{Value, json};
use tokio::{
    sync::{Mutex, Semaphore},
    time::sleep,
};

use super::{Console, offer::CLUSTER, parse};
use crate::{
    error::{fault::Fault, reason::Reason},
    frontend::http::gateway::refusal::Refusal,
    net::transport::origin::Remote,
};

/// The time between two events.
const PERIOD: Duration = Duration::from_secs(1);

/// Streams at once: each compares two statuses a second. Pages beyond that ask with plain calls.
const MAX_VIEWERS: usize = 64;

static VIEWERS: Semaphore = Semaphore::const_new(MAX_VIEWERS);

/// The status that was gathered last, and when.
pub(super) type Latest = Mutex<Option<(Instant, Arc<Value>)>>;

pub(super) async fn serve(
    State(console): State<Console>,
    head: Parts,
) -> Result<impl IntoResponse, Refusal> {
    let first = status(&console, &head).await?;
    let seat = VIEWERS.try_acquire().map_err(|_| {
        let words =
            format!("{MAX_VIEWERS} viewers are already connected to this node: use another");
        Fault::unavailable(Reason::Overloaded, words)
    })?;
    let whole = event("status", &first);
    let stopped = console.stop.clone().cancelled_owned();
    let changes = stream::unfold(Some((console, head, first)), |viewer| async {
        let (console, head, seen) = viewer?;
        sleep(PERIOD).await;
        Some(match status(&console, &head).await {
            Ok(now) => (
                event("patch", &patch(&seen, &now)),
                Some((console, head, now)),
            ),
            Err(refusal) => (event("refused", &json!(refusal)), None),
        })
    });
    let events = stream::iter([whole]).chain(changes).take_until(stopped);
    let events = events.inspect(move |_| {
        let _held = &seat;
    });
    let headers = [
        (header::CONTENT_TYPE, "text/event-stream"),
        (header::CACHE_CONTROL, "no-store"),
    ];
    Ok((headers, Body::from_stream(events.map(Ok::<_, Infallible>))))
}

fn event(kind: &str, data: &Value) -> String {
    format!("event: {kind}\ndata: {data}\n\n")
}

async fn status(console: &Console, head: &Parts) -> Result<Arc<Value>, Refusal> {
    console
        .authorizer
        .may_observe(&Remote::of(&head.extensions), &head.headers)
        .await?;
    let mut latest = console.latest.lock().await;
    if let Some((at, status)) = &*latest
        && at.elapsed() < PERIOD
    {
        return Ok(Arc::clone(status));
    }
    let asked = console.calls.call(CLUSTER, "GetStatus", b"{}", head);
    let status = Arc::new(parse(&console.answer(asked).await?)?);
    *latest = Some((Instant::now(), Arc::clone(&status)));
    Ok(status)
}

/// The merge patch that makes one value of the other.
fn patch(old: &Value, new: &Value) -> Value {
    let (Some(old), Some(fields)) = (old.as_object(), new.as_object()) else {
        return new.clone();
    };
    let gone = old
        .keys()
        .filter(|key| !fields.contains_key(*key))
        .map(|key| (key, Value::Null));
    let changed = fields
        .iter()
        .filter(|(key, value)| old.get(*key) != Some(value));
    changed
        .map(|(key, value)| (key, patch(old.get(key).unwrap_or(&Value::Null), value)))
        .chain(gone)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_patch_has_only_what_has_changed() {
        let old = json!({"same": 1, "gone": 2, "inner": {"a": 1, "b": [1]}});
        let new = json!({"same": 1, "inner": {"a": 1, "b": [2]}});
        assert_eq!(
            patch(&old, &new),
            json!({"gone": null, "inner": {"b": [2]}})
        );
        assert_eq!(patch(&new, &new), json!({}));
    }
}
