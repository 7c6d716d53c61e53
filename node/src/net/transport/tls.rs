//! TLS of this node's connections: the certificates in a directory, as they are now.
//!
//! Invariant: what is in use was valid as a whole: certificate, key and authorities fit together and speak for this
//! node. Anything else in the directory, such as half of a new pair, changes nothing. New connections use what is
//! new, and those that are open end if their certificates would not be believed any more.

mod client_ports;
mod credentials;
mod outside;
mod proof;
mod verify;

use std::{
    fs, io,
    net::Ipv4Addr,
    path::{Path, PathBuf},
    sync::{Arc, OnceLock},
    time::{Duration, UNIX_EPOCH},
};

use hyper_util::{client::legacy::connect::HttpConnector, rt::TokioIo};
use lockstep_authority::Certificate;
use lockstep_model::{
    Timestamp,
    meta::certificates::Fingerprint,
    subject::{Realm, Subject},
};
use ring::digest::{SHA256, digest};
use rustls::pki_types::{CertificateDer, ServerName};
use tokio::{net::TcpStream, sync::watch, time::timeout};
use tokio_rustls::{TlsConnector, client::TlsStream};
use tokio_util::sync::CancellationToken;
use tonic::{codegen::StdError, transport::Uri};
use tower::ServiceExt as _;

pub(super) use self::outside::outside;
use self::proof::Proofs;
pub(super) use self::{
    credentials::Credentials,
    proof::{Proven, Shown},
};
pub use self::{
    credentials::{Port, Unusable},
    outside::{OutsideTls, authorities, client_identity, public_authorities},
};
use super::gathered::Gathered;
use crate::{
    process::{config::TlsMode, reload, text_file},
    telemetry::throttle::Throttle,
};

/// How often the certificates of open connections are checked for expiry.
const REVIEW: Duration = Duration::from_secs(60);

/// The node that a connection should lead to, asked whenever one is made; none: any of the cluster.
pub type Expected = Arc<dyn Fn() -> Option<String> + Send + Sync>;

/// Why a node cannot use TLS.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// A file cannot be read.
    #[error("tls_dir: {} cannot be read: {source}; it must have tls.crt, tls.key and ca.crt", path.display())]
    Unreadable {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// The node's own keys cannot be read.
    #[error("tls_key_file cannot be read: {0}")]
    NoKeys(#[source] io::Error),
    /// The authority has yet to certify one of them.
    #[error("the certificate in tls_dir is for none of the keys in tls_key_file")]
    Uncertified,
    /// The files are there, but not what they should be.
    #[error("tls_dir: the files in {} cannot be used: {source}", dir.display())]
    Unusable {
        /// The directory.
        dir: PathBuf,
        /// The cause.
        source: Unusable,
    },
}

/// What the directory has.
#[derive(Clone, PartialEq, Eq)]
struct Files {
    certificate: Vec<u8>,
    key: Vec<u8>,
    authorities: Vec<u8>,
    /// Empty if there is no `ca.crl`.
    revocations: Vec<u8>,
    /// `client-ports.pem`: a second certificate, with its chain and key.
    client_ports: Option<Vec<u8>>,
    /// Empty if there is no `client-ports.except`.
    excepted_hosts: Vec<u8>,
}

impl Files {
    /// Of the node with this name. Where several nodes share a directory, its own are called as it is.
    /// If the directory has no key, it is one of those in the file `keys`.
    fn read(dir: &Path, keys: Option<&Path>, name: &str) -> Result<Self, TlsError> {
        let dir = reload::version_of(dir);
        let is_shared = dir.join(format!("{name}.crt")).exists();
        let own = if is_shared { name } else { "tls" };
        let read = |name: &str| {
            let path = dir.join(name);
            let pem = text_file::read_pem(&path).map(String::into_bytes);
            pem.map_err(|source| TlsError::Unreadable { path, source })
        };
        let optional = |name: &str| dir.join(name).exists().then(|| read(name)).transpose();
        let (certificate, key) = (read(&format!("{own}.crt"))?, format!("{own}.key"));
        Ok(Self {
            key: match keys.filter(|_| !dir.join(&key).exists()) {
                Some(keys) => certified_key(keys, &certificate)?,
                None => read(&key)?,
            },
            certificate,
            authorities: read("ca.crt")?,
            revocations: optional("ca.crl")?.unwrap_or_default(),
            client_ports: optional("client-ports.pem")?,
            excepted_hosts: optional("client-ports.except")?.unwrap_or_default(),
        })
    }
}

/// The key in this file that the certificate is for.
fn certified_key(file: &Path, certificate: &[u8]) -> Result<Vec<u8>, TlsError> {
    let keys = text_file::read_pem(file).map_err(TlsError::NoKeys)?;
    Certificate::read(&String::from_utf8_lossy(certificate))
        .and_then(|certificate| certificate.key_among(keys.as_bytes()))
        .map(|key| key.expose().into_bytes())
        .ok_or(TlsError::Uncertified)
}

/// That of a chain's first certificate.
pub(super) fn fingerprint_of(chain: &[CertificateDer<'_>]) -> Option<Fingerprint> {
    let sum = digest(&SHA256, chain.first()?);
    sum.as_ref().try_into().ok().map(Fingerprint)
}

/// How the connections of this node are secured. Cheap to clone; clones follow the directory together.
#[derive(Clone)]
pub struct Tls(Option<Arc<Source>>);

struct Source {
    dir: PathBuf,
    keys: Option<PathBuf>,
    /// The node's.
    name: String,
    now: watch::Sender<Arc<Credentials>>,
    /// Where clients reach the node.
    host: OnceLock<ServerName<'static>>,
    proofs: Proofs,
    mode: TlsMode,
}

impl Tls {
    /// Without TLS: everything is sent in plain text.
    pub const OFF: Self = Self(None);

    /// With the certificates in a directory, which must be those of the node with this name.
    ///
    /// # Errors
    /// If they are not there, or cannot be used.
    pub fn open(dir: &Path, name: &str, mode: TlsMode) -> Result<Self, TlsError> {
        Self::with_keys(dir, None, name, mode)
    }

    /// Like [`Self::open`], for a node that may have its own keys in a file elsewhere.
    ///
    /// # Errors
    /// Also if none of them is certified.
    pub fn with_keys(
        dir: &Path,
        keys: Option<&Path>,
        name: &str,
        mode: TlsMode,
    ) -> Result<Self, TlsError> {
        let credentials = Credentials::new(Files::read(dir, keys, name)?, Some(name));
        let credentials = credentials.map_err(|source| TlsError::Unusable {
            dir: dir.to_owned(),
            source,
        })?;
        tracing::info!(subject = %credentials.subject, "TLS is on");
        Ok(Self(Some(Arc::new(Source {
            dir: dir.to_owned(),
            keys: keys.map(Path::to_owned),
            name: name.to_owned(),
            now: watch::Sender::new(Arc::new(credentials)),
            host: OnceLock::new(),
            proofs: Proofs::default(),
            mode,
        }))))
    }

    /// Clients reach the node at this HOST:PORT, so a renewed certificate must not drop the host.
    pub fn advertise(&self, address: &str) {
        let (host, _) = address.rsplit_once(':').unwrap_or_default();
        let host = ServerName::try_from(host.trim_matches(['[', ']']).to_owned());
        if let (Some(source), Ok(host)) = (&self.0, host) {
            let _first = source.host.set(host);
        }
    }

    /// Closes the connections that the node with this name has opened.
    pub fn disconnect(&self, name: &str) {
        if let Some(source) = &self.0 {
            source.proofs.disconnect(name);
        }
    }

    /// None if everything is sent in plain text.
    #[must_use]
    pub fn mode(&self) -> Option<TlsMode> {
        self.0.as_ref().map(|source| source.mode)
    }

    /// Whom the node's certificate names, and when it expires; none without TLS.
    #[must_use]
    pub fn certificate(&self) -> Option<(Subject, Timestamp)> {
        let now = self.now()?;
        let expires =
            Certificate::read(&String::from_utf8_lossy(&now.files.certificate))?.expires()?;
        let millis = expires.duration_since(UNIX_EPOCH).ok()?.as_millis();
        Some((now.subject.clone(), Timestamp(u64::try_from(millis).ok()?)))
    }

    /// That of the node's certificate, once it is another than the `known` one. None without TLS.
    pub async fn next_fingerprint(&self, known: Option<Fingerprint>) -> Option<Fingerprint> {
        let mut credentials = self.0.as_ref()?.now.subscribe();
        let changed = credentials.wait_for(|now| now.fingerprint() != known);
        changed.await.ok()?.fingerprint()
    }

    /// What new connections use; none without TLS.
    pub(super) fn now(&self) -> Option<Arc<Credentials>> {
        self.0
            .as_ref()
            .map(|source| Arc::clone(&source.now.borrow()))
    }

    /// The cluster that the certificate is of; none without TLS.
    #[must_use]
    pub fn realm(&self) -> Option<Realm> {
        self.now().map(|now| now.subject.realm.clone())
    }

    /// Has a connection that was made with some credentials end when what its other end has shown is not believed any
    /// more.
    pub(super) fn watch_over<S>(
        &self,
        stream: S,
        chain: Option<Vec<CertificateDer<'static>>>,
        shown: Shown,
        used: &Arc<Credentials>,
    ) -> Proven<S> {
        let proofs = self.0.as_ref().map(|source| &source.proofs);
        let newer = || self.now().filter(|now| !Arc::ptr_eq(now, used));
        Proven::new(stream, chain, shown, proofs, newer)
    }

    /// Follows the directory until cancelled.
    pub async fn follow(self, stop: CancellationToken) {
        let Some(source) = self.0 else {
            return stop.cancelled().await;
        };
        let used = source.now.borrow().files.clone();
        let from = Arc::clone(&source);
        let read = move || Files::read(&from.dir, from.keys.as_deref(), &from.name);
        let take = |files| {
            let credentials = source.credentials(files)?;
            source.now.send_replace(Arc::new(credentials));
            Ok(())
        };
        let following = reload::keep_current("certificates", used, read, take, stop.clone());
        tokio::join!(following, review(&source, stop));
    }
}

impl Source {
    /// What files make that are to replace those in use.
    fn credentials(&self, files: Files) -> Result<Credentials, TlsError> {
        let old = Arc::clone(&self.now.borrow());
        let made = Credentials::new(files, Some(&self.name)).and_then(|made| {
            // The others would not know this node any more.
            if made.subject.realm != old.subject.realm {
                let own = Box::new(old.subject.realm.clone());
                let found = Box::new(made.subject.realm);
                return Err(Unusable::OtherCluster { found, own });
            }
            match self.host.get() {
                Some(host) if old.covers(host) && !made.covers(host) => {
                    Err(Unusable::LacksHost(host.to_str().into_owned()))
                }
                Some(_) | None => Ok(made),
            }
        });
        made.map_err(|source| TlsError::Unusable {
            dir: self.dir.clone(),
            source,
        })
    }
}

/// Closes connections whose certificates are not believed any more: after each change, and every [`REVIEW`].
async fn review(source: &Arc<Source>, stop: CancellationToken) {
    let mut news = source.now.subscribe();
    while stop
        .run_until_cancelled(timeout(REVIEW, news.changed()))
        .await
        .is_some()
    {
        let credentials = Arc::clone(&news.borrow_and_update());
        let source = Arc::clone(source);
        // Some 0.1 ms for each connection.
        let reviewing = tokio::task::spawn_blocking(move || source.proofs.review(&credentials));
        if let Ok(closed @ 1..) = reviewing.await {
            tracing::info!(
                closed,
                "closing connections whose certificates are no longer trusted"
            );
        }
    }
}

/// Whom a certificate speaks for.
///
/// # Errors
/// If it is none, or has not exactly one URI.
pub(super) fn subject_of(certificate: &CertificateDer<'_>) -> Result<Subject, Unusable> {
    let parsed =
        webpki::EndEntityCert::try_from(certificate).map_err(|_| Unusable::NoCertificate)?;
    let mut names = parsed.valid_uri_names();
    match (names.next(), names.next()) {
        (Some(name), None) => Ok(name.parse::<Subject>()?),
        (None | Some(_), _) => Err(Unusable::Nameless),
    }
}

/// Opens connections to nodes of this cluster. A node that is another than it should be is refused, and told of.
pub(super) fn connector(
    tls: Tls,
    expected: Expected,
) -> impl tower::Service<
    Uri,
    Response = TokioIo<Gathered<Proven<TlsStream<TcpStream>>>>,
    Error = StdError,
    Future: Send,
> + Send
+ 'static {
    let mut tcp = HttpConnector::new();
    tcp.enforce_http(false);
    tcp.set_nodelay(true);
    let refused = Arc::new(Throttle::new());
    tower::service_fn(move |to: Uri| {
        let (tcp, expected, refused) = (tcp.clone(), Arc::clone(&expected), Arc::clone(&refused));
        let tls = tls.clone();
        async move {
            let credentials = tls.now().ok_or("TLS is off")?;
            let peer = to.authority().map(ToString::to_string);
            let stream = tcp.oneshot(to).await?.into_inner();
            let stream = credentials.connect(stream, Port::Peers, expected()).await;
            if let Err(error) = &stream
                && let Some(times) = refused.happened()
            {
                tracing::warn!(peer, times, "no connection to a peer: {error}");
            }
            let stream = stream?;
            let shown = stream.get_ref().1.peer_certificates().map(<[_]>::to_vec);
            let stream = tls.watch_over(stream, shown, Shown::ByCallee, &credentials);
            Ok::<_, StdError>(TokioIo::new(Gathered::new(stream)))
        }
    })
}

impl Credentials {
    /// Makes TLS of a connection to a node of this cluster.
    ///
    /// # Errors
    /// If it is another node than the expected one, or none of this cluster.
    pub(super) async fn connect(
        &self,
        stream: TcpStream,
        port: Port,
        expected: Option<String>,
    ) -> io::Result<TlsStream<TcpStream>> {
        let config = self.client(port, expected).map_err(io::Error::other)?;
        // Who it is stands in the certificate's URI; addresses may change.
        let anywhere = ServerName::from(Ipv4Addr::UNSPECIFIED);
        TlsConnector::from(Arc::new(config))
            .connect(anywhere, stream)
            .await
    }
}

/// Connects to the HTTP port of the node with this name and these certificates.
///
/// # Errors
/// If the certificates cannot be used, or somebody else answers.
pub async fn connect_to_self(
    dir: &Path,
    keys: Option<&Path>,
    name: &str,
    stream: TcpStream,
) -> anyhow::Result<TlsStream<TcpStream>> {
    // A name with a placeholder would need DNS. Any certificate of a shared directory lets this program ask.
    let any = fs::read_dir(dir)?
        .flatten()
        .find_map(|file| Some(file.file_name().to_str()?.strip_suffix(".key")?.to_owned()));
    let any = any.filter(|_| name.contains('{'));
    let credentials = Credentials::new(
        Files::read(dir, keys, any.as_deref().unwrap_or(name))?,
        None,
    )?;
    let own = any.is_none().then(|| credentials.subject.name().to_owned());
    Ok(credentials.connect(stream, Port::Http, own).await?)
}

#[cfg(test)]
mod tests;
