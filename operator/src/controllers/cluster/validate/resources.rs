//! Checks the resources of nodes and Jobs.
//!
//! Invariant: a default request is never refused, because it yields to the limit.

use super::Checker;
use crate::{
    amount::{bytes, thousandths},
    crd::v1alpha1::{Resources, SyncClusterSpec},
    limit_range::{Quantities, quantities},
};

impl Checker {
    pub(super) fn resources(&mut self, spec: &SyncClusterSpec) {
        let defaults = Resources::default().requests;
        let mut requests = spec.resources.requests.clone();
        requests.retain(|name, amount| defaults.get(name) != Some(&*amount));
        self.requirements(
            ("spec.resources.requests", &quantities(&requests)),
            ("spec.resources.limits", &quantities(&spec.resources.limits)),
        );
        if let Some(jobs) = &spec.jobs {
            self.requirements(
                (
                    "spec.jobs.resources.requests",
                    &quantities(&jobs.resources.requests),
                ),
                (
                    "spec.jobs.resources.limits",
                    &quantities(&jobs.resources.limits),
                ),
            );
        }
    }

    fn requirements(
        &mut self,
        (requests_field, requests): (&'static str, &Quantities),
        (limits_field, limits): (&'static str, &Quantities),
    ) {
        for (field, amounts) in [(requests_field, requests), (limits_field, limits)] {
            for (name, amount) in amounts {
                let text = &amount.0;
                if bytes(text.trim()).is_none() {
                    let remedy = format!(
                        "{name:?} is {text:?}; must be a quantity, such as 250m, 2, 512Mi or 1G"
                    );
                    self.problem(field, remedy);
                }
            }
        }
        for (name, request) in requests {
            if let Some(limit) = limits.get(name)
                && let Some(most) = thousandths(limit.0.trim())
                && thousandths(request.0.trim()) > Some(most)
            {
                let remedy = format!(
                    "{name:?} is {}, more than its limit of {}: lower it, or raise {limits_field}",
                    request.0, limit.0
                );
                self.problem(requests_field, remedy);
            }
        }
    }
}
