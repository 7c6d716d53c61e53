//! A caller that names its token by an access key id, and has yet to show a signature made with that token.
//!
//! Invariant: the id is no secret, so it gives no right, and uses up nothing of its user's allowance.

use std::sync::Arc;

use lockstep_envelope::AccessKeyId;

use super::{
    Authorizer,
    audit::Call,
    gate::Gate,
    limits::{Allowance, Charge},
    tokens,
};
use crate::{error::fault::Fault, net::transport::origin::Remote};

/// See the module.
pub(crate) struct Signer<'a> {
    gate: &'a Gate,
    call: Call,
    token: String,
    /// Of all that claim to be this user from this address.
    allowance: Arc<Allowance>,
}

impl Authorizer {
    /// Finds the token of an access key id; none if the node does not ask who calls. A failure is audited as one of
    /// `method`.
    pub(crate) async fn signer(
        &self,
        remote: &Remote,
        key: &AccessKeyId,
        method: &'static str,
    ) -> Result<Option<Signer<'_>>, Fault> {
        remote.origin.is_private()?;
        let Some(gate) = self.gate.as_deref() else {
            return Ok(None);
        };
        gate.lease.tried().await;
        let from = remote.address;
        let call = Call { method, from };
        let rules = gate.rules.borrow();
        let found = rules.token_of(key).and_then(|token| {
            let (user, _) = rules.owner(&token, &tokens::hash(&token))?;
            // No user's name has a space.
            let claimant = format!("{user} {:?}", from.map(|from| from.ip()));
            Some((token, claimant))
        });
        let has_accounts = rules.accounts.is_some();
        drop(rules);
        let Some((token, claimant)) = found else {
            let words = "the access key id is not known here: it may be misspelt, or its token was revoked. \
                         `lockstepctl token access-key` prints the id of a token";
            return Err(gate.note_refusal(call, gate.unknown(has_accounts, words)));
        };
        Ok(Some(Signer {
            gate,
            call,
            token,
            allowance: gate.limits.of(&claimant.into()),
        }))
    }
}

impl Signer<'_> {
    /// What it must have signed with. Once that is checked, [`Authorizer::identify`] takes it.
    pub(crate) fn token(&self) -> &str {
        &self.token
    }

    /// Counts the bytes of a request against a `share`, while they arrive for the check.
    pub(crate) fn hold(&self, bytes: usize, share: usize) -> Result<Charge, Fault> {
        self.allowance.gateway(bytes, share)
    }

    /// Audits a bad signature as a failed login, and fails if there are too many of those.
    pub(crate) fn note_failure(&self, why: &str) -> Result<(), Fault> {
        let fault = Fault::unauthenticated(why);
        let fault = self.gate.note_refusal(self.call, fault);
        if fault.code == tonic::Code::Unauthenticated {
            return Ok(());
        }
        Err(fault)
    }
}
