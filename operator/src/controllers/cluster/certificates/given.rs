//! Finished certificates that somebody else puts into Secrets.
//!
//! Invariant: one is taken only if it fits its key, its holder, and the authorities in the operator's Secret.

use std::{collections::BTreeMap, time::SystemTime};

use lockstep_authority::{Certificate, Pair};
use lockstep_model::subject::{Role, Subject};

use super::{CertificateError, OPERATOR};
use crate::{
    controllers::cluster::build::AUTHORITIES,
    secret::{Files, pair},
};

/// The Secrets of `spec.tls.secretPrefix`.
pub(super) struct Given<'a> {
    pub(super) prefix: &'a str,
    pub(super) secrets: &'a BTreeMap<String, Files>,
}

impl Given<'_> {
    /// Whom everybody is to believe.
    pub(super) fn authorities(&self) -> Result<String, CertificateError> {
        let found = self.files(OPERATOR)?.get(AUTHORITIES);
        let found = found.ok_or_else(|| self.unfit(OPERATOR, "needs ca.crt"))?;
        Ok(format!("{}\n", found.trim()))
    }

    /// The certificate and key of a node or client.
    pub(super) fn pair(
        &self,
        subject: &Subject,
        hosts: &[String],
        now: SystemTime,
    ) -> Result<Pair, CertificateError> {
        let holder = subject.name();
        let found = pair(self.files(holder)?, "tls");
        let found = found.and_then(|pair| Some((Certificate::read(&pair.certificate)?, pair)));
        let (read, pair) = found.ok_or_else(|| self.unfit(holder, "needs tls.crt and tls.key"))?;
        let why = if read.key_among(pair.key.as_bytes()).is_none() {
            "needs the key of its certificate in tls.key, as PKCS #8".to_owned()
        } else if !read.is_of(subject, hosts) {
            format!("needs a certificate with the one URI {subject} and the hosts {hosts:?}")
        } else if !read.is_believed(&self.authorities()?, now) {
            format!(
                "needs a certificate that is valid now, for clients too, by the ca.crt of {}{OPERATOR}",
                self.prefix
            )
        } else if subject.role == Role::Node && !read.may_serve(&self.authorities()?, now) {
            "needs a certificate that is valid for servers too".to_owned()
        } else {
            return Ok(pair);
        };
        Err(self.unfit(holder, &why))
    }

    fn files(&self, holder: &str) -> Result<&Files, CertificateError> {
        let found = self.secrets.get(&format!("{}{holder}", self.prefix));
        found.ok_or_else(|| self.unfit(holder, "is missing"))
    }

    fn unfit(&self, holder: &str, why: &str) -> CertificateError {
        CertificateError::Unfit {
            secret: format!("{}{holder}", self.prefix),
            why: why.to_owned(),
        }
    }
}
