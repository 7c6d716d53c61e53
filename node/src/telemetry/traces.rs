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
    trace::{
        Link, SpanBuilder, SpanContext, SpanKind, Status, TraceContextExt as _, TraceId,
        TracerProvider as _,
    },
};
use opentelemetry_otlp::{SpanExporter, WithExportConfig as _, WithTonicConfig as _};
use opentelemetry_sdk::{
    Resource,
    propagation::TraceContextPropagator,
    resource::{EnvResourceDetector, ResourceDetector as _},
    trace::{SdkTracer, SdkTracerProvider},
};
use tokio_util::either::Either;
use tonic::transport::Channel;

/// The name of the context in metadata and headers.
pub const TRACEPARENT: &str = "traceparent";
/// How long a batch of spans may take to be sent, unless the environment says; also how long a stopping node waits for the last.
const SEND_LIMIT: Duration = Duration::from_secs(2);

static TRACER: OnceLock<(SdkTracer, SdkTracerProvider)> = OnceLock::new();

/// Makes a channel with TLS to an `https` URL, for exports that may take so long.
pub type SecureChannel = fn(&str, Duration) -> anyhow::Result<Channel>;

/// Sends this process's spans to a collector from now on: the `configured` one, or else the one that OpenTelemetry's
/// environment variables name. Those can also turn traces off.
///
/// # Errors
/// If the configured endpoint is no `http` or `https` URL, or its certificates cannot be read.
pub fn start(configured: Option<&str>, node: &str, secure: SecureChannel) -> anyhow::Result<()> {
    let is = |name, value: &str| variable(name).is_some_and(|set| set.eq_ignore_ascii_case(value));
    if is("OTEL_SDK_DISABLED", "true") || is("OTEL_TRACES_EXPORTER", "none") {
        return Ok(());
    }
    if let Some(endpoint) = configured {
        anyhow::ensure!(
            endpoint.starts_with("http://") || endpoint.starts_with("https://"),
            "otlp_endpoint: must be http://HOST:PORT or https://HOST:PORT"
        );
        return send_to(endpoint, node, secure).context("otlp_endpoint");
    }
    let Some(endpoint) = exporter_variable("ENDPOINT") else {
        return Ok(());
    };
    // A platform may set these for all its programs, so what the node cannot follow must not keep it from starting.
    let protocol = exporter_variable("PROTOCOL");
    let started = match protocol.filter(|protocol| !protocol.eq_ignore_ascii_case("grpc")) {
        Some(protocol) => Err(anyhow::anyhow!("the protocol is {protocol}")),
        None => send_to(&endpoint, node, secure),
    };
    if let Err(error) = started {
        tracing::warn!(
            "no traces are sent: {error:#}; OTEL_EXPORTER_OTLP_* must ask for gRPC at http://HOST:PORT or https://HOST:PORT"
        );
    }
    Ok(())
}

/// OpenTelemetry takes an empty variable for one that is not set.
fn variable(name: &str) -> Option<String> {
    env::var(name).ok().filter(|value| !value.is_empty())
}

/// A setting of the exporter: that for traces, or else that for all signals.
pub(crate) fn exporter_variable(setting: &str) -> Option<String> {
    variable(&format!("OTEL_EXPORTER_OTLP_TRACES_{setting}"))
        .or_else(|| variable(&format!("OTEL_EXPORTER_OTLP_{setting}")))
}

fn send_to(endpoint: &str, node: &str, secure: SecureChannel) -> anyhow::Result<()> {
    let limit = exporter_variable("TIMEOUT").and_then(|millis| millis.parse().ok());
    let limit = limit.filter(|millis| *millis > 0);
    let limit = limit.map_or(SEND_LIMIT, Duration::from_millis);
    let exporter = SpanExporter::builder().with_tonic().with_timeout(limit);
    let exporter = if endpoint.starts_with("https://") {
        exporter.with_channel(secure(endpoint, limit)?).build()?
    } else {
        exporter.with_endpoint(endpoint).build()?
    };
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
///
/// Work that serves several traces at once, such as a batch of messages, has a span in each of them.
#[derive(Clone, Debug, Default)]
pub struct Span(Option<Context>);

/// As a value of a context: the spans of the same work in other traces.
struct Siblings(Vec<Context>);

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

    /// The span of work that others have asked for, in each trace that one of them is in: a child of the first asker
    /// there, linked to the rest.
    pub fn for_all(
        askers: impl Iterator<Item = Self>,
        describe: impl FnOnce() -> SpanBuilder,
    ) -> Self {
        let Some((tracer, _)) = TRACER.get() else {
            return Self(None);
        };
        let mut traces: HashMap<TraceId, Vec<SpanContext>> = HashMap::new();
        for asker in askers {
            for context in asker.contexts() {
                let parent = context.span().span_context().clone();
                if parent.is_sampled() {
                    traces.entry(parent.trace_id()).or_default().push(parent);
                }
            }
        }
        if traces.is_empty() {
            return Self(None);
        }
        let span = describe();
        let mut spans = traces.into_values().filter_map(|mut askers| {
            // The messages of one call may all have the same parent.
            askers.dedup();
            let mut askers = askers.into_iter();
            let parent = Context::new().with_remote_span_context(askers.next()?);
            let links = askers.map(Link::with_context).collect();
            Self::begin(tracer, span.clone().with_links(links), &parent).0
        });
        let first = spans.next();
        Self(first.map(|first| first.with_value(Siblings(spans.collect()))))
    }

    /// This span, or else another.
    #[must_use]
    pub fn or_else(self, other: impl FnOnce() -> Self) -> Self {
        Self(self.0.or_else(|| other().0))
    }

    /// A span of another process; nothing if the text is malformed.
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
        for context in self.contexts() {
            context.span().set_status(Status::error(reason));
        }
    }

    /// One for each trace.
    fn contexts(&self) -> impl Iterator<Item = &Context> {
        let siblings = self.0.iter().filter_map(Context::get::<Siblings>);
        self.0.iter().chain(siblings.flat_map(|all| &all.0))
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
    let context = TraceContextPropagator::new().extract_with_context(&Context::new(), &carrier);
    context.has_active_span().then_some(context)
}
