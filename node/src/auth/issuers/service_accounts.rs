//! Tokens of Kubernetes ServiceAccounts, verified by the API server's `TokenReview`.
//!
//! Invariant: a token counts only if the review confirms our audience. An API server that ignores audiences would
//! otherwise accept tokens that are meant for others.

use std::{env, io, path::Path, sync::Arc};

use http::header::{AUTHORIZATION, CONTENT_TYPE};
use serde_json::{Value, json};

use super::{https, jwt::Jwt, unreachable};
use crate::{
    auth::gate::{Identity, Proof},
    error::fault::Fault,
    process::text_file,
};

/// Where a pod has its own token and the API server's authority.
const CREDENTIALS: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

/// See the module.
pub(super) struct ServiceAccounts {
    audience: String,
    url: String,
}

impl ServiceAccounts {
    /// None outside of a pod.
    pub(super) fn of_pod(audience: String) -> Option<Self> {
        let host = env::var("KUBERNETES_SERVICE_HOST").ok()?;
        let port = env::var("KUBERNETES_SERVICE_PORT").ok()?;
        let host = if host.contains(':') {
            format!("[{host}]")
        } else {
            host
        };
        let url = format!("https://{host}:{port}/apis/authentication.k8s.io/v1/tokenreviews");
        Some(Self { audience, url })
    }

    pub(super) async fn review(&self, jwt: &Jwt, token: &str) -> Result<Identity, Fault> {
        let until = jwt.valid_until(&self.audience)?;
        let review = self.ask(token).await.map_err(|error| unreachable(&error))?;
        let name = account(&review, &self.audience).ok_or_else(|| {
            Fault::unauthenticated("Kubernetes does not accept the token as a ServiceAccount's")
        })?;
        Ok(Identity {
            name: name.into(),
            groups: Arc::default(),
            proof: Proof::ServiceAccount,
            until,
        })
    }

    async fn ask(&self, token: &str) -> io::Result<Value> {
        let credentials = Path::new(CREDENTIALS);
        let own = text_file::spawn(text_file::read, &credentials.join("token")).await?;
        let request = http::Request::post(&self.url)
            .header(AUTHORIZATION, format!("Bearer {}", own.trim()))
            .header(CONTENT_TYPE, "application/json");
        let review = json!({
            "apiVersion": "authentication.k8s.io/v1",
            "kind": "TokenReview",
            "spec": {"token": token, "audiences": [self.audience]},
        });
        https::ask(request, review.to_string(), &credentials.join("ca.crt")).await
    }
}

/// The ServiceAccount that a review confirms.
pub(super) fn account<'a>(review: &'a Value, audience: &str) -> Option<&'a str> {
    let name = review.pointer("/status/user/username")?.as_str()?;
    let audiences = review.pointer("/status/audiences")?.as_array()?;
    let is_confirmed = review.pointer("/status/authenticated")? == true
        && audiences.iter().any(|one| one == audience);
    (is_confirmed && name.starts_with("system:serviceaccount:")).then_some(name)
}
