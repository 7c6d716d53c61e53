//! How a client proves who it is, and finds out whether it speaks with its cluster.
//!
//! Invariant: files are read whenever a connection opens, and a token's for every call, so that new ones
//! need no restart. A secret is never shown.

use std::{
    fmt, io,
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, Instant},
};

use hyper_util::{client::legacy::connect::HttpConnector, rt::TokioIo};
use lockstep_text_io::file as text_file;
use parking_lot::Mutex;
use rustls::{
    CertificateError, RootCertStore,
    client::Resumption,
    pki_types::{CertificateDer, PrivateKeyDer, ServerName, pem::PemObject as _},
    version::TLS13,
};
use tokio::{io::AsyncReadExt as _, net::TcpStream};
use tokio_rustls::{TlsConnector, client::TlsStream};
use tonic::{
    Request, Status,
    codegen::StdError,
    metadata::{Ascii, MetadataValue},
    service::Interceptor,
    transport::Uri,
};
use tower::ServiceExt as _;

use crate::{
    config::ClientConfig,
    trace::{TRACEPARENT, traceparent},
};

/// How long a refused token is tried again, in case its file is renewed late.
const RENEWAL_GRACE: Duration = Duration::from_secs(30);

/// Why a client cannot prove who it is, or whom it speaks with.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SecurityError {
    /// A file cannot be read.
    #[error("{} cannot be read: {why}", path.display())]
    Unreadable {
        /// The path.
        path: PathBuf,
        /// The system's words.
        why: String,
    },
    /// A file has something else.
    #[error("{} has no {what}", path.display())]
    Lacks {
        /// The path.
        path: PathBuf,
        /// What should be there.
        what: &'static str,
    },
    /// A certificate without its key, or the other way round, or without an authority.
    #[error(
        "a client's certificate needs its key and the cluster's CA certificate: give all three (for lockstepctl: --cert, --cert-key and --ca)"
    )]
    Incomplete,
    /// The certificate is another key's.
    #[error("the certificate in {} does not fit its key: {why}", path.display())]
    Misfit {
        /// Of the certificate.
        path: PathBuf,
        /// The reason.
        why: String,
    },
    /// The node does not accept this client's credentials, or this client not the node's. Retrying does not help.
    #[error("{0}")]
    Handshake(String),
}

/// The files that connections use.
#[derive(Clone, Debug)]
pub(crate) struct Security {
    authority: PathBuf,
    /// The client's certificate and its key.
    own: Option<(PathBuf, PathBuf)>,
}

impl Security {
    /// None if connections are in plain text.
    ///
    /// # Errors
    /// If a file is missing, or not what it should be.
    pub(crate) fn of(config: &ClientConfig) -> Result<Option<Self>, SecurityError> {
        let own = match (&config.certificate, &config.key) {
            (None, None) => None,
            (Some(certificate), Some(key)) => Some((certificate.clone(), key.clone())),
            (Some(_), None) | (None, Some(_)) => return Err(SecurityError::Incomplete),
        };
        let security = match (&config.authority, own) {
            (None, None) => return Ok(None),
            (None, Some(_)) => return Err(SecurityError::Incomplete),
            (Some(authority), own) => Self {
                authority: authority.clone(),
                own,
            },
        };
        security.read()?;
        Ok(Some(security))
    }

    fn read(&self) -> Result<rustls::ClientConfig, SecurityError> {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(certificates(&self.authority)?);
        #[expect(deprecated, reason = "ring is the only provider of the workspace")]
        let provider = rustls::crypto::ring::default_provider();
        let builder = rustls::ClientConfig::builder_with_provider(Arc::new(provider))
            .with_protocol_versions(&[&TLS13])
            .map_err(|error| SecurityError::Handshake(error.to_string()))?
            .with_root_certificates(roots);
        let mut config = match &self.own {
            None => builder.with_no_client_auth(),
            Some((path, key)) => {
                let secret =
                    PrivateKeyDer::from_pem_slice(read(key, text_file::read_pem)?.as_bytes());
                let secret = secret.map_err(|_| SecurityError::Lacks {
                    path: key.clone(),
                    what: "private key in PEM",
                })?;
                let built = builder.with_client_auth_cert(certificates(path)?, secret);
                built.map_err(|error| SecurityError::Misfit {
                    path: path.clone(),
                    why: error.to_string(),
                })?
            }
        };
        config.alpn_protocols = vec![b"h2".to_vec()];
        config.resumption = Resumption::disabled();
        Ok(config)
    }

    /// Opens connections.
    pub(crate) fn connector(
        &self,
    ) -> impl tower::Service<
        Uri,
        Response = TokioIo<TlsStream<TcpStream>>,
        Error = StdError,
        Future: Send,
    >
    + Send
    + 'static
    + use<> {
        let mut tcp = HttpConnector::new();
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        let security = self.clone();
        tower::service_fn(move |to: Uri| {
            let (tcp, security) = (tcp.clone(), security.clone());
            async move {
                // The brackets of an IPv6 address are the URI's.
                let host = to.host().unwrap_or_default().trim_matches(['[', ']']);
                let name = ServerName::try_from(host.to_owned())?;
                let connector = TlsConnector::from(Arc::new(security.read()?));
                let stream = tcp.oneshot(to).await?.into_inner();
                match connector.connect(name, stream).await {
                    Ok(stream) => Ok::<_, StdError>(TokioIo::new(stream)),
                    Err(error) => Err(security.explain(&error)),
                }
            }
        })
    }

    /// Why the node at `address` refuses this client's certificate, if it does. In TLS 1.3 it says so only after the
    /// handshake, and HTTP/2 often reports no more than a closed connection. So this listens on a connection of its own.
    pub(crate) async fn certificate_refusal(&self, address: Uri) -> Option<String> {
        let mut stream = self.connector().oneshot(address).await.ok()?.into_inner();
        let error = stream.read_u8().await.err()?;
        let alert = error.get_ref()?.downcast_ref::<rustls::Error>()?;
        matches!(alert, rustls::Error::AlertReceived(_)).then(|| {
            format!("the node does not accept this client's certificate ({alert}): is it of this cluster, and still valid?")
        })
    }

    /// What to do about a handshake that failed. A connection that merely broke is no [`SecurityError`].
    fn explain(&self, error: &io::Error) -> StdError {
        let authority = self.authority.display();
        let inner = error
            .get_ref()
            .and_then(|inner| inner.downcast_ref::<rustls::Error>());
        let words = match inner {
            Some(rustls::Error::InvalidCertificate(
                CertificateError::UnknownIssuer | CertificateError::BadSignature,
            )) => format!(
                "the node's certificate is not signed by the CA in {authority}: is that this cluster's CA?"
            ),
            Some(rustls::Error::InvalidCertificate(
                CertificateError::Expired | CertificateError::ExpiredContext { .. },
            )) => "the node's certificate has expired: give the node a new one".to_owned(),
            Some(rustls::Error::InvalidCertificate(
                error @ CertificateError::NotValidForNameContext { .. },
            )) => format!("{error}: issue it for the address that clients use"),
            Some(rustls::Error::InvalidMessage(_)) => {
                "the node does not speak TLS: connect without a CA certificate, or set tls_dir there"
                    .to_owned()
            }
            Some(_) => format!("no TLS connection: {error}"),
            None => return format!("no TLS connection: {error}").into(),
        };
        SecurityError::Handshake(words).into()
    }
}

/// The text of a file, however an editor has saved it.
fn read(path: &Path, read: fn(&Path) -> io::Result<String>) -> Result<String, SecurityError> {
    read(path).map_err(|error| SecurityError::Unreadable {
        path: path.to_owned(),
        why: error.to_string(),
    })
}

fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, SecurityError> {
    let pem = read(path, text_file::read_pem)?;
    let found = CertificateDer::pem_slice_iter(pem.as_bytes()).collect::<Result<Vec<_>, _>>();
    found
        .ok()
        .filter(|found| !found.is_empty())
        .ok_or_else(|| SecurityError::Lacks {
            path: path.to_owned(),
            what: "certificate in PEM",
        })
}

/// Adds the token and the trace context to every call, where there are any.
#[derive(Clone)]
pub(crate) struct Bearer(Option<Arc<Token>>);

struct Token {
    /// None if the token was given as text.
    file: Option<PathBuf>,
    read: Mutex<MetadataValue<Ascii>>,
    /// When it was first and last refused.
    refused: Mutex<Option<(Instant, Instant)>>,
}

impl fmt::Debug for Bearer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let file = self.0.as_ref().map(|token| &token.file);
        f.debug_tuple("Bearer").field(&file).finish()
    }
}

impl Bearer {
    /// Of the token in a file.
    ///
    /// # Errors
    /// If there is none.
    pub(crate) fn of(config: &ClientConfig) -> Result<Self, SecurityError> {
        let Some(file) = config.token_file.clone() else {
            return Ok(Self(None));
        };
        Ok(Self::new(token(&file)?, Some(file)))
    }

    /// Of a token that never changes.
    ///
    /// # Errors
    /// If the text is no token.
    pub(crate) fn fixed(text: &str) -> Result<Self, SecurityError> {
        Ok(Self::new(header(text, Path::new("the given text"))?, None))
    }

    fn new(header: MetadataValue<Ascii>, file: Option<PathBuf>) -> Self {
        Self(Some(Arc::new(Token {
            file,
            read: Mutex::new(header),
            refused: Mutex::default(),
        })))
    }

    /// Notes that a node has refused the token. True while a new one is worth waiting for.
    pub(crate) fn awaits_renewal(&self, now: Instant) -> bool {
        let Some(token) = self.0.as_ref().filter(|token| token.file.is_some()) else {
            return false;
        };
        let mut refused = token.refused.lock();
        let ongoing = refused.filter(|(_, last)| now - *last < RENEWAL_GRACE);
        let first = ongoing.map_or(now, |(first, _)| first);
        *refused = Some((first, now));
        now - first < RENEWAL_GRACE
    }
}

impl Interceptor for Bearer {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        if let Some(Ok(context)) =
            traceparent(&tracing::Span::current()).map(MetadataValue::try_from)
        {
            request.metadata_mut().insert(TRACEPARENT, context);
        }
        let Some(token) = &self.0 else {
            return Ok(request);
        };
        let mut read = token.read.lock();
        // While the file is being replaced, the old one may still be good.
        if let Some(Ok(value)) = token.file.as_deref().map(self::token)
            && value != *read
        {
            *token.refused.lock() = None;
            *read = value;
        }
        let metadata = request.metadata_mut();
        metadata.insert("authorization", read.clone());
        Ok(request)
    }
}

/// A node takes 16 KiB of headers. Beyond that HTTP/2 refuses the call, which looks like an outage.
const MAX_TOKEN_BYTES: usize = 16_000;

fn token(file: &Path) -> Result<MetadataValue<Ascii>, SecurityError> {
    header(&read(file, text_file::read)?, file)
}

/// The value of the header `authorization`. Errors name `file` as the token's source.
fn header(text: &str, file: &Path) -> Result<MetadataValue<Ascii>, SecurityError> {
    if text.trim().len() > MAX_TOKEN_BYTES {
        return Err(SecurityError::Lacks {
            path: file.to_owned(),
            what: "token of at most 16,000 bytes: get one with fewer groups",
        });
    }
    let value = format!("Bearer {}", text.trim()).parse::<MetadataValue<Ascii>>();
    let mut value = value
        .ok()
        .filter(|_| !text.trim().is_empty())
        .ok_or_else(|| SecurityError::Lacks {
            path: file.to_owned(),
            what: if text.trim().contains('\n') {
                "single token: it has several lines"
            } else {
                "token"
            },
        })?;
    value.set_sensitive(true);
    Ok(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_that_is_never_renewed_is_given_up() {
        let bearer = Bearer(Some(Arc::new(Token {
            file: Some(PathBuf::new()),
            read: Mutex::new(MetadataValue::from_static("Bearer old")),
            refused: Mutex::default(),
        })));
        let start = Instant::now();
        let waits = [0, 29, 31, 50, 500]
            .map(|seconds| bearer.awaits_renewal(start + Duration::from_secs(seconds)));
        assert_eq!(waits, [true, true, false, false, true]);
        assert!(!Bearer(None).awaits_renewal(start));
    }
}
