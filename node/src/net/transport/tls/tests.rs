//! Who is let in and who is called, over real connections.

use std::{path::Path, time::Duration};

use lockstep_model::subject::{Realm, Role, Subject};
use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair, SanType};
use tokio::{
    io::{AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _},
    net::TcpStream,
    time::timeout,
};

use super::*;
use crate::net::transport::{self, Acceptor, origin::Origin};

/// Far longer than anything takes.
const PATIENCE: Duration = Duration::from_secs(20);

struct Authority {
    pem: String,
    issuer: Issuer<'static, KeyPair>,
}

impl Authority {
    fn new() -> Self {
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let pem = params.self_signed(&key).unwrap().pem();
        let issuer = Issuer::new(params, key);
        Self { pem, issuer }
    }

    /// Writes a certificate and what belongs to it.
    fn issue(&self, dir: &Path, cluster: &str, role: Role, name: &str) {
        self.issue_from(CertificateParams::default(), dir, cluster, role, name);
    }

    fn issue_from(
        &self,
        mut params: CertificateParams,
        dir: &Path,
        cluster: &str,
        role: Role,
        name: &str,
    ) {
        let realm = Realm::new("test", cluster).unwrap();
        let subject = Subject::new(realm, role, name).unwrap().to_string();
        params
            .subject_alt_names
            .push(SanType::URI(subject.try_into().unwrap()));
        let key = KeyPair::generate().unwrap();
        let certificate = params.signed_by(&key, &self.issuer).unwrap();
        fs::write(dir.join("tls.crt"), certificate.pem()).unwrap();
        fs::write(dir.join("tls.key"), key.serialize_pem()).unwrap();
        fs::write(dir.join("ca.crt"), &self.pem).unwrap();
    }

    fn node(&self, cluster: &str, name: &str) -> Tls {
        let dir = tempfile::tempdir().unwrap();
        self.issue(dir.path(), cluster, Role::Node, name);
        Tls::open(dir.path(), name, TlsMode::Require).unwrap()
    }
}

async fn listen(tls: &Tls) -> (Acceptor, std::net::SocketAddr) {
    let any = "127.0.0.1:0".parse().unwrap();
    let acceptor = transport::listen(any, transport::PEERS, 8, tls)
        .await
        .unwrap();
    let address = axum::serve::Listener::local_addr(&acceptor).unwrap();
    (acceptor, address)
}

/// How a call from one node to another ends: whom the callee sees, or why the caller does not connect.
async fn call(from: &Tls, to: &Tls, expected: Option<&str>) -> Result<Origin, String> {
    let (mut acceptor, address) = listen(to).await;
    let credentials = from.now().unwrap();
    let expected = expected.map(str::to_owned);
    let calling = async {
        let stream = TcpStream::connect(address).await.unwrap();
        let mut stream = credentials.connect(stream, Port::Peers, expected).await?;
        stream.write_all(b"PRI").await?;
        Ok::<_, io::Error>(stream)
    };
    let answering = async {
        let (mut connection, _) = acceptor.next().await;
        connection.read_u8().await.unwrap();
        connection.remote().origin.clone()
    };
    let both = async {
        tokio::pin!(answering);
        tokio::select! {
            called = calling => {
                let _open = called.map_err(|error| error.to_string())?;
                Ok(answering.await)
            }
            origin = &mut answering => Ok(origin),
        }
    };
    timeout(PATIENCE, both).await.unwrap()
}

#[tokio::test]
async fn a_node_is_known_by_its_certificate_and_not_by_its_address() {
    let authority = Authority::new();
    let (a, b) = (authority.node("one", "a"), authority.node("one", "b"));
    for expected in [None, Some("b")] {
        let origin = call(&a, &b, expected).await.unwrap();
        assert!(origin.is_node(Some("a")).is_ok(), "{origin:?}");
        let refused = origin.is_node(Some("c")).unwrap_err();
        assert!(refused.message().contains("\"c\""), "{refused}");
    }
    let wrong = call(&a, &b, Some("c")).await.unwrap_err();
    assert!(wrong.contains("node \"c\""), "{wrong}");

    // Of the same authority, but another cluster.
    let other = authority.node("two", "b");
    let wrong = call(&a, &other, None).await.unwrap_err();
    assert!(wrong.contains("lockstep/two"), "{wrong}");
    // And of another authority.
    let stranger = Authority::new().node("one", "b");
    assert!(call(&a, &stranger, None).await.is_err());
}

#[test]
fn a_node_uses_the_one_of_its_own_keys_that_is_certified() {
    let dir = tempfile::tempdir().unwrap();
    let (dir, keys) = (dir.path(), dir.path().join("own"));
    Authority::new().issue(dir, "one", Role::Node, "a");
    let other = KeyPair::generate().unwrap().serialize_pem();
    fs::write(&keys, &other).unwrap();
    let open = || Tls::with_keys(dir, Some(&keys), "a", TlsMode::Require);
    assert!(open().is_ok(), "a key beside the certificate comes first");
    let certified = fs::read_to_string(dir.join("tls.key")).unwrap();
    fs::remove_file(dir.join("tls.key")).unwrap();
    assert!(matches!(open(), Err(TlsError::Uncertified)));
    fs::write(&keys, other + &certified).unwrap();
    assert!(open().is_ok());
}

/// As in a Secret that all pods of a StatefulSet mount.
#[test]
fn nodes_that_share_a_directory_have_files_of_their_own() {
    let authority = Authority::new();
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    for name in ["a", "b"] {
        authority.issue(dir, "one", Role::Node, name);
        for kind in ["crt", "key"] {
            let own = dir.join(format!("{name}.{kind}"));
            fs::rename(dir.join(format!("tls.{kind}")), own).unwrap();
        }
    }
    for name in ["a", "b"] {
        let tls = Tls::open(dir, name, TlsMode::Require).unwrap();
        assert_eq!(tls.now().unwrap().subject.name(), name);
    }
    let refused = Tls::open(dir, "c", TlsMode::Require)
        .err()
        .unwrap()
        .to_string();
    assert!(refused.contains("tls.crt"), "{refused}");
}

#[tokio::test]
async fn plain_text_comes_through_only_to_be_told_so() {
    let tls = Authority::new().node("one", "a");
    let (mut acceptor, address) = listen(&tls).await;
    let mut plain = TcpStream::connect(address).await.unwrap();
    plain.write_all(b"PRI * HTTP/2.0").await.unwrap();
    let (connection, _) = timeout(PATIENCE, acceptor.next()).await.unwrap();
    assert_eq!(connection.remote().origin, Origin::Plain);
    assert!(connection.remote().origin.is_private().is_err());
    assert!(connection.remote().origin.is_node(None).is_err());
}

#[tokio::test]
async fn behind_a_mesh_plain_text_never_passes_for_a_node() {
    let dir = tempfile::tempdir().unwrap();
    Authority::new().issue(dir.path(), "one", Role::Node, "a");
    let tls = Tls::open(dir.path(), "a", TlsMode::Mesh).unwrap();
    let (mut acceptor, address) = listen(&tls).await;
    let mut plain = TcpStream::connect(address).await.unwrap();
    plain.write_all(b"PRI * HTTP/2.0").await.unwrap();
    let (connection, _) = timeout(PATIENCE, acceptor.next()).await.unwrap();
    assert_eq!(connection.remote().origin, Origin::Plain);
    assert!(Origin::Mesh.is_node(None).is_err());
}

/// Takes what is in a node's directory now; how many connections end by that.
fn renew(tls: &Tls) -> Result<usize, TlsError> {
    let source = tls.0.as_ref().unwrap();
    let credentials =
        Arc::new(source.credentials(Files::read(&source.dir, None, &source.name)?)?);
    source.now.send_replace(Arc::clone(&credentials));
    Ok(source.proofs.review(&credentials))
}

#[test]
fn a_renewal_that_new_connections_would_fail_with_is_refused() {
    use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
    let (authority, dir) = (Authority::new(), tempfile::tempdir().unwrap());
    let issue = |host: &str, usages| {
        let mut params = CertificateParams::new([host.to_owned()]).unwrap();
        params.extended_key_usages = usages;
        authority.issue_from(params, dir.path(), "one", Role::Node, "a");
    };
    issue("a.example", vec![ClientAuth, ServerAuth]);
    let tls = Tls::open(dir.path(), "a", TlsMode::Require).unwrap();
    tls.advertise("a.example:7400");
    for (host, usages, words) in [
        ("a.example", vec![ClientAuth], "serverAuth"),
        ("a.example", vec![ServerAuth], "cannot be used"),
        (
            "b.example",
            vec![ClientAuth, ServerAuth],
            "--address a.example",
        ),
    ] {
        issue(host, usages);
        let error = renew(&tls).unwrap_err().to_string();
        assert!(error.contains(words), "{error}");
    }
    issue("a.example", vec![ClientAuth, ServerAuth]);
    renew(&tls).unwrap();
}

/// Flushes twice, as whoever speaks HTTP/2 does: the first time, bytes only gather.
async fn say(connection: &mut (impl AsyncWrite + Unpin), byte: u8) {
    connection.write_all(&[byte]).await.unwrap();
    connection.flush().await.unwrap();
    connection.flush().await.unwrap();
}

#[tokio::test]
async fn open_connections_end_with_the_authority_that_they_were_believed_by() {
    let (old, new) = (Authority::new(), Authority::new());
    let dirs = [tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap()];
    let [a, b] = [("a", &dirs[0]), ("b", &dirs[1])].map(|(name, dir)| {
        old.issue(dir.path(), "one", Role::Node, name);
        Tls::open(dir.path(), name, TlsMode::Require).unwrap()
    });
    let (mut acceptor, address) = listen(&b).await;
    let to: Uri = format!("http://{address}").parse().unwrap();
    let dialling = connector(a.clone(), Arc::new(|| Some("b".to_owned()))).oneshot(to);
    let opening = async { tokio::join!(dialling, acceptor.next()) };
    let (dialled, (mut accepted, _)) = timeout(PATIENCE, opening).await.unwrap();
    let mut dialled = dialled.unwrap().into_inner();
    say(&mut dialled, 1).await;
    assert_eq!(accepted.read_u8().await.unwrap(), 1);

    // Both authorities are believed, and then only the new one.
    for (name, dir) in [("a", &dirs[0]), ("b", &dirs[1])] {
        new.issue(dir.path(), "one", Role::Node, name);
        let both = format!("{}{}", old.pem, new.pem);
        fs::write(dir.path().join("ca.crt"), both).unwrap();
    }
    assert_eq!((renew(&a).unwrap(), renew(&b).unwrap()), (0, 0));
    say(&mut dialled, 2).await;
    assert_eq!(accepted.read_u8().await.unwrap(), 2);
    for dir in &dirs {
        fs::write(dir.path().join("ca.crt"), &new.pem).unwrap();
    }
    assert_eq!((renew(&a).unwrap(), renew(&b).unwrap()), (1, 1));
    for ended in [accepted.read_u8().await, dialled.read_u8().await] {
        assert_eq!(ended.unwrap_err().kind(), io::ErrorKind::ConnectionAborted);
    }

    // The others would not know a node of another cluster any more.
    new.issue(dirs[0].path(), "two", Role::Node, "a");
    let refused = renew(&a).unwrap_err().to_string();
    assert!(refused.contains("lockstep/two"), "{refused}");
}

#[tokio::test]
async fn slow_handshakes_hold_up_no_other() {
    /// More than any bound on them that a node could afford.
    const SLOW: usize = 1_100;
    /// Less than a slow one is given.
    const AT_ONCE: Duration = Duration::from_secs(8);
    transport::descriptors::claim().unwrap();
    let tls = Authority::new().node("one", "a");
    let any = "127.0.0.1:0".parse().unwrap();
    let mut acceptor = transport::listen(any, transport::CLIENTS, SLOW + 8, &tls)
        .await
        .unwrap();
    let address = axum::serve::Listener::local_addr(&acceptor).unwrap();
    let credentials = tls.now().unwrap();
    let calling = async {
        let mut slow = Vec::new();
        for _ in 0..SLOW {
            let mut stream = TcpStream::connect(address).await.unwrap();
            // The first byte of a handshake.
            stream.write_all(&[22]).await.unwrap();
            slow.push(stream);
        }
        let stream = TcpStream::connect(address).await.unwrap();
        let shaking = credentials.connect(stream, Port::Clients, None);
        let shaken = timeout(AT_ONCE, shaking).await;
        assert!(shaken.is_ok_and(|shaken| shaken.is_ok()), "it has to wait");
    };
    // Only the last one comes so far that it is handed on.
    let accepting = async {
        for _ in 0..SLOW {
            acceptor.next().await;
        }
    };
    tokio::select! {
        () = calling => {}
        () = accepting => {}
    }
}

#[test]
fn what_does_not_fit_together_is_refused() {
    let authority = Authority::new();
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let refused = |name| {
        Tls::open(dir, name, TlsMode::Require)
            .err()
            .map(|error| error.to_string())
    };
    assert!(refused("a").unwrap().contains("tls.crt"));
    authority.issue(dir, "one", Role::Node, "a");
    assert_eq!(refused("a"), None);
    assert!(refused("b").unwrap().contains("node/a"));
    let key = fs::read(dir.join("tls.key")).unwrap();
    authority.issue(dir, "one", Role::Node, "a");
    fs::write(dir.join("tls.key"), key).unwrap();
    assert!(refused("a").unwrap().contains("does not fit"));
    // Whoever is of the second authority would be locked out.
    authority.issue(dir, "one", Role::Node, "a");
    let half = authority.pem.get(..authority.pem.len() / 2).unwrap();
    fs::write(dir.join("ca.crt"), authority.pem.clone() + half).unwrap();
    assert!(refused("a").unwrap().contains("half of one"));
    authority.issue(dir, "one", Role::Client, "a");
    assert!(refused("a").unwrap().contains("client/a"));
    Authority::new().issue(dir, "one", Role::Node, "a");
    fs::write(dir.join("ca.crt"), &authority.pem).unwrap();
    assert!(refused("a").unwrap().contains("does not fit"));
}
