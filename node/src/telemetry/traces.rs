//! Traces, sent by OTLP over gRPC. Context comes as W3C `traceparent`: in metadata, operations and message headers.
//!
//! Invariants: without an endpoint nothing is recorded. An unreachable collector costs spans, never a call: a thread of
//! its own sends them, from a bounded queue. No span has a value or a secret.

use std::{collections::HashMap, env, sync::OnceLock, time::Duration};

use anyhow::Context as _;
use opentelemetry::{
    Context, Key, KeyValue,
    context::FutureExt as _,
    propagation::TextMapPropagator as _,
    trace::{Link, SpanBuilder, SpanKind, Status, TraceContextExt as _, TracerProvider as _},
};
use opentelemetry_otlp::{SpanExporter, WithExportConfig as _};
use opentelemetry_sdk::{
    Resource,
    propagation::TraceContextPropagator,
    resource::{EnvResourceDetector, ResourceDetector as _},
    trace::{SdkTracer, SdkTracerProvider},
};
use tokio_util::either::Either;

/// The name of the context in metadata and headers.
pub const TRACEPARENT: &str = "traceparent";
/// How long a batch of spans may take to be sent, unless the environment says; also how long a stopping node waits for the last.
const SEND_LIMIT: Duration = Duration::from_secs(2);

static TRACER: OnceLock<(SdkTracer, SdkTracerProvider)> = OnceLock::new();

/// Sends this process's spans to a collector from now on: the `configured` one, or else the one that OpenTelemetry's
/// environment variables name. Those can also turn traces off.
///
/// # Errors
/// If the configured endpoint is no `http` URL.
pub fn start(configured: Option<&str>, node: &str) -> anyhow::Result<()> {
    const REMEDY: &str = "otlp_endpoint: must be http://HOST:PORT";
    let is = |name, value: &str| variable(name).is_some_and(|set| set.eq_ignore_ascii_case(value));
    if is("OTEL_SDK_DISABLED", "true") || is("OTEL_TRACES_EXPORTER", "none") {
        return Ok(());
    }
    if let Some(endpoint) = configured {
        anyhow::ensure!(endpoint.starts_with("http://"), REMEDY);
        return send_to(endpoint, node).context(REMEDY);
    }
    let Some(endpoint) = exporter_variable("ENDPOINT") else {
        return Ok(());
    };
    // A platform may set these for all its programs, so what the node cannot follow must not keep it from starting.
    let protocol = exporter_variable("PROTOCOL");
    let started = match protocol.filter(|protocol| !protocol.eq_ignore_ascii_case("grpc")) {
        Some(protocol) => Err(anyhow::anyhow!("the protocol is {protocol}")),
        None => send_to(&endpoint, node),
    };
    if let Err(error) = started {
        tracing::warn!(%error, "no traces are sent: OTEL_EXPORTER_OTLP_* must ask for gRPC at http://HOST:PORT");
    }
    Ok(())
}

/// OpenTelemetry takes an empty variable for one that is not set.
fn variable(name: &str) -> Option<String> {
    env::var(name).ok().filter(|value| !value.is_empty())
}

/// A setting of the exporter: that for traces, or else that for all signals.
fn exporter_variable(setting: &str) -> Option<String> {
    variable(&format!("OTEL_EXPORTER_OTLP_TRACES_{setting}"))
        .or_else(|| variable(&format!("OTEL_EXPORTER_OTLP_{setting}")))
}

fn send_to(endpoint: &str, node: &str) -> anyhow::Result<()> {
    let limit = exporter_variable("TIMEOUT").and_then(|millis| millis.parse().ok());
    let limit = limit.filter(|millis| *millis > 0);
    let exporter = SpanExporter::builder()
        .with_tonic()
        .with_endpoint(endpoint)
        .with_timeout(limit.map_or(SEND_LIMIT, Duration::from_millis))
        .build()?;
    let given = EnvResourceDetector::new().detect();
    let defaults = [
        ("service.name", "lockstep-node"),
        ("service.version", crate::build_info::version()),
        ("service.instance.id", node),
    ];
    let defaults = defaults
        .into_iter()
        .filter(|(key, _)| given.get(&Key::new(*key)).is_none())
        .map(|(key, value)| KeyValue::new(key, value.to_owned()));
    let name = variable("OTEL_SERVICE_NAME").map(|name| KeyValue::new("service.name", name));
    let resource = Resource::builder()
        .with_attributes(defaults)
        .with_attributes(name);
    let provider = SdkTracerProvider::builder()
        .with_batch_exporter(exporter)
        .with_resource(resource.build())
        .build();
    TRACER.get_or_init(|| (provider.tracer("lockstep"), provider));
    Ok(())
}

/// Sends the spans that wait.
pub async fn stop() {
    let Some((_, provider)) = TRACER.get() else {
        return;
    };
    if let Ok(Err(error)) =
        tokio::task::spawn_blocking(|| provider.shutdown_with_timeout(SEND_LIMIT)).await
    {
        tracing::warn!(%error, "the last traces were not sent");
    }
}

/// A span, or nothing. It ends when its last clone is dropped.
#[derive(Clone, Debug, Default)]
pub struct Span(Option<Context>);

impl Span {
    /// The span of a gRPC call: the root of a trace, unless the caller names a parent.
    #[must_use]
    pub fn of_call(method: &str, headers: &http::HeaderMap) -> Self {
        let Some((tracer, _)) = TRACER.get() else {
            return Self(None);
        };
        let parent = headers
            .get(TRACEPARENT)
            .and_then(|text| parse(text.to_str().ok()?));
        let attributes = [
            KeyValue::new("rpc.system.name", "grpc"),
            KeyValue::new("rpc.method", method.to_owned()),
        ];
        let span = SpanBuilder::from_name(method.to_owned())
            .with_kind(SpanKind::Server)
            .with_attributes(attributes);
        Self::begin(tracer, span, &parent.unwrap_or_default())
    }

    /// The span of work that others have asked for, if any of them is traced: a child of the first, linked to the rest.
    pub fn for_all(
        askers: impl Iterator<Item = Self>,
        describe: impl FnOnce() -> SpanBuilder,
    ) -> Self {
        let Some((tracer, _)) = TRACER.get() else {
            return Self(None);
        };
        let mut askers = askers
            .filter_map(|asker| asker.0)
            .filter(|asker| asker.span().span_context().is_sampled());
        let Some(parent) = askers.next() else {
            return Self(None);
        };
        let links = askers.map(|asker| Link::with_context(asker.span().span_context().clone()));
        Self::begin(tracer, describe().with_links(links.collect()), &parent)
    }

    /// A span of another process.
    #[must_use]
    pub fn remote(traceparent: &str) -> Self {
        Self(TRACER.get().and_then(|_| parse(traceparent)))
    }

    /// The span that the running future is in.
    #[must_use]
    pub fn current() -> Self {
        Self(TRACER.get().map(|_| Context::current()))
    }

    /// Runs a future in this span.
    pub fn around<F: Future>(&self, work: F) -> impl Future<Output = F::Output> + use<F> {
        match &self.0 {
            Some(context) => Either::Left(work.with_context(context.clone())),
            None => Either::Right(work),
        }
    }

    /// Marks it as failed.
    pub fn fail(&self, reason: &'static str) {
        if let Some(context) = &self.0 {
            context.span().set_status(Status::error(reason));
        }
    }

    fn begin(tracer: &SdkTracer, span: SpanBuilder, parent: &Context) -> Self {
        Self(Some(
            Context::new().with_span(span.start_with_context(tracer, parent)),
        ))
    }
}

fn parse(traceparent: &str) -> Option<Context> {
    if traceparent.is_empty() {
        return None;
    }
    let carrier = HashMap::from([(TRACEPARENT.to_owned(), traceparent.to_owned())]);
    Some(TraceContextPropagator::new().extract_with_context(&Context::new(), &carrier))
}
