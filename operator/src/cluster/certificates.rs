//! The certificates of a cluster with TLS: who gets one, and which are replaced when.
//!
//! Invariant: whoever has not taken up the newest Secrets yet believes all who have, and is believed by them. So a new
//! authority is made known first; then it issues; and only then is the old one forgotten. Each step waits until the one
//! before has reached every pod. A key is made anew with each certificate.

use std::{
    collections::BTreeMap,
    time::{Duration, SystemTime},
};

use lockstep_authority::{Authority, AuthorityError, Certificate, Pair};
use lockstep_model::subject::{Realm, Role, Subject, SubjectError};
use ring::digest::{SHA256, digest};

use super::validate::Valid;
use crate::{
    crd::v1alpha1::Tls,
    hex::hex,
    token::{NoRandomness, Token},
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
/// Clients that have a certificate, and what each may do with everything.
pub(super) const CLIENTS: [(&str, &str); 3] =
    [(OPERATOR, "admin"), (ADMIN, "admin"), ("client", "use")];

/// What there is.
#[derive(Clone, Debug, Default)]
pub struct Seen {
    /// Authorities by the name that a spec gives to their Secret; none: the one that the operator has made. There may be
    /// several, because a spec that is not valid leaves the one before in force.
    pub authorities: BTreeMap<Option<String>, Pair>,
    /// What the other Secrets hold.
    pub held: Held,
    /// For how long this operator has seen it so.
    pub settled: Duration,
}

/// What the Secrets of nodes and clients hold.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Held {
    /// Whom nodes and clients believe: certificates of authorities in PEM.
    pub believed: String,
    /// By pod.
    pub nodes: BTreeMap<String, Pair>,
    /// By name.
    pub clients: BTreeMap<String, Pair>,
    /// For the console: browsers have no client certificate.
    pub admin_token: Option<Token>,
}

impl Held {
    /// Changes when other authorities are trusted, or another one issues.
    pub(super) fn trust_revision(&self) -> String {
        let issued = self
            .clients
            .get(OPERATOR)
            .map_or("", |pair| &pair.certificate);
        let sum = digest(&SHA256, format!("{}{issued}", self.believed).as_bytes());
        format!("{:.16}", hex(sum.as_ref()))
    }
}

/// What they are to hold.
#[derive(Clone, Debug)]
pub struct Renewed {
    /// The operator's own authority; none if another one issues.
    pub authority: Option<Pair>,
    /// What it has issued.
    pub held: Held,
    /// A new authority is being introduced.
    pub is_underway: bool,
}

/// Why there are no certificates.
#[derive(Debug, thiserror::Error)]
pub enum CertificateError {
    /// The Secret that the spec names is not there.
    #[error(
        "spec.tls.caSecretName: there is no Secret {0} with tls.crt and tls.key in the cluster's namespace: create it, or leave the name out to have the operator make an authority"
    )]
    NoAuthority(String),
    /// What the authority's key signs is not what its certificate vouches for: nobody would believe it.
    #[error(
        "the authority's tls.crt does not vouch for the certificate of {0} that its tls.key has signed: the two must belong together, and the authority must be allowed to name the nodes' hosts"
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
    let pair = authority(tls, &realm, seen, now)?;
    let own = first(&pair.certificate);
    let is_known = before.believed.contains(own.trim_end());
    let has_spread = seen.settled >= SPREAD;
    let mut round = Round {
        authority: Authority::open(&pair)?,
        own: &own,
        // If there is no other, it has been known for long.
        may_replace: before.believed == own || (is_known && has_spread),
        is_behind: false,
        now,
    };
    let mut nodes = BTreeMap::new();
    for ordinal in 0..pods {
        let name = format!("{}-{ordinal}", valid.name);
        let subject = Subject::new(realm.clone(), Role::Node, &name)?;
        let hosts = hosts(valid, tls, &name);
        let pair = round.keep(&subject, &hosts, before.nodes.get(&name))?;
        nodes.insert(name, pair);
    }
    let mut clients = BTreeMap::new();
    for (name, _) in CLIENTS {
        let subject = Subject::new(realm.clone(), Role::Client, name)?;
        let pair = round.keep(&subject, &[], before.clients.get(name))?;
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
    let admin_token = before
        .admin_token
        .clone()
        .map_or_else(|| Token::new(ADMIN), Ok)?;
    Ok(Renewed {
        is_underway: round.is_behind || believed != own,
        authority: tls.ca_secret_name.is_none().then_some(pair),
        held: Held {
            believed,
            nodes,
            clients,
            admin_token: Some(admin_token),
        },
    })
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
    let own = first(&authority.certificate);
    let mut round = Round {
        authority: Authority::open(authority)?,
        own: &own,
        may_replace: Certificate::read(&operator.certificate)
            .is_some_and(|read| read.is_believed(&own, now)),
        is_behind: false,
        now,
    };
    round.keep(subject, &[], held)
}

/// The given one; or the operator's own, which is made and renewed here.
fn authority(
    tls: &Tls,
    realm: &Realm,
    seen: &Seen,
    now: SystemTime,
) -> Result<Pair, CertificateError> {
    let held = seen.authorities.get(&tls.ca_secret_name);
    match (&tls.ca_secret_name, held) {
        (Some(_), Some(pair)) => Ok(pair.clone()),
        (Some(name), None) => Err(CertificateError::NoAuthority(name.clone())),
        (None, None) => Ok(Authority::found(realm, now + AUTHORITY)?),
        (None, Some(pair)) => {
            let ends = Certificate::read(&pair.certificate).and_then(|read| read.expires());
            if ends.is_some_and(|ends| ends > now + AUTHORITY_RENEWAL) {
                return Ok(pair.clone());
            }
            Ok(Authority::open(pair)?.renew(realm, now + AUTHORITY)?)
        }
    }
}

/// Who issues, and whom it may replace.
struct Round<'a> {
    authority: Authority,
    /// Its certificate.
    own: &'a str,
    /// Everybody believes it by now.
    may_replace: bool,
    /// Some certificate is still to be replaced.
    is_behind: bool,
    now: SystemTime,
}

impl Round<'_> {
    /// The certificate that there is, or a new one. What nobody would believe replaces nothing.
    fn keep(
        &mut self,
        subject: &Subject,
        hosts: &[String],
        held: Option<&Pair>,
    ) -> Result<Pair, CertificateError> {
        let (own, now) = (self.own, self.now);
        let is_good = |pair: &Pair| {
            let read = Certificate::read(&pair.certificate);
            read.is_some_and(|read| {
                read.is_of(subject, hosts) && read.is_believed(own, now + LEAF_RENEWAL)
            })
        };
        match held {
            Some(held) if is_good(held) => Ok(held.clone()),
            Some(held) if !self.may_replace => {
                self.is_behind = true;
                Ok(held.clone())
            }
            Some(_) | None => {
                let issued = self.authority.issue(subject, hosts, now + LEAF)?;
                if is_good(&issued) {
                    Ok(issued)
                } else {
                    Err(CertificateError::Unbelieved(subject.name().to_owned()))
                }
            }
        }
    }
}

/// Where a pod's node is reached: at its own name, and as one of all.
fn hosts(valid: &Valid, tls: &Tls, pod: &str) -> Vec<String> {
    let (name, namespace) = (&valid.name, &valid.namespace);
    let mut hosts = vec![
        super::build::pod_host(valid, pod),
        name.clone(),
        format!("{name}.{namespace}"),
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

/// The first certificate of a text in PEM: those after it are who has issued it, and not of this cluster alone.
fn first(pem: &str) -> String {
    const END: &str = "-----END CERTIFICATE-----";
    let (certificate, _) = pem.split_once(END).unwrap_or((pem, ""));
    format!("{}{END}\n", certificate.trim_start())
}

#[cfg(test)]
mod tests;
