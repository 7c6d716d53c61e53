//! Fits the operator's default requests and limits into a namespace's LimitRanges.
//!
//! Invariant: an amount that a user has chosen is never changed, and a default only if Kubernetes would refuse the pod.

use std::collections::BTreeMap;

use k8s_openapi::{
    api::core::v1::{LimitRange, LimitRangeItem, ResourceRequirements},
    apimachinery::pkg::{api::resource::Quantity, util::intstr::IntOrString},
};
use kube::{Api, Client, api::ListParams};

use crate::{
    amount::{bytes, quantity, thousandths},
    crd::v1alpha1::Resources,
};

/// Amounts by the name of their resource.
pub(crate) type Quantities = BTreeMap<String, Quantity>;

const CONTAINER: &[&str] = &["Container"];
/// The only container of a pod has to keep the pod's bounds too.
const ONLY_CONTAINER: &[&str] = &["Container", "Pod"];

/// Request and limit are equal, so that a machine that runs short evicts other pods first.
const NODE_MEMORY: DefaultAmount = DefaultAmount {
    resource: Resource::Memory,
    request: 1 << 30,
    limit: 1 << 30,
};

/// Whether a pod or a container names one.
pub(crate) fn has_memory_limit(resources: &ResourceRequirements) -> bool {
    let limits = resources.limits.as_ref();
    limits.is_some_and(|limits| limits.contains_key(Resource::Memory.name()))
}

/// The amounts of a spec as a pod has them.
pub(crate) fn quantities(amounts: &BTreeMap<String, IntOrString>) -> Quantities {
    let converted = amounts.iter().map(|(name, amount)| {
        let text = match amount {
            IntOrString::Int(number) => number.to_string(),
            IntOrString::String(text) => text.clone(),
        };
        (name.clone(), Quantity(text))
    });
    converted.collect()
}

/// A resource that has defaults.
#[derive(Clone, Copy)]
pub(crate) enum Resource {
    /// In thousandths of a core.
    Cpu,
    /// In bytes.
    Memory,
}

impl Resource {
    const fn name(self) -> &'static str {
        match self {
            Self::Cpu => "cpu",
            Self::Memory => "memory",
        }
    }

    fn get(self, amounts: Option<&Quantities>) -> Option<u64> {
        let text = amounts?.get(self.name())?.0.trim();
        match self {
            Self::Cpu => thousandths(text),
            Self::Memory => bytes(text),
        }
    }

    fn set(self, amounts: &mut Option<Quantities>, amount: u64) {
        let text = match self {
            Self::Cpu => format!("{amount}m"),
            Self::Memory => quantity(amount),
        };
        amounts
            .get_or_insert_default()
            .insert(self.name().to_owned(), Quantity(text));
    }
}

/// What a container gets of a resource unless its user or its namespace says otherwise.
pub(crate) struct DefaultAmount {
    pub(crate) resource: Resource,
    pub(crate) request: u64,
    pub(crate) limit: u64,
}

/// What all LimitRanges together allow of one resource.
struct Bounds {
    min: u64,
    max: u64,
    /// Of limit to request, in thousandths; never 0.
    max_ratio: Option<u64>,
    /// What Kubernetes gives a container without a limit.
    default_limit: Option<u64>,
}

impl Bounds {
    /// The allowed request that is nearest to the `wanted` one.
    fn request(&self, wanted: u64, limit: Option<u64>) -> u64 {
        let by_ratio = limit.zip(self.max_ratio).map_or(0, |(limit, ratio)| {
            limit.saturating_mul(1_000).div_ceil(ratio)
        });
        wanted
            .max(self.min)
            .max(by_ratio)
            .min(limit.unwrap_or(self.max))
    }

    /// The allowed limit that is nearest to the `wanted` one.
    fn limit(&self, wanted: u64, request: Option<u64>) -> u64 {
        let by_ratio = request
            .zip(self.max_ratio)
            .map_or(u64::MAX, |(request, ratio)| {
                request.saturating_mul(ratio) / 1_000
            });
        wanted
            .min(self.max)
            .min(by_ratio)
            .max(request.unwrap_or(self.min))
    }
}

/// The LimitRanges of a namespace.
#[derive(Clone, Debug, Default)]
pub struct LimitRanges(Vec<LimitRangeItem>);

impl LimitRanges {
    /// Empty without the right to list them, which a hand-written Role may lack.
    pub(crate) async fn read(client: &Client, namespace: &str) -> kube::Result<Self> {
        let ranges: Api<LimitRange> = Api::namespaced(client.clone(), namespace);
        match ranges.list(&ListParams::default()).await {
            Err(kube::Error::Api(answer)) if answer.code == 403 => Ok(Self::default()),
            listed => {
                let specs = listed?.into_iter().filter_map(|range| range.spec);
                Ok(Self(specs.flat_map(|spec| spec.limits).collect()))
            }
        }
    }

    fn bounds(&self, resource: Resource, types: &[&str]) -> Bounds {
        let items = || {
            self.0
                .iter()
                .filter(|item| types.contains(&item.type_.as_str()))
        };
        let mins = items().filter_map(|item| resource.get(item.min.as_ref()));
        let maxes = items().filter_map(|item| resource.get(item.max.as_ref()));
        let defaults = items().filter_map(|item| resource.get(item.default.as_ref()));
        let ratios = items().filter_map(|item| {
            thousandths(
                &item
                    .max_limit_request_ratio
                    .as_ref()?
                    .get(resource.name())?
                    .0,
            )
        });
        Bounds {
            min: mins.max().unwrap_or(0),
            max: maxes.min().unwrap_or(u64::MAX),
            max_ratio: ratios.filter(|ratio| *ratio > 0).min(),
            default_limit: defaults.min(),
        }
    }

    /// Fills in what is not `given` for the only container of a pod. It always gets limits, because a quota may demand them.
    pub(crate) fn complete(
        &self,
        mut given: ResourceRequirements,
        defaults: &[DefaultAmount],
    ) -> ResourceRequirements {
        for default in defaults {
            let resource = default.resource;
            let bounds = self.bounds(resource, ONLY_CONTAINER);
            let request = resource.get(given.requests.as_ref());
            if resource.get(given.limits.as_ref()).is_none() {
                resource.set(&mut given.limits, bounds.limit(default.limit, request));
            }
            if request.is_none() {
                let limit = resource.get(given.limits.as_ref());
                resource.set(&mut given.requests, bounds.request(default.request, limit));
            }
        }
        given
    }

    /// Whether Kubernetes gives a memory limit to a container that has none.
    pub(crate) fn limit_memory(&self) -> bool {
        let bounds = self.bounds(Resource::Memory, CONTAINER);
        bounds.default_limit.is_some()
    }

    /// Gives a node [`NODE_MEMORY`], unless its user or its namespace has chosen a limit. A chosen request stays, and a
    /// higher one becomes the limit too.
    pub(crate) fn default_node_memory(&self, resources: &mut ResourceRequirements) {
        if has_memory_limit(resources) || self.limit_memory() {
            return;
        }
        // The API server writes these into a spec without requests.
        let defaults = quantities(&Resources::default().requests);
        if let Some(requests) = resources.requests.as_mut().filter(|it| **it == defaults) {
            requests.remove(Resource::Memory.name());
        }
        *resources = self.complete(std::mem::take(resources), &[NODE_MEMORY]);
    }

    /// Fits a node's default requests to its limits and the ranges. The API server writes these defaults into the spec, so
    /// they can only be recognized by their values.
    pub(crate) fn fit_node(&self, resources: &mut ResourceRequirements, has_sidecars: bool) {
        let defaults = quantities(&Resources::default().requests);
        let types = if has_sidecars {
            CONTAINER
        } else {
            ONLY_CONTAINER
        };
        for resource in [Resource::Cpu, Resource::Memory] {
            let request = resource.get(resources.requests.as_ref());
            let Some(request) = request.filter(|_| request == resource.get(Some(&defaults))) else {
                continue;
            };
            let bounds = self.bounds(resource, types);
            let limit = resource.get(resources.limits.as_ref());
            let fitted = bounds.request(request, limit.or(bounds.default_limit));
            if fitted != request {
                resource.set(&mut resources.requests, fitted);
            }
        }
    }
}
