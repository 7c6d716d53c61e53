//! The arguments, variables and volumes of a Job's container.
//!
//! Invariant: credentials are only references to Secrets, so the operator never reads them.

use serde_json::{Value, json};

use crate::crd::v1alpha1::{AzureContainer, Bucket, GcsBucket, Store};

/// The private CA of an endpoint, as an entry of a store's Secret.
const STORE_CA: (&str, &str, bool) = ("STORE_CA", "ca.crt", true);

/// What the container is given.
#[derive(Default)]
pub(super) struct Inputs {
    pub(super) args: Vec<String>,
    pub(super) env: Vec<Value>,
    pub(super) volumes: Vec<Value>,
    pub(super) mounts: Vec<Value>,
}

/// Keeps Kubernetes from expanding `$(NAME)`, which could put a Secret into a file's name.
fn literal(text: &str) -> String {
    text.replace('$', "$$")
}

impl Inputs {
    pub(super) fn option(&mut self, name: &str, value: &str) {
        self.args.push(format!("--{name}={}", literal(value)));
    }

    pub(super) fn variable(&mut self, name: &str, value: &str) {
        self.env
            .push(json!({"name": name, "value": literal(value)}));
    }

    pub(super) fn mount(&mut self, name: &str, kind: &str, source: &Value) {
        self.volumes.push(json!({"name": name, kind: source}));
        self.mounts
            .push(json!({"name": name, "mountPath": format!("/{name}")}));
    }

    /// Says how to reach the store, unless it is a volume.
    pub(super) fn cloud(&mut self, store: &Store) {
        if let Some(bucket) = &store.s3 {
            self.bucket(bucket);
        }
        if let Some(container) = &store.azure {
            self.azure(container);
        }
        if let Some(bucket) = &store.gcs {
            self.gcs(bucket);
        }
        if let Some(proxy) = &store.proxy {
            let entries = [("PROXY_URL", "url", false), ("PROXY_CA", "ca.crt", true)];
            self.secret(&proxy.secret_name, &entries);
        }
    }

    /// Each entry is a variable's name, its key in the Secret, and whether that may be missing.
    fn secret(&mut self, secret: &str, entries: &[(&str, &str, bool)]) {
        for (name, key, optional) in entries {
            let from = json!({"secretKeyRef": {"name": secret, "key": key, "optional": optional}});
            self.env.push(json!({"name": name, "valueFrom": from}));
        }
    }

    fn azure(&mut self, container: &AzureContainer) {
        self.option("azure-container", &container.container);
        self.variable("AZURE_STORAGE_ACCOUNT_NAME", &container.account);
        if let Some(endpoint) = &container.endpoint {
            self.variable("AZURE_STORAGE_ENDPOINT", endpoint.trim_end_matches('/'));
        }
        if let Some(secret) = &container.secret_name {
            const KEY: &str = "AZURE_STORAGE_ACCOUNT_KEY";
            self.secret(secret, &[(KEY, KEY, false), STORE_CA]);
        }
    }

    fn gcs(&mut self, bucket: &GcsBucket) {
        self.option("gcs-bucket", &bucket.bucket);
        if let Some(endpoint) = &bucket.endpoint {
            self.variable("GOOGLE_BASE_URL", endpoint.trim_end_matches('/'));
        }
        if let Some(secret) = &bucket.secret_name {
            let key = ("GOOGLE_SERVICE_ACCOUNT_KEY", "key.json", false);
            self.secret(secret, &[key, STORE_CA]);
        }
    }

    fn bucket(&mut self, bucket: &Bucket) {
        self.option("bucket", &bucket.bucket);
        let is_virtual_hosted = bucket.virtual_hosted == Some(true);
        if is_virtual_hosted {
            self.variable("AWS_VIRTUAL_HOSTED_STYLE_REQUEST", "true");
        }
        if let Some(endpoint) = &bucket.endpoint {
            // object_store takes such an endpoint as that of the bucket itself.
            let host = if is_virtual_hosted {
                format!("://{}.", bucket.bucket)
            } else {
                "://".to_owned()
            };
            self.variable(
                "AWS_ENDPOINT",
                endpoint.replacen("://", &host, 1).trim_end_matches('/'),
            );
        }
        // Some compatible services refuse them.
        if bucket.checksums.unwrap_or(bucket.endpoint.is_none()) {
            self.variable("AWS_CHECKSUM_ALGORITHM", "sha256");
        }
        if let Some(region) = &bucket.region {
            self.variable("AWS_REGION", region);
        }
        if let Some(secret) = &bucket.secret_name {
            let entries = [
                ("AWS_ACCESS_KEY_ID", "AWS_ACCESS_KEY_ID", false),
                ("AWS_SECRET_ACCESS_KEY", "AWS_SECRET_ACCESS_KEY", false),
                ("AWS_SESSION_TOKEN", "AWS_SESSION_TOKEN", true),
                STORE_CA,
            ];
            self.secret(secret, &entries);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The arguments, and then each variable with its value or its `SECRET/KEY`.
    fn given(store: Value) -> Vec<String> {
        let mut inputs = Inputs::default();
        inputs.cloud(&serde_json::from_value(store).unwrap());
        let variables = inputs.env.iter().map(|it| {
            let from = &it["valueFrom"]["secretKeyRef"];
            let value = match from["optional"].as_bool() {
                None => it["value"].to_string(),
                Some(false) => format!("{}/{}", from["name"], from["key"]),
                Some(true) => format!("{}/{}?", from["name"], from["key"]),
            };
            format!("{}={value}", it["name"]).replace('"', "")
        });
        inputs.args.iter().cloned().chain(variables).collect()
    }

    /// The tests in `e2e/stores/` run the program with these names.
    #[test]
    fn azure_google_and_a_proxy_get_their_addresses_and_secrets() {
        let azure = json!({"account": "a", "container": "c", "endpoint": "https://a.example.com/", "secretName": "s"});
        assert_eq!(
            given(json!({"azure": azure})),
            [
                "--azure-container=c",
                "AZURE_STORAGE_ACCOUNT_NAME=a",
                "AZURE_STORAGE_ENDPOINT=https://a.example.com",
                "AZURE_STORAGE_ACCOUNT_KEY=s/AZURE_STORAGE_ACCOUNT_KEY",
                "STORE_CA=s/ca.crt?",
            ]
        );
        let gcs = json!({"bucket": "b", "endpoint": "https://g.example.com/", "secretName": "s"});
        assert_eq!(
            given(json!({"gcs": gcs})),
            [
                "--gcs-bucket=b",
                "GOOGLE_BASE_URL=https://g.example.com",
                "GOOGLE_SERVICE_ACCOUNT_KEY=s/key.json",
                "STORE_CA=s/ca.crt?",
            ]
        );
        assert_eq!(
            given(json!({"gcs": {"bucket": "b"}, "proxy": {"secretName": "p"}})),
            ["--gcs-bucket=b", "PROXY_URL=p/url", "PROXY_CA=p/ca.crt?"]
        );
    }

    #[test]
    fn a_bucket_is_addressed_and_checked_as_its_store_says() {
        let variables = |bucket: Value| {
            let mut inputs = Inputs::default();
            inputs.bucket(&serde_json::from_value(bucket).unwrap());
            let set = inputs
                .env
                .iter()
                .map(|it| format!("{}={}", it["name"], it["value"]).replace('"', ""));
            set.collect::<Vec<_>>()
        };
        assert_eq!(
            variables(json!({"bucket": "b"})),
            ["AWS_CHECKSUM_ALGORITHM=sha256"]
        );
        assert_eq!(
            variables(json!({"bucket": "b", "endpoint": "https://s3.example.com/"})),
            ["AWS_ENDPOINT=https://s3.example.com"]
        );
        assert_eq!(
            variables(
                json!({"bucket": "b", "endpoint": "https://s3.example.com", "virtualHosted": true, "checksums": true})
            ),
            [
                "AWS_VIRTUAL_HOSTED_STYLE_REQUEST=true",
                "AWS_ENDPOINT=https://b.s3.example.com",
                "AWS_CHECKSUM_ALGORITHM=sha256"
            ]
        );
    }
}
