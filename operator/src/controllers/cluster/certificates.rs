//! The certificates of a cluster with TLS: who gets one, and which are replaced when.
//!
//! Invariant: whoever has not taken up the newest Secrets yet believes all who have, and is believed by them. So a new
//! authority is made known first; then it issues; and only then is the old one forgotten. Each step waits until the one
//! before has reached every pod.

mod chain;
pub mod client_ports;
mod given;
mod held;
mod round;

use std::{
    collections::BTreeMap,
    fmt,
    time::{Duration, SystemTime},
};

use lockstep_authority::{Authority, AuthorityError, Certificate, Pair, PublicKey};
use lockstep_model::subject::{Realm, Role, Subject, SubjectError};

pub use self::held::{Held, Key, NodeCertificate};
use self::{given::Given, round::Round};
use super::{build::TOKEN, validate::Valid};
use crate::{
    crd::v1alpha1::Tls,
    secret::{Files, pair},
    token::{NoRandomness, Token, random_digits},
};

/// The trust domain, as lockstepctl has it: reserved for private use, so that it can be nobody's.
const DOMAIN: &str = "lockstep.internal";
const DAY: Duration = Duration::from_secs(86_400);
/// How long certificates of nodes and clients are valid.
const LEAF: Duration = DAY.saturating_mul(90);
/// How long before its end one is replaced: a month in which the operator may be away.
const LEAF_RENEWAL: Duration = DAY.saturating_mul(30);
/// How long an authority that the operator has made is valid. Its key stays when it is renewed.
const AUTHORITY: Duration = DAY.saturating_mul(3_650);
/// How long before its end it is renewed.
const AUTHORITY_RENEWAL: Duration = DAY.saturating_mul(365);
/// How long a Secret takes to reach every node: kubelets look every minute or two, nodes every two seconds.
pub(super) const SPREAD: Duration = Duration::from_secs(300);

/// The operator's name in the rights.
pub(crate) const OPERATOR: &str = "operator";
/// The name of people, and of backups.
pub(crate) const ADMIN: &str = "admin";
/// The name of programs.
const CLIENT: &str = "client";
/// The name of Prometheus. It has a token, so `spec.tls.secretPrefix` needs no certificate for it. A stored user of the same
/// name would add its rights, so this is not a name that people choose.
pub(crate) const MONITOR: &str = "pod-monitor";
/// Clients that have a certificate, and what each may do with everything.
pub(super) const CLIENTS: [(&str, &str); 3] =
    [(OPERATOR, "admin"), (ADMIN, "admin"), (CLIENT, "use")];

/// What there is.
#[derive(Clone, Default)]
pub struct Seen {
    /// The authority that the operator has made.
    pub authority: Option<Pair>,
    /// The Secrets that a spec names, by name. A spec that is not valid leaves the one before in force, so both count.
    pub given: BTreeMap<String, Files>,
    /// The keys that pods want certified, by pod.
    pub offers: BTreeMap<String, PublicKey>,
    /// What the other Secrets hold.
    pub held: Held,
    /// For how long this operator has seen it so.
    pub settled: Duration,
    /// Some pod refuses plain text from clients.
    pub some_pod_requires_tls: bool,
}

impl fmt::Debug for Seen {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Seen")
            .field("held", &self.held)
            .finish_non_exhaustive()
    }
}

/// What they are to hold.
#[derive(Debug)]
pub struct Renewed {
    /// The operator's own authority; none if another one issues.
    pub authority: Option<Pair>,
    /// What it has issued.
    pub held: Held,
    /// A new authority is being introduced.
    pub is_underway: bool,
    /// The pods whose files change, each with the revision of its new ones.
    pub news: BTreeMap<String, String>,
    /// The Secret of `spec.auth.adminSecretName`, if it has no token.
    pub tokenless: Option<String>,
    /// Why a given certificate was not taken.
    pub unfit: Option<CertificateError>,
    /// That a CA which the operator cannot renew ends soon.
    pub warning: Option<CertificateError>,
    /// Why the client ports are not as the spec says.
    pub client_ports_error: Option<CertificateError>,
}

/// Why there are no certificates.
#[derive(Debug, thiserror::Error)]
pub enum CertificateError {
    /// The Secret that the spec names is not there.
    #[error(
        "spec.tls.caSecretName: there is no Secret {0} with tls.crt and tls.key in the cluster's namespace: create it, or leave the name out to have the operator create a CA"
    )]
    NoAuthority(String),
    /// The given CA ends within a month.
    #[error(
        "spec.tls.caSecretName: the CA in the Secret {secret} is valid only until {ends}; after that, clients may refuse the nodes: put a new CA there"
    )]
    CaEnds {
        /// Its Secret.
        secret: String,
        /// Its end.
        ends: jiff::Timestamp,
    },
    /// cert-manager has not answered yet.
    #[error(
        "spec.tls.issuerRef: cert-manager has yet to write the Secret {0}: see the Certificate of that name"
    )]
    NotIssued(String),
    /// A given certificate cannot be used.
    #[error("spec.tls.secretPrefix: the Secret {secret} {why}")]
    Unfit {
        /// Its Secret.
        secret: String,
        /// What is wrong with that.
        why: String,
    },
    /// The owner's certificate for the client ports cannot be used.
    #[error(
        "spec.tls.clientPorts.secretName: the client ports keep their certificate, because the Secret {secret} {defect}"
    )]
    ClientPorts {
        /// Its Secret.
        secret: String,
        /// What is wrong with that.
        defect: client_ports::Defect,
    },
    /// What the authority's key signs is not what its certificate vouches for: nobody would believe it.
    #[error(
        "the CA's tls.crt does not verify the certificate of {0} that its tls.key has signed: the two must belong together, and the CA must be allowed to name the nodes' hosts"
    )]
    Unbelieved(String),
    /// Nothing can be issued.
    #[error(transparent)]
    Authority(#[from] AuthorityError),
    /// No token can be made.
    #[error(transparent)]
    Token(#[from] NoRandomness),
    /// A name that cannot stand in a certificate.
    #[error(transparent)]
    Subject(#[from] SubjectError),
}

/// What the Secrets of a cluster of so many pods are to hold.
///
/// # Errors
/// If there is no authority, or none that can issue.
pub fn renew(
    valid: &Valid,
    tls: &Tls,
    pods: u32,
    seen: &Seen,
    now: SystemTime,
) -> Result<Renewed, CertificateError> {
    let before = &seen.held;
    let realm = realm(&valid.name, &valid.namespace)?;
    let (mut round, authority) = begin(&valid.name, tls, &realm, seen, now)?;
    let own = round.own.clone();
    let is_known = before.believed.contains(own.trim_end());
    let has_spread = seen.settled >= SPREAD;
    // If there is no other, it has been known for long.
    round.may_replace = before.believed == own || (is_known && (has_spread || round.may_replace));
    let mut nodes = BTreeMap::new();
    for ordinal in 0..pods {
        let name = format!("{}-{ordinal}", valid.name);
        let subject = Subject::new(realm.clone(), Role::Node, &name)?;
        let hosts = hosts(valid, tls, &name);
        let (held, offered) = (before.nodes.get(&name), seen.offers.get(&name));
        if let Some(certificate) = round.node(&subject, &hosts, held, offered)? {
            nodes.insert(name, certificate);
        }
    }
    let mut clients = BTreeMap::new();
    for (name, _) in CLIENTS {
        let subject = Subject::new(realm.clone(), Role::Client, name)?;
        let pair = round.client(&subject, before.clients.get(name))?;
        clients.insert(name.to_owned(), pair);
    }
    let is_replaced = !round.is_behind && nodes == before.nodes && clients == before.clients;
    let believed = if before.believed.is_empty() || (is_known && is_replaced && has_spread) {
        own.clone()
    } else if is_known {
        before.believed.clone()
    } else {
        format!("{own}{}", before.believed)
    };
    let (admin_token, tokenless) = admin_token(valid, seen)?;
    let (seal, monitor_token) = (before.seal.clone(), before.monitor_token.clone());
    let (client_ports, client_ports_error) = client_ports::renew(valid, seen, now);
    let held = Held {
        client_ports,
        issuers: issuers(&valid.name, tls, seen, &believed, &own),
        believed,
        nodes,
        clients,
        admin_token: Some(admin_token),
        monitor_token: Some(monitor_token.map_or_else(|| Token::new(MONITOR), Ok)?),
        seal: Some(seal.map_or_else(|| random_digits().map(Key), Ok)?),
    };
    Ok(Renewed {
        is_underway: round.is_behind || held.believed != own,
        news: news(seen, &held),
        authority,
        held,
        tokenless,
        unfit: round.unfit,
        warning: expiry(tls, &own, now),
        client_ports_error,
    })
}

/// See [`Held::issuers`]. Those of an old CA stay for as long as it is believed beside the cluster's `own`.
fn issuers(cluster: &str, tls: &Tls, seen: &Seen, believed: &str, own: &str) -> String {
    let prefixed = tls.secret_prefix.as_ref();
    let source = prefixed.map(|prefix| format!("{prefix}{CLIENT}"));
    let source = source.or_else(|| tls.given_authority(cluster));
    let files = source.and_then(|name| seen.given.get(&name));
    let mut candidates = files.map(chain::offered).unwrap_or_default();
    if believed != own {
        candidates.insert_str(0, &seen.held.issuers);
    }
    chain::issuers(believed, &candidates)
}

/// Nodes do not look at the end of a CA that they trust, but OpenSSL and Go do. So certificates are not cut short, which
/// would stop the cluster too, and the owner is told.
fn expiry(tls: &Tls, ca: &str, now: SystemTime) -> Option<CertificateError> {
    let secret = tls.ca_secret_name.clone()?;
    let ends = Certificate::read(ca)?
        .expires()
        .filter(|ends| *ends < now + LEAF_RENEWAL)?;
    let ends = jiff::Timestamp::try_from(ends).ok()?;
    Some(CertificateError::CaEnds { secret, ends })
}

/// The round of whoever issues by the spec, and the operator's own authority if that does.
fn begin<'a>(
    cluster: &str,
    tls: &'a Tls,
    realm: &Realm,
    seen: &'a Seen,
    now: SystemTime,
) -> Result<(Round<'a>, Option<Pair>), CertificateError> {
    let (secrets, operator) = (&seen.given, seen.held.clients.get(OPERATOR));
    if let Some(prefix) = &tls.secret_prefix {
        return Ok((Round::taking(Given { prefix, secrets }, now)?, None));
    }
    let Some(name) = tls.given_authority(cluster) else {
        let own = own_authority(realm, seen.authority.as_ref(), now)?;
        return Ok((Round::signing(&own, "", operator, now)?, Some(own)));
    };
    match secrets.get(&name).and_then(|files| pair(files, "tls")) {
        Some(given) => Ok((
            Round::signing(&given, &given.certificate, operator, now)?,
            None,
        )),
        None if tls.issuer_ref.is_some() => Err(CertificateError::NotIssued(name)),
        None => Err(CertificateError::NoAuthority(name)),
    }
}

/// The given token, or else the one before, or else a new one; and the name of a given Secret that has none.
fn admin_token(valid: &Valid, seen: &Seen) -> Result<(Token, Option<String>), NoRandomness> {
    let name = valid
        .spec
        .auth
        .as_ref()
        .and_then(|auth| auth.admin_secret_name.as_ref());
    let given = name.and_then(|name| Token::parse(ADMIN, seen.given.get(name)?.get(TOKEN)?.trim()));
    let tokenless = name.filter(|_| given.is_none()).cloned();
    let token = given.or_else(|| seen.held.admin_token.clone());
    Ok((token.map_or_else(|| Token::new(ADMIN), Ok)?, tokenless))
}

/// See [`Renewed::news`].
fn news(seen: &Seen, held: &Held) -> BTreeMap<String, String> {
    seen.offers
        .keys()
        .filter(|pod| held.pod_revision(pod) != seen.held.pod_revision(pod))
        .filter_map(|pod| Some((pod.clone(), held.pod_revision(pod)?)))
        .collect()
}

/// What the certificates of a cluster name it by.
pub(crate) fn realm(cluster: &str, namespace: &str) -> Result<Realm, SubjectError> {
    Realm::new(DOMAIN, &format!("{namespace}.{cluster}"))
}

/// A user's certificate: the one that it has `held`, or a new one. It moves to a new authority when the `operator`'s own
/// has, because all nodes trust that authority by then.
pub(crate) fn renew_user(
    authority: &Pair,
    operator: &Pair,
    subject: &Subject,
    held: Option<&Pair>,
    now: SystemTime,
) -> Result<Pair, CertificateError> {
    Round::signing(authority, "", Some(operator), now)?.client(subject, held)
}

/// Makes or renews the operator's own authority.
fn own_authority(
    realm: &Realm,
    held: Option<&Pair>,
    now: SystemTime,
) -> Result<Pair, AuthorityError> {
    let Some(held) = held else {
        return Authority::found(realm, now + AUTHORITY);
    };
    let ends = Certificate::read(&held.certificate).and_then(|read| read.expires());
    if ends.is_some_and(|ends| ends > now + AUTHORITY_RENEWAL) {
        return Ok(held.clone());
    }
    Authority::open(held)?.renew(realm, now + AUTHORITY)
}

/// Where a pod's node is reached: at its own name, and as one of all.
fn hosts(valid: &Valid, tls: &Tls, pod: &str) -> Vec<String> {
    let (name, namespace) = (&valid.name, &valid.namespace);
    let mut hosts = vec![
        super::build::pod_host(valid, pod),
        name.clone(),
        internal_host(name, namespace),
        service_host(name, namespace),
        format!("{name}.{namespace}.svc.cluster.local"),
    ];
    hosts.extend(super::build::external_host(valid, pod));
    hosts.extend(tls.hosts.iter().cloned());
    hosts
}

/// A name that all nodes of the cluster have, and no others.
pub(crate) fn service_host(cluster: &str, namespace: &str) -> String {
    format!("{cluster}.{namespace}.svc")
}

/// Another such name, at which nodes never show the certificate of `spec.tls.clientPorts`. So the operator, backups and
/// scrapes go on when that one expires.
pub(crate) fn internal_host(cluster: &str, namespace: &str) -> String {
    format!("{cluster}.{namespace}")
}

#[cfg(test)]
mod tests;
