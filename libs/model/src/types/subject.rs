//! Whom a certificate speaks for: a node or a client, and of which cluster.
//!
//! Invariant: this is one URI in the certificate, and nothing else of it is read. Names with several fields and
//! spellings have let the wrong ones in elsewhere (CVE-2026-33248 of NATS).

use std::{fmt, str::FromStr};

/// The scheme and, after the trust domain, the first part of the path.
const SCHEME: &str = "spiffe://";
const SERVICE: &str = "lockstep";

/// The cluster of a certificate: a trust domain, and an id that is given before the cluster is founded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Realm {
    domain: String,
    cluster: String,
}

/// What a certificate's owner is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// A server of the cluster.
    Node,
    /// Whoever uses it.
    Client,
}

/// Whom a certificate speaks for. As text: `spiffe://<domain>/lockstep/<cluster>/<node|client>/<name>`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Subject {
    /// The cluster.
    pub realm: Realm,
    /// Node or client.
    pub role: Role,
    /// The node's name in its configuration, or the client's in the rights.
    name: String,
}

/// Why a text names nobody.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SubjectError {
    /// It has another form.
    #[error(
        "{0:?} is not spiffe://DOMAIN/lockstep/CLUSTER/node/NAME, or the same with client in the place of node"
    )]
    Malformed(String),
    /// A part has characters that have a meaning in URIs.
    #[error(
        "{0:?} must be letters, digits, dots, dashes and underscores to stand in a certificate"
    )]
    NotAWord(String),
}

impl Realm {
    /// A cluster in a trust domain.
    ///
    /// # Errors
    /// If one of them has characters that cannot stand in a certificate.
    pub fn new(domain: &str, cluster: &str) -> Result<Self, SubjectError> {
        Ok(Self {
            domain: word(domain)?,
            cluster: word(cluster)?,
        })
    }

    /// The cluster's id.
    #[must_use]
    pub fn cluster(&self) -> &str {
        &self.cluster
    }
}

impl Subject {
    /// Somebody of a cluster.
    ///
    /// # Errors
    /// If the name has characters that cannot stand in a certificate.
    pub fn new(realm: Realm, role: Role, name: &str) -> Result<Self, SubjectError> {
        let name = word(name)?;
        Ok(Self { realm, role, name })
    }

    /// Its name.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }
}

/// A part of the URI that needs no escapes, so that equal names have equal texts.
fn word(text: &str) -> Result<String, SubjectError> {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b".-_".contains(&byte);
    if !text.is_empty() && text.bytes().all(is_plain) {
        Ok(text.to_owned())
    } else {
        Err(SubjectError::NotAWord(text.to_owned()))
    }
}

impl FromStr for Subject {
    type Err = SubjectError;

    fn from_str(text: &str) -> Result<Self, SubjectError> {
        let malformed = || SubjectError::Malformed(text.to_owned());
        let parts = text.strip_prefix(SCHEME).ok_or_else(malformed)?.split('/');
        let parts: Vec<&str> = parts.collect();
        let &[domain, SERVICE, cluster, role, name] = parts.as_slice() else {
            return Err(malformed());
        };
        let role = match role {
            "node" => Role::Node,
            "client" => Role::Client,
            _ => return Err(malformed()),
        };
        Self::new(Realm::new(domain, cluster)?, role, name)
    }
}

impl FromStr for Realm {
    type Err = SubjectError;

    fn from_str(text: &str) -> Result<Self, SubjectError> {
        let parts = text.strip_prefix(SCHEME).unwrap_or_default().split('/');
        let parts: Vec<&str> = parts.collect();
        match parts.as_slice() {
            &[domain, SERVICE, cluster] => Self::new(domain, cluster),
            _ => Err(SubjectError::Malformed(text.to_owned())),
        }
    }
}

impl fmt::Display for Realm {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{SCHEME}{}/{SERVICE}/{}", self.domain, self.cluster)
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Node => "node",
            Self::Client => "client",
        })
    }
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}/{}", self.realm, self.role, self.name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_subject_is_read_as_it_is_written() {
        let realm = Realm::new("lockstep.internal", "c-1").unwrap();
        let subject = Subject::new(realm, Role::Node, "db-0.db").unwrap();
        let text = "spiffe://lockstep.internal/lockstep/c-1/node/db-0.db";
        assert_eq!(subject.to_string(), text);
        assert_eq!(text.parse(), Ok(subject.clone()));
        assert_eq!(subject.realm.to_string().parse(), Ok(subject.realm));
    }

    #[test]
    fn what_names_nobody_or_names_him_in_another_way_is_refused() {
        for text in [
            "",
            "https://d/lockstep/c/node/n",
            "spiffe://d/ns/c/sa/n",
            "spiffe://d/lockstep/c/node",
            "spiffe://d/lockstep/c/node/n/",
            "spiffe://d/lockstep/c/node/n/m",
            "spiffe://d/lockstep/c/admin/n",
            "spiffe://d/lockstep//node/n",
            "spiffe://d/lockstep/c/node/%6e",
            "spiffe://d/lockstep/c/node/n?x",
        ] {
            assert!(text.parse::<Subject>().is_err(), "{text}");
        }
    }
}
