//! What the client ports offer by `spec.tls.clientPorts`: the owner's certificate, and plain text.
//!
//! Invariant: nodes get a copy of the owner's certificate, and only one that clients would accept. So a Secret that is
//! deleted or spoiled changes nothing, not even for a pod that restarts.

use std::time::{Duration, SystemTime};

use lockstep_authority::{Certificate, outside::client_identity};
use lockstep_model::text::decode_pem;
use pem::{EncodeConfig, LineEnding, Pem};
use rustls::{
    client::verify_server_name,
    pki_types::{CertificateDer, ServerName, pem::PemObject as _},
    server::ParsedCertificate,
};

use super::{CertificateError, Key, Seen, Valid, internal_host, service_host};
use crate::{controllers::cluster::build::AUTHORITIES, secret::Files};

/// How often the owner's Secret is read. Secrets are not watched, so no event tells of a renewal.
pub(crate) const RECHECK: Duration = Duration::from_secs(60);
/// The largest entry of the owner's Secret. `envFrom` makes a variable of a user's `ca.crt`, and Linux starts no program
/// with one of 128 KiB.
const MAX_ENTRY_BYTES: usize = 64 << 10;

// Entries of the operator's Secrets. Nodes read the first two.
const IDENTITY: &str = "client-ports.pem";
const EXCEPT: &str = "client-ports.except";
const HOST: &str = "client-ports.host";
const CA: &str = "client-ports.ca";
const PLAIN_TEXT: &str = "client-ports.plain-text";

/// What is in force, which may lag behind the spec.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct ClientPortsState {
    /// The owner's certificate, its chain and its key.
    identity: Option<Key>,
    /// A host that it is valid for.
    pub host: Option<String>,
    /// The CAs that verify it, in PEM; empty without it.
    pub authorities: String,
    /// Every node accepts plain text from clients.
    pub accepts_plain_text: bool,
}

impl ClientPortsState {
    /// From the Secret of the nodes or of the operator.
    pub(crate) fn read(files: &Files) -> Self {
        Self {
            identity: files.get(IDENTITY).cloned().map(Key),
            host: files.get(HOST).cloned(),
            authorities: files.get(CA).cloned().unwrap_or_default(),
            accepts_plain_text: files.contains_key(PLAIN_TEXT),
        }
    }

    /// The entries that users' Secrets are derived from.
    pub(crate) fn public_entries(&self) -> Files {
        let mut files = Files::new();
        if let Some(host) = &self.host {
            files.insert(HOST.to_owned(), host.clone());
            files.insert(CA.to_owned(), self.authorities.clone());
        }
        if self.accepts_plain_text {
            files.insert(PLAIN_TEXT.to_owned(), true.to_string());
        }
        files
    }

    /// The entries of the nodes' Secret.
    pub(crate) fn node_entries(&self, valid: &Valid) -> Files {
        let mut files = self.public_entries();
        if let Some(identity) = &self.identity {
            files.insert(IDENTITY.to_owned(), identity.0.clone());
            files.insert(
                EXCEPT.to_owned(),
                internal_host(&valid.name, &valid.namespace),
            );
        }
        files
    }

    /// What nodes have to reload when it changes.
    pub(super) fn identity(&self) -> &str {
        self.identity.as_ref().map_or("", |identity| &identity.0)
    }
}

/// Why the owner's Secret is not used.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Defect {
    /// There is none.
    #[error("does not exist: create it in the cluster's namespace")]
    Missing,
    /// An entry is too large.
    #[error("has a {0} of over 64 KiB: keep only what this certificate needs")]
    TooLarge(&'static str),
    /// Certificate and key make no pair.
    #[error("needs a matching tls.crt and tls.key: tls.crt {0}")]
    NoPair(&'static str),
    /// It is for other hosts.
    #[error(
        "has a certificate that is not valid for {0}: set spec.tls.clientPorts.host to one of its subject alternative names"
    )]
    OtherHost(String),
    /// It has expired.
    #[error("has a certificate that has expired: renew it")]
    Expired,
    /// Clients would refuse it.
    #[error(
        "has a certificate that clients cannot verify: put its intermediates after it in tls.crt, and its root into ca.crt unless that is public. It must be valid now, for servers, and not be a CA itself"
    )]
    Unverified,
}

/// The state that the spec asks for. If its certificate cannot be used, the one before stays, and the error says why.
pub(super) fn renew(
    valid: &Valid,
    seen: &Seen,
    now: SystemTime,
) -> (ClientPortsState, Option<CertificateError>) {
    let (wanted, before) = (valid.client_ports(), &seen.held.client_ports);
    let host = wanted
        .host
        .unwrap_or_else(|| service_host(&valid.name, &valid.namespace));
    let (mut state, error) = match wanted.secret_name {
        None => (ClientPortsState::default(), None),
        Some(secret) => match verify(seen.given.get(&secret), host, now) {
            Ok(state) => (state, None),
            Err(defect) => (
                before.clone(),
                Some(CertificateError::ClientPorts { secret, defect }),
            ),
        },
    };
    // Users move to plain text after the last pod of a roll, and back to TLS before the first.
    state.accepts_plain_text = wanted.encrypted_by_mesh && !seen.some_pod_requires_tls;
    (state, error)
}

fn verify(
    files: Option<&Files>,
    host: String,
    now: SystemTime,
) -> Result<ClientPortsState, Defect> {
    let files = files.ok_or(Defect::Missing)?;
    let entry = |name: &'static str| match files.get(name) {
        Some(text) if text.len() > MAX_ENTRY_BYTES => Err(Defect::TooLarge(name)),
        Some(text) => Ok(decode_pem(text.as_bytes()).unwrap_or_default()),
        None => Ok(String::new()),
    };
    let identity = format!(
        "{}\n{}\n",
        entry("tls.crt")?.trim(),
        entry("tls.key")?.trim()
    );
    let parsed = client_identity(&identity).map_err(Defect::NoPair)?;
    if !parsed.cert.first().is_some_and(|leaf| covers(leaf, &host)) {
        return Err(Defect::OtherHost(host));
    }
    let certificate = Certificate::read(&identity).ok_or(Defect::Unverified)?;
    if certificate.expires().is_some_and(|end| end < now) {
        return Err(Defect::Expired);
    }
    let public = webpki_root_certs::TLS_SERVER_ROOT_CERTS;
    let authorities = authorities(&certificate, &entry(AUTHORITIES)?, public, now)?;
    Ok(ClientPortsState {
        identity: Some(Key(identity)),
        host: Some(host),
        authorities,
        accepts_plain_text: false,
    })
}

fn covers(leaf: &CertificateDer<'_>, host: &str) -> bool {
    let both = ParsedCertificate::try_from(leaf)
        .ok()
        .zip(ServerName::try_from(host).ok());
    both.is_some_and(|(leaf, host)| verify_server_name(&leaf, &host).is_ok())
}

/// The `given` CAs, and the `public` ones that verify the certificate: ACME issuers write no `ca.crt`, and a client that
/// is handed a CA file trusts nothing else.
fn authorities(
    certificate: &Certificate,
    given: &str,
    public: &[CertificateDer<'_>],
    now: SystemTime,
) -> Result<String, Defect> {
    // Only certificates are passed on to users, whatever else the entry has.
    let given = CertificateDer::pem_slice_iter(given.as_bytes()).map_while(Result::ok);
    let public = public
        .iter()
        .map(to_pem)
        .filter(|root| certificate.may_serve(root, now));
    let all: String = given.map(|root| to_pem(&root)).chain(public).collect();
    if certificate.may_serve(&all, now) {
        Ok(all)
    } else {
        Err(Defect::Unverified)
    }
}

pub(super) fn to_pem(certificate: &CertificateDer<'_>) -> String {
    let config = EncodeConfig::new().set_line_ending(LineEnding::LF);
    pem::encode_config(&Pem::new("CERTIFICATE", certificate.to_vec()), config)
}

#[cfg(test)]
mod tests {
    use lockstep_authority::{Authority, Pair};
    use lockstep_model::subject::{Role, Subject};

    use super::{
        super::{DAY, realm},
        *,
    };

    const NAME: &str = "locks.example.com";

    /// A CA, and a certificate of it that lasts a day.
    fn issue() -> (Pair, Pair) {
        let (realm, end) = (realm("a", "b").unwrap(), SystemTime::now() + DAY);
        let ca = Authority::found(&realm, end).unwrap();
        let subject = Subject::new(realm, Role::Node, "c").unwrap();
        let leaf = Authority::open(&ca)
            .unwrap()
            .issue(&subject, &[NAME.to_owned()], end);
        (ca, leaf.unwrap())
    }

    #[test]
    fn only_what_clients_would_accept_is_used() {
        let ((ca, leaf), (other, _), now) = (issue(), issue(), SystemTime::now());
        let good = [
            ("tls.crt", &leaf.certificate),
            ("tls.key", &leaf.key),
            ("ca.crt", &ca.certificate),
        ];
        let good = Files::from(good.map(|(name, text)| (name.to_owned(), text.clone())));
        let check = |files: &Files, host: &str, at| {
            verify(Some(files), host.to_owned(), at).map(|state| state.authorities)
        };
        for (name, text, defect) in [
            (
                "tls.crt",
                leaf.certificate.trim().replace('\n', "\r\n"),
                None,
            ),
            ("ca.crt", format!("{}{}", ca.key, ca.certificate), None),
            (
                "tls.crt",
                String::new(),
                Some(Defect::NoPair("must be a certificate in PEM")),
            ),
            (
                "tls.key",
                other.key,
                Some(Defect::NoPair("does not belong to the private key")),
            ),
            ("ca.crt", other.certificate, Some(Defect::Unverified)),
            ("ca.crt", String::new(), Some(Defect::Unverified)),
            (
                "ca.crt",
                ca.certificate.repeat(200),
                Some(Defect::TooLarge("ca.crt")),
            ),
        ] {
            let mut files = good.clone();
            files.insert(name.to_owned(), text);
            assert_eq!(
                check(&files, NAME, now),
                defect.map_or_else(|| Ok(ca.certificate.clone()), Err)
            );
        }
        assert_eq!(
            check(&good, "other", now),
            Err(Defect::OtherHost("other".to_owned()))
        );
        assert_eq!(check(&good, NAME, now + DAY * 2), Err(Defect::Expired));
    }

    #[test]
    fn the_root_of_a_public_certificate_is_found() {
        let (ca, leaf) = issue();
        let mut public = webpki_root_certs::TLS_SERVER_ROOT_CERTS.to_vec();
        public.push(CertificateDer::from_pem_slice(ca.certificate.as_bytes()).unwrap());
        let leaf = Certificate::read(&leaf.certificate).unwrap();
        assert_eq!(
            authorities(&leaf, "", &public, SystemTime::now()),
            Ok(ca.certificate)
        );
    }
}
