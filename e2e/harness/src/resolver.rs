//! Resolves names, and falls back on the last answer while DNS is silent (RFC 8767).
//!
//! A drill must not blame the cluster for its own DNS. On a bridge without a fixed MAC address, starting one pod can cut
//! the others off from their DNS server until their ARP entries expire.

use std::{collections::BTreeMap, io, net::SocketAddr, pin::pin, time::Duration};

use parking_lot::Mutex;
use tokio::{net::lookup_host, time::timeout};

/// Well within every connect timeout.
const PATIENCE: Duration = Duration::from_millis(500);

static ANSWERS: Mutex<BTreeMap<(String, u16), Vec<SocketAddr>>> = Mutex::new(BTreeMap::new());

/// The addresses of a host.
pub(crate) async fn resolve(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    let lookup = async { Ok(lookup_host((host, port)).await?.collect()) };
    or_stale((host.to_owned(), port), lookup).await
}

async fn or_stale(
    name: (String, u16),
    lookup: impl Future<Output = io::Result<Vec<SocketAddr>>>,
) -> io::Result<Vec<SocketAddr>> {
    let mut lookup = pin!(lookup);
    let found = if let Ok(found) = timeout(PATIENCE, &mut lookup).await {
        found?
    } else {
        let stale = ANSWERS.lock().get(&name).cloned();
        match stale {
            Some(stale) => stale,
            None => lookup.await?,
        }
    };
    ANSWERS.lock().insert(name, found.clone());
    Ok(found)
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use super::*;

    #[tokio::test]
    async fn only_silence_gets_the_last_answer() {
        let name = || ("demo".to_owned(), 7400);
        let found = vec![SocketAddr::from(([127, 0, 0, 1], 7400))];
        or_stale(name(), ready(Ok(found.clone()))).await.unwrap();
        assert_eq!(or_stale(name(), pending()).await.unwrap(), found);
        let unknown = ready(Err(io::ErrorKind::NotFound.into()));
        assert!(or_stale(name(), unknown).await.is_err());
    }
}
