//! A certificate, its key and the authorities that are believed, and the configurations made of them.
//!
//! Invariant: they are made together, and no handshake is abbreviated: a resumed session would bring back a
//! certificate without asking whether it is still believed.

use std::sync::Arc;

use lockstep_model::{
    meta::certificates::Fingerprint,
    subject::{Realm, Role, Subject, SubjectError},
};
use rustls::{
    ClientConfig, RootCertStore, ServerConfig,
    client::Resumption,
    crypto::{CryptoProvider, ring},
    pki_types::{
        CertificateDer, CertificateRevocationListDer, PrivateKeyDer, ServerName, UnixTime,
        pem::PemObject as _,
    },
    server::{
        NoServerSessionStorage, VerifierBuilderError, WebPkiClientVerifier,
        danger::ClientCertVerifier,
    },
    sign::CertifiedKey,
    version::TLS13,
};

use super::{
    Files,
    client_ports::{CertificateResolver, ClientPortsCertificate},
    fingerprint_of,
    proof::{Proof, Shown},
    subject_of,
    verify::NodeVerifier,
};

/// What is spoken behind a listener, and who must show a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Port {
    /// gRPC. A certificate is read if there is one.
    Clients,
    /// gRPC between nodes: without a certificate there is no connection.
    Peers,
    /// HTTP/1.1, for probes and scrapers.
    Http,
    /// The Redis protocol.
    Redis,
}

/// Why files make no configuration.
#[derive(Debug, thiserror::Error)]
pub enum Unusable {
    /// Not a certificate.
    #[error("tls.crt has no certificate in PEM")]
    NoCertificate,
    /// Not a key.
    #[error("tls.key has no private key in PEM")]
    NoKey,
    /// No authority.
    #[error("ca.crt has no certificate in PEM, or ca.crl is not valid: {0}")]
    NoAuthority(#[from] VerifierBuilderError),
    /// One of the authorities cannot be read. Without it, who is of it would be locked out.
    #[error("ca.crt has something that is no certificate in PEM, or half of one")]
    NotAllAuthorities,
    /// The revocations cannot be read.
    #[error("ca.crl is not a certificate revocation list in PEM")]
    NoRevocations,
    /// The certificate for the client ports cannot be used.
    #[error(
        "the certificate in client-ports.pem {0}: the file must have the certificate, its intermediates and its key"
    )]
    ClientPorts(&'static str),
    /// Nobody, or more than one.
    #[error(
        "the certificate must have one URI, which says whose it is: `lockstepctl certs issue` makes such"
    )]
    Nameless,
    /// The URI does not say whose it is.
    #[error("the certificate does not say whose it is: {0}")]
    Subject(#[from] SubjectError),
    /// It is somebody else's.
    #[error(
        "the certificate is of {found}, but this is node {name:?}: give each node its own, or correct its name"
    )]
    SomebodyElses {
        /// Whose it is.
        found: Box<Subject>,
        /// This node's name.
        name: String,
    },
    /// It is of another cluster than the one before.
    #[error(
        "the certificate is of {found}, but this node's was of {own}: make new authorities for the same cluster \
         (`lockstepctl certs init --cluster {}`)",
        own.cluster()
    )]
    OtherCluster {
        /// The certificate's.
        found: Box<Realm>,
        /// The node's.
        own: Box<Realm>,
    },
    /// Nobody would accept it from a server.
    #[error(
        "tls.crt is not valid for a server ({0}): a node's certificate needs the usages serverAuth and clientAuth"
    )]
    NoServer(rustls::Error),
    /// It lacks a host that the one before has.
    #[error(
        "tls.crt is no longer valid for {0}, where clients reach this node: issue it with `--address {0}`"
    )]
    LacksHost(String),
    /// It is not valid, or the key is not its key.
    #[error("tls.crt does not fit tls.key or ca.crt, or is not valid now: {0}")]
    Misfit(#[from] rustls::Error),
}

/// What a node shows, and whom it believes.
pub(in crate::net::transport) struct Credentials {
    /// Of which all this was made.
    pub(super) files: Files,
    pub(in crate::net::transport) subject: Subject,
    clients: Arc<ServerConfig>,
    peers: Arc<ServerConfig>,
    http: Arc<ServerConfig>,
    redis: Arc<ServerConfig>,
    callers: Arc<dyn ClientCertVerifier>,
    roots: Arc<RootCertStore>,
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
}

impl Credentials {
    pub(super) fn fingerprint(&self) -> Option<Fingerprint> {
        fingerprint_of(&self.chain)
    }

    /// Of the node with this name, if one is given.
    pub(super) fn new(files: Files, name: Option<&str>) -> Result<Self, Unusable> {
        let chain: Vec<_> = CertificateDer::pem_slice_iter(&files.certificate)
            .collect::<Result<_, _>>()
            .map_err(|_| Unusable::NoCertificate)?;
        let (leaf, between) = chain.split_first().ok_or(Unusable::NoCertificate)?;
        let key = PrivateKeyDer::from_pem_slice(&files.key).map_err(|_| Unusable::NoKey)?;
        let mut roots = RootCertStore::empty();
        for authority in CertificateDer::pem_slice_iter(&files.authorities) {
            let authority = authority.map_err(|_| Unusable::NotAllAuthorities)?;
            let added = roots.add(authority);
            added.map_err(|_| Unusable::NotAllAuthorities)?;
        }
        let roots = Arc::new(roots);
        let revoked = revocations(&files.revocations)?;
        // An authority without a list has revoked nothing.
        let verifier = || {
            WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), provider())
                .with_crls(revoked.clone())
                .allow_unknown_revocation_status()
        };
        let mandatory = verifier().build()?;
        let optional = verifier().allow_unauthenticated().build()?;
        // What peers would refuse is not taken into use.
        mandatory.verify_client_cert(leaf, between, UnixTime::now())?;
        let subject = subject_of(leaf)?;
        if subject.role != Role::Node || name.is_some_and(|name| name != subject.name()) {
            return Err(Unusable::SomebodyElses {
                found: Box::new(subject),
                name: name.unwrap_or_default().to_owned(),
            });
        }
        let node = Arc::new(CertifiedKey::from_der(
            chain.clone(),
            key.clone_key(),
            &provider(),
        )?);
        let client_ports = ClientPortsCertificate::parse(&files)?;
        let server = |port, verifier| {
            let resolver = CertificateResolver {
                port,
                node: Arc::clone(&node),
                client_ports: client_ports.clone(),
            };
            server(resolver, verifier)
        };
        let made = Self {
            clients: server(Port::Clients, Arc::clone(&optional))?,
            peers: server(Port::Peers, Arc::clone(&mandatory))?,
            redis: server(Port::Redis, Arc::clone(&optional))?,
            http: server(Port::Http, optional)?,
            callers: mandatory,
            files,
            subject,
            roots,
            chain,
            key,
        };
        let (leaf, between) = made.chain.split_first().ok_or(Unusable::NoCertificate)?;
        let as_server = made.verifier(None).verify(leaf, between, UnixTime::now());
        as_server.map_err(Unusable::NoServer)?;
        Ok(made)
    }

    /// Whether clients that call this host accept the certificate.
    pub(super) fn covers(&self, host: &ServerName<'_>) -> bool {
        let leaf = self.chain.first().map(webpki::EndEntityCert::try_from);
        let leaf = leaf.and_then(Result::ok);
        leaf.is_some_and(|leaf| leaf.verify_is_valid_for_subject_name(host).is_ok())
    }

    /// For connections that are accepted.
    pub(in crate::net::transport) fn server(&self, port: Port) -> Arc<ServerConfig> {
        Arc::clone(match port {
            Port::Clients => &self.clients,
            Port::Peers => &self.peers,
            Port::Http => &self.http,
            Port::Redis => &self.redis,
        })
    }

    /// For a connection to a node of the same cluster, or to the one with this name.
    pub(super) fn client(
        &self,
        port: Port,
        expected: Option<String>,
    ) -> Result<ClientConfig, rustls::Error> {
        let verifier = self.verifier(expected);
        let mut config = ClientConfig::builder_with_provider(provider())
            .with_protocol_versions(&[&TLS13])?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier))
            .with_client_auth_cert(self.chain.clone(), self.key.clone_key())?;
        config.alpn_protocols = protocols(port);
        config.resumption = Resumption::disabled();
        config.enable_sni = false;
        Ok(config)
    }

    fn verifier(&self, expected: Option<String>) -> NodeVerifier {
        NodeVerifier {
            roots: Arc::clone(&self.roots),
            callers: Arc::clone(&self.callers),
            realm: self.subject.realm.clone(),
            expected,
            algorithms: provider().signature_verification_algorithms,
        }
    }

    /// Whether a connection could be opened with what its other end has shown.
    pub(super) fn believe(&self, proof: &Proof) -> bool {
        let Some((leaf, between)) = proof.chain.split_first() else {
            return true;
        };
        let now = UnixTime::now();
        match proof.shown {
            Shown::ByCaller => {
                let verified = self.callers.verify_client_cert(leaf, between, now);
                verified.is_ok()
            }
            Shown::ByCallee => {
                let verified = self.verifier(None).verify(leaf, between, now);
                verified.is_ok()
            }
        }
    }
}

fn revocations(pem: &[u8]) -> Result<Vec<CertificateRevocationListDer<'static>>, Unusable> {
    let lists: Result<Vec<_>, _> = CertificateRevocationListDer::pem_slice_iter(pem).collect();
    lists
        .ok()
        .filter(|lists| pem.is_empty() || !lists.is_empty())
        .ok_or(Unusable::NoRevocations)
}

fn server(
    resolver: CertificateResolver,
    verifier: Arc<dyn ClientCertVerifier>,
) -> Result<Arc<ServerConfig>, rustls::Error> {
    let port = resolver.port;
    let mut config = ServerConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&TLS13])?
        .with_client_cert_verifier(verifier)
        .with_cert_resolver(Arc::new(resolver));
    config.alpn_protocols = protocols(port);
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(Arc::new(config))
}

fn protocols(port: Port) -> Vec<Vec<u8>> {
    let protocol: &[u8] = match port {
        Port::Clients | Port::Peers | Port::Redis => b"h2",
        Port::Http => b"http/1.1",
    };
    vec![protocol.to_owned()]
}

/// The only cryptography here.
#[expect(deprecated, reason = "ring is the only provider of the workspace")]
pub(super) fn provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}
