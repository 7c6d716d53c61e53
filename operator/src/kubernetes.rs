//! The client of the API server, for the operator, the plugin and their tests.
//!
//! Invariant: a request is sent once. Whatever fails is decided anew from what is there by then: an eviction that was
//! repeated for minutes could take a pod after its shard has lost another.

use std::{env, io, os::unix::fs::FileTypeExt as _, path::Path};

use anyhow::bail;
use http::Uri;
use hyper_util::client::proxy::matcher::Matcher;
use kube::{Client, Config, config::Kubeconfig};
use lockstep_text_io::file;

/// A client that retries nothing.
///
/// # Errors
/// If the configuration's certificates or proxy cannot be used.
pub fn client(mut config: Config) -> kube::Result<Client> {
    config.default_retry = false;
    Client::try_from(config)
}

/// Reads a kubeconfig, which may be a pipe. kube alone would read a file of any size.
///
/// # Errors
/// If it is missing, too large or malformed.
pub fn read_kubeconfig(path: &Path) -> anyhow::Result<Kubeconfig> {
    let text = file::read(path)?;
    Ok(match path.is_file() {
        // Only this resolves the relative paths in it.
        true => Kubeconfig::read_from(path)?,
        false => Kubeconfig::from_yaml(&text)?,
    })
}

/// Checks the files of `KUBECONFIG` before kube reads them. A pipe can be read only once, so it is left to kube.
///
/// # Errors
/// If one is too large.
pub fn check_kubeconfig_sizes() -> anyhow::Result<()> {
    for path in env::split_paths(&env::var_os("KUBECONFIG").unwrap_or_default()) {
        if path.metadata().is_ok_and(|it| !it.file_type().is_fifo())
            && let Err(error) = file::read_bytes(&path, file::MAX_MIB)
            && error.kind() == io::ErrorKind::FileTooLarge
        {
            bail!("KUBECONFIG: {} cannot be read: {error}", path.display());
        }
    }
    Ok(())
}

/// An error for conditions and events. kube would add the API server's whole answer in Rust's debug format.
#[must_use]
pub fn describe(error: &kube::Error) -> String {
    if let kube::Error::Api(status) = error {
        return status.message.clone();
    }
    error.to_string()
}

/// Decides about the proxy as kubectl does. kube compares `NO_PROXY` with the proxy's address instead of the server's.
#[must_use]
pub fn with_proxy_of_environment(mut config: Config) -> Config {
    let variable = |name: &str| {
        let values = [name.to_owned(), name.to_lowercase()].map(env::var);
        values.into_iter().flatten().find(|value| !value.is_empty())
    };
    if let Some(proxy) = variable("HTTPS_PROXY") {
        let exempt = variable("NO_PROXY").unwrap_or_default();
        config.proxy_url = choose_proxy(
            &config.cluster_url,
            config.proxy_url.take(),
            &proxy,
            &exempt,
        );
    }
    config
}

/// `configured` is the kubeconfig's `proxy-url`, which always counts, or else what kube has made of `proxy`.
fn choose_proxy(server: &Uri, configured: Option<Uri>, proxy: &str, exempt: &str) -> Option<Uri> {
    if configured.is_some() && configured != proxy.parse().ok() {
        return configured;
    }
    let exempt = format!("localhost,127.0.0.0/8,::1,{exempt}");
    Matcher::builder()
        .https(proxy)
        .no(exempt)
        .build_lossy()
        .intercept(server)?;
    if proxy.contains("://") {
        proxy.parse().ok()
    } else {
        format!("http://{proxy}").parse().ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_proxy_is_about_the_server() {
        const PROXY: &str = "http://proxy.corp.example:3128/";
        const OWN: &str = "http://bastion:8080/";
        for (server, configured, exempt, expected) in [
            ("https://api.example.com", Some(PROXY), "", Some(PROXY)),
            ("https://api.example.com", Some(PROXY), ".example.com", None),
            ("https://api.example.com", Some(PROXY), "*", None),
            ("https://10.1.2.3:6443", Some(PROXY), "a, 10.0.0.0/8", None),
            ("https://127.0.0.1:6443", Some(PROXY), "", None),
            (
                "https://api.example.com",
                None,
                ".corp.example",
                Some(PROXY),
            ),
            ("https://api.example.com", Some(OWN), "*", Some(OWN)),
        ] {
            let configured = configured.map(Uri::from_static);
            let chosen = choose_proxy(&Uri::from_static(server), configured, PROXY, exempt);
            assert_eq!(chosen, expected.map(Uri::from_static), "{server} {exempt}");
        }
    }
}
