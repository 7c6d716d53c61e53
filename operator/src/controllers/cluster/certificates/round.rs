//! One look at each certificate: it stays, or is replaced.
//!
//! Invariant: what some node might not believe replaces nothing. A pod gives only its key: the operator decides every name.

use std::time::SystemTime;

use lockstep_authority::{Authority, Certificate, Pair, PublicKey};
use lockstep_model::subject::Subject;

use super::{CertificateError, Key, LEAF, LEAF_RENEWAL, NodeCertificate, OPERATOR, given::Given};

/// Where certificates come from.
enum Source<'a> {
    /// The operator signs them. Nodes show the `chain` too, for clients that trust only its root.
    Signed {
        authority: Box<Authority>,
        chain: String,
    },
    Given(Given<'a>),
}

/// Who issues, and whom it may replace.
pub(super) struct Round<'a> {
    source: Source<'a>,
    /// Whom everybody is to believe in the end.
    pub(super) own: String,
    /// Everybody does by now.
    pub(super) may_replace: bool,
    /// Some certificate is still to be replaced.
    pub(super) is_behind: bool,
    /// Why a given one cannot be taken. The others are renewed all the same.
    pub(super) unfit: Option<CertificateError>,
    now: SystemTime,
}

impl<'a> Round<'a> {
    /// Of an authority. All nodes believe it once it has issued the `operator`'s certificate.
    pub(super) fn signing(
        authority: &Pair,
        chain: &str,
        operator: Option<&Pair>,
        now: SystemTime,
    ) -> Result<Self, CertificateError> {
        let own = first(&authority.certificate);
        let operator = operator.and_then(|pair| Certificate::read(&pair.certificate));
        Ok(Self {
            source: Source::Signed {
                authority: Box::new(Authority::open(authority)?),
                chain: chain.to_owned(),
            },
            may_replace: operator.is_some_and(|read| read.is_believed(&own, now)),
            own,
            is_behind: false,
            unfit: None,
            now,
        })
    }

    pub(super) fn taking(given: Given<'a>, now: SystemTime) -> Result<Self, CertificateError> {
        Ok(Self {
            own: given.authorities()?,
            source: Source::Given(given),
            may_replace: false,
            is_behind: false,
            unfit: None,
            now,
        })
    }

    /// A client's certificate: the one that it has `held`, or a new one with a new key.
    pub(super) fn client(
        &mut self,
        subject: &Subject,
        held: Option<&Pair>,
    ) -> Result<Pair, CertificateError> {
        let wanted = match (&self.source, held) {
            (Source::Given(given), _) => match (given.pair(subject, &[], self.now), held) {
                // The operator's Secret also says whom everybody believes, so it has to be right.
                (Err(why), Some(held)) if subject.name() != OPERATOR => {
                    self.pass_over(why);
                    held.clone()
                }
                (given, _) => given?,
            },
            (Source::Signed { .. }, Some(held))
                if self.check(&held.certificate, subject, &[]).is_ok() =>
            {
                held.clone()
            }
            (Source::Signed { authority, .. }, _) => {
                let issued = authority.issue(subject, &[], self.now + LEAF)?;
                self.check(&issued.certificate, subject, &[])?;
                issued
            }
        };
        Ok(self.replace(held, wanted))
    }

    /// A node's certificate, for the key that its pod has `offered`, or else for the one before. None without either.
    pub(super) fn node(
        &mut self,
        subject: &Subject,
        hosts: &[String],
        held: Option<&NodeCertificate>,
        offered: Option<&PublicKey>,
    ) -> Result<Option<NodeCertificate>, CertificateError> {
        let (certificate, key) = match &self.source {
            Source::Given(given) => match given.pair(subject, hosts, self.now) {
                Ok(pair) => (pair.certificate, Some(Key(pair.key))),
                Err(why) => {
                    self.pass_over(why);
                    return Ok(held.cloned());
                }
            },
            Source::Signed { authority, chain } => {
                let certified =
                    held.and_then(|held| Certificate::read(&held.certificate)?.public_key());
                let Some(key) = offered.or(certified.as_ref()) else {
                    return Ok(None);
                };
                let same = held.filter(|_| certified.as_ref() == Some(key));
                if same.is_some_and(|same| {
                    same.certificate.ends_with(chain)
                        && self.check(&same.certificate, subject, hosts).is_ok()
                }) {
                    return Ok(same.cloned());
                }
                let signed = authority.sign(subject, hosts, key, self.now + LEAF)? + chain;
                self.check(&signed, subject, hosts)?;
                (signed, same.and_then(|same| same.key.clone()))
            }
        };
        Ok(Some(
            self.replace(held, NodeCertificate { certificate, key }),
        ))
    }

    fn pass_over(&mut self, why: CertificateError) {
        self.is_behind = true;
        self.unfit.get_or_insert(why);
    }

    fn replace<T: Clone + PartialEq>(&mut self, held: Option<&T>, wanted: T) -> T {
        let stays = held.filter(|held| !self.may_replace && **held != wanted);
        self.is_behind |= stays.is_some();
        stays.cloned().unwrap_or(wanted)
    }

    /// Fails unless a certificate has the right names and authority, and is not yet due.
    fn check(
        &self,
        certificate: &str,
        subject: &Subject,
        hosts: &[String],
    ) -> Result<(), CertificateError> {
        Certificate::read(certificate)
            .filter(|read| {
                read.is_of(subject, hosts) && read.is_believed(&self.own, self.now + LEAF_RENEWAL)
            })
            .map(drop)
            .ok_or_else(|| CertificateError::Unbelieved(subject.name().to_owned()))
    }
}

/// The first certificate of a text in PEM: those after it are who has issued it, and not of this cluster alone.
fn first(pem: &str) -> String {
    const END: &str = "-----END CERTIFICATE-----";
    let (certificate, _) = pem.split_once(END).unwrap_or((pem, ""));
    format!("{}{END}\n", certificate.trim_start())
}
