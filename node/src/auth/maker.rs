//! Who has set up something that goes on without a call, and whether that user could still do so.
//!
//! Invariant: a maker is a name, not a proof. Replacing a token or a certificate changes nothing.

use lockstep_model::{
    rule::{Service, Verb, What},
    topic::{MAX_MAKER_GROUPS, Maker},
};

use super::{Authorizer, caller::Access, gate::Proof};

impl Access {
    /// The caller, as the maker of something that needs these rights; none if the node does not ask who calls. A token
    /// may name hundreds of groups, so only some are kept, of those that give each right.
    #[must_use]
    pub fn maker(&self, service: Service, rights: &[(Verb, &str)]) -> Option<Maker> {
        let known = self.known()?;
        let (identity, rules) = (&known.identity, known.gate.rules.borrow());
        let mut groups = Vec::new();
        for &(verb, name) in rights {
            let what = What::Name(name.as_bytes());
            let giving = identity.groups.iter().filter(|group| {
                let mut own = rules.of_absent([group.as_str()].into_iter(), false);
                own.any(|rule| rule.allows(service, verb, &what))
            });
            groups.extend(giving.take(MAX_MAKER_GROUPS / rights.len()).cloned());
        }
        groups.sort_unstable();
        groups.dedup();
        Some(Maker {
            name: identity.name.to_string(),
            groups,
            had_token: matches!(identity.proof, Proof::Token(_)),
        })
    }
}

impl Authorizer {
    /// Whether a maker has a right now.
    pub(crate) fn allows_maker(
        &self,
        maker: &Maker,
        service: Service,
        verb: Verb,
        name: &str,
    ) -> bool {
        self.gate.as_ref().is_none_or(|gate| {
            let rules = gate.rules.borrow();
            // Nothing tells a node that the holder of a certificate, or of another issuer's token, is gone.
            let is_known = !maker.had_token || rules.has_user(&maker.name);
            let principals = maker.groups.iter().chain([&maker.name]);
            let mut own = rules.of_absent(principals.map(String::as_str), is_known);
            own.any(|rule| rule.allows(service, verb, &What::Name(name.as_bytes())))
        })
    }
}
