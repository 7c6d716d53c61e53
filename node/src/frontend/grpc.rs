//! The client port: gRPC.

mod bounded;
mod dispatch;
mod health;
mod methods;
mod unsent;

use tokio_util::sync::CancellationToken;
use tonic::service::Routes;
use tonic_health::pb::health_server::HealthServer;

use self::{dispatch::Dispatcher, health::Readiness, methods::Methods};
use crate::{
    net::transport::{self, Acceptor, MAX_OPEN_MESSAGE_BYTES},
    process::memory::PermitKind,
    service::Services,
};

/// Serves until cancelled.
///
/// # Errors
/// If the listener fails, or the services' tables do not match the protos.
pub async fn serve(
    listener: Acceptor,
    services: Services,
    stop: CancellationToken,
) -> anyhow::Result<()> {
    let health = HealthServer::new(Readiness {
        entry: services.entry.clone(),
        stop: stop.clone(),
    });
    let reflection = || {
        tonic_reflection::server::Builder::configure()
            .register_encoded_file_descriptor_set(lockstep_proto::FILE_DESCRIPTOR_SET)
            .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
    };
    let (v1, v1alpha) = (reflection().build_v1()?, reflection().build_v1alpha()?);
    let for_anyone = Routes::new(health.max_decoding_message_size(MAX_OPEN_MESSAGE_BYTES))
        .add_service(v1.max_decoding_message_size(MAX_OPEN_MESSAGE_BYTES))
        .add_service(v1alpha.max_decoding_message_size(MAX_OPEN_MESSAGE_BYTES));
    let listener = listener.within(
        services.entry.memory().buffers(),
        PermitKind::GrpcConnections,
    );
    let dispatcher = Dispatcher::new(Methods::of(&services)?, for_anyone.prepare(), services);
    let (incoming, stopped) = (transport::incoming(listener), stop.cancelled_owned());
    let serving = transport::server().serve_with_incoming_shutdown(dispatcher, incoming, stopped);
    serving.await.map_err(anyhow::Error::new)
}
