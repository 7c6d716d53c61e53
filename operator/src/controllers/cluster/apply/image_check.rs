//! Starts and removes the pod that checks an image.
//!
//! Invariant: it has one name, so a cluster never has two, whenever the operator dies.

use k8s_openapi::api::core::v1::Pod;
use kube::{
    Api, ResourceExt as _,
    api::{DeleteParams, PostParams, Preconditions},
};

use super::{Applier, ApplyError, is_gone, is_outdated, refused};
use crate::controllers::cluster::{build::MANAGER, plan::CheckOrder};

const WHAT: &str = "pod that checks the image";

impl Applier<'_> {
    /// `seen` is the unique id of the pod that exists.
    pub(super) async fn keep_image_check(
        &self,
        order: CheckOrder,
        wanted: &Pod,
        seen: Option<&String>,
    ) -> Result<(), ApplyError> {
        let pods: Api<Pod> = Api::namespaced(self.client.clone(), &self.valid.namespace);
        match order {
            CheckOrder::Leave => Ok(()),
            CheckOrder::Start => {
                let parameters = PostParams {
                    field_manager: Some(MANAGER.to_owned()),
                    ..PostParams::default()
                };
                let created = pods.create(&parameters, wanted).await;
                created.map(drop).map_err(refused(WHAT))
            }
            CheckOrder::Discard => {
                let this = Preconditions {
                    uid: seen.cloned(),
                    resource_version: None,
                };
                // It holds nothing, so there is no need to wait for its machine.
                let at_once = DeleteParams::default().grace_period(0).preconditions(this);
                match pods.delete(&wanted.name_any(), &at_once).await {
                    Err(error) if !is_gone(&error) && !is_outdated(&error) => {
                        Err(refused(WHAT)(error))
                    }
                    Ok(_) | Err(_) => Ok(()),
                }
            }
        }
    }
}
