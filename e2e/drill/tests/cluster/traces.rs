//! A trace leads from a client through a node's log, and with a message on to its consumer.
//!
//! With `OTEL_EXPORTER_OTLP_ENDPOINT` set, the spans are passed on to that collector too.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use lockstep_client::{Client, QueueSettings, SessionOptions};
use lockstep_harness::{
    cluster::{ClusterOptions, with_cluster},
    poll::until,
};
use opentelemetry::trace::TracerProvider as _;
use opentelemetry_otlp::{SpanExporter, WithExportConfig as _};
use opentelemetry_proto::tonic::{
    collector::trace::v1::{
        ExportTraceServiceRequest, ExportTraceServiceResponse,
        trace_service_client::TraceServiceClient,
        trace_service_server::{TraceService, TraceServiceServer},
    },
    common::v1::any_value::Value,
    trace::v1::Span,
};
use opentelemetry_sdk::trace::SdkTracerProvider;
use parking_lot::Mutex;
use tonic::{
    Request, Response, Status,
    transport::{Server, server::TcpIncoming},
};
use tracing::Instrument as _;
use tracing_subscriber::{filter::LevelFilter, prelude::*};

use crate::clients::connect;

const LIMIT: Duration = Duration::from_secs(60);

/// The spans that came, and the names of the services that sent them.
#[derive(Clone, Default)]
struct Collector(Arc<Mutex<Vec<Span>>>, Arc<Mutex<BTreeSet<String>>>);

impl Collector {
    /// One that serves, and its endpoint.
    fn start() -> anyhow::Result<(Self, String)> {
        let collector = Self::default();
        let listener = TcpIncoming::bind(([127, 0, 0, 1], 0).into())?;
        let endpoint = format!("http://{}", listener.local_addr()?);
        let service = TraceServiceServer::new(collector.clone());
        tokio::spawn(Server::builder().serve_with_incoming(service, listener));
        Ok((collector, endpoint))
    }
}

#[tonic::async_trait]
impl TraceService for Collector {
    async fn export(
        &self,
        request: Request<ExportTraceServiceRequest>,
    ) -> Result<Response<ExportTraceServiceResponse>, Status> {
        let request = request.into_inner();
        if let Ok(other) = std::env::var("OTEL_EXPORTER_OTLP_ENDPOINT")
            && let Ok(mut other) = TraceServiceClient::connect(other).await
        {
            other.export(request.clone()).await?;
        }
        let resources = request
            .resource_spans
            .iter()
            .flat_map(|spans| &spans.resource);
        for attribute in resources.flat_map(|resource| &resource.attributes) {
            if attribute.key == "service.name"
                && let Some(Value::StringValue(name)) =
                    attribute.value.clone().and_then(|any| any.value)
            {
                self.1.lock().insert(name);
            }
        }
        let scopes = request
            .resource_spans
            .into_iter()
            .flat_map(|resource| resource.scope_spans);
        self.0.lock().extend(scopes.flat_map(|scope| scope.spans));
        Ok(Response::new(ExportTraceServiceResponse::default()))
    }
}

/// The names from the root down to a span.
fn path(span: &Span, all: &[Span]) -> String {
    match all
        .iter()
        .find(|other| other.span_id == span.parent_span_id)
    {
        Some(parent) => format!("{} > {}", path(parent, all), span.name),
        None => span.name.clone(),
    }
}

async fn work(client: &Client) -> anyhow::Result<()> {
    let queues = client.queues();
    queues.create("jobs", &QueueSettings::default()).await?;
    queues.producer("jobs").publish("hello").await?;
    queues.consumer("jobs", 1).next().await?.ack().await?;
    let session = client.open_session(SessionOptions::default()).await?;
    let first = session.lock("a").acquire().await?;
    let second = tokio::spawn(
        session
            .lock("a")
            .acquire()
            .instrument(tracing::info_span!("waiter")),
    );
    until("the second waits", LIMIT, || async {
        let lock = client
            .get_lock("a")
            .await
            .map_err(|error| error.to_string())?;
        (lock.waiter_count == 1)
            .then_some(())
            .ok_or_else(String::new)
    })
    .await?;
    first.release().await?;
    second.await??.release().await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_trace_spans_client_node_and_consumer() -> anyhow::Result<()> {
    let (collector, endpoint) = Collector::start()?;
    let exporter = SpanExporter::builder()
        .with_tonic()
        .with_endpoint(&endpoint)
        .build()?;
    let provider = SdkTracerProvider::builder()
        .with_batch_exporter(exporter)
        .build();
    let layer = tracing_opentelemetry::layer().with_tracer(provider.tracer("test"));
    tracing_subscriber::registry()
        .with(LevelFilter::INFO)
        .with(layer)
        .init();
    let mut options = ClusterOptions::new("test-traces")
        .with_shards(1)
        .with_env("LOCKSTEP_OTLP_ENDPOINT", endpoint);
    (options.nodes, options.founders) = (1, 1);
    with_cluster(options, LIMIT * 2, async |cluster| {
        let client = connect(cluster).await?;
        work(&client)
            .instrument(tracing::info_span!("work"))
            .await?;
        for wanted in [
            "work > lockstep.queue.v1.QueueService/CreateQueue > raft commit",
            "work > send jobs > store jobs > raft commit",
            "work > send jobs > process jobs",
            "work > waiter > acquire > lock acquire > raft commit",
            "work > lock release > raft commit",
        ] {
            until(wanted, LIMIT, || async {
                let all = collector.0.lock();
                let paths: Vec<_> = all.iter().map(|span| path(span, &all)).collect();
                paths
                    .iter()
                    .any(|path| path == wanted)
                    .then_some(())
                    .ok_or_else(|| paths.join("\n"))
            })
            .await?;
        }
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_follows_the_standard_variables() -> anyhow::Result<()> {
    const ALL: &str = "OTEL_EXPORTER_OTLP_ENDPOINT";
    const TRACES: &str = "OTEL_EXPORTER_OTLP_TRACES_ENDPOINT";
    const OURS: &str = "LOCKSTEP_OTLP_ENDPOINT";
    let ((collector, here), (other, there)) = (Collector::start()?, Collector::start()?);
    let (here, there) = (here.as_str(), there.as_str());
    let attributes = ("OTEL_RESOURCE_ATTRIBUTES", "service.name=attribute");
    let named = ("OTEL_SERVICE_NAME", "named");
    let http = ("OTEL_EXPORTER_OTLP_PROTOCOL", "http/protobuf");
    let cases: [(&[(&str, &str)], _); 5] = [
        (&[(ALL, here), (TRACES, "")], Some("lockstep-node")),
        (
            &[(ALL, there), (TRACES, here), attributes],
            Some("attribute"),
        ),
        (
            &[(TRACES, there), (OURS, here), attributes, named],
            Some("named"),
        ),
        (&[(OURS, here), ("OTEL_SDK_DISABLED", "True")], None),
        (&[(ALL, here), http], None),
    ];
    let mut options = ClusterOptions::new("test-traces-variables").with_shards(1);
    (options.nodes, options.founders) = (1, 1);
    with_cluster(options, LIMIT * 2, async |cluster| {
        cluster.terminate(0).await?;
        for (variables, service) in cases {
            cluster.spawn_with(0, variables)?;
            cluster.wait_ready(0).await?;
            cluster.status(0).await?;
            // A node that stops sends the spans that wait.
            cluster.terminate(0).await?;
            let seen = std::mem::take(&mut *collector.1.lock());
            anyhow::ensure!(seen.iter().eq(service), "{variables:?}: {seen:?}");
        }
        anyhow::ensure!(other.1.lock().is_empty());
        Ok(())
    })
    .await
}
