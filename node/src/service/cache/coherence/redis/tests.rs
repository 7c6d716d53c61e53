//! What is said to a server, and what is made of its answers.

use std::sync::Arc;

use lockstep_model::cache::store::redis::Password;
use rcgen::CertifiedKey;
use rustls::{ServerConfig, pki_types::PrivateKeyDer, version::TLS13};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpListener,
};
use tokio_rustls::TlsAcceptor;

use super::*;

fn text(text: String) -> Text {
    Text::new(text).unwrap()
}

/// A server that says this, whatever it is asked, and the namespace's settings for it.
async fn server(says: &str) -> Redis {
    let says = says.to_owned();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        let (mut stream, _) = listener.accept().await.unwrap();
        stream.write_all(says.as_bytes()).await.unwrap();
        let mut asked = Vec::new();
        let _ = stream.read_to_end(&mut asked).await;
    });
    Redis {
        url: text(format!("redis://{address}")),
        password: Password::new(text("secret".to_owned())),
        authorities: Text::default(),
        identity: Password::default(),
        prefix: text("sessions:".to_owned()),
    }
}

async fn refusal(says: &'static str) -> RedisError {
    let opened = Session::open(&server(says).await).await;
    opened.err().expect("it takes this for a Redis")
}

#[tokio::test]
async fn what_is_wrong_with_a_server_is_told_apart() {
    let wrong = refusal("-WRONGPASS invalid username-password pair\r\n+OK\r\n$0\r\n\r\n").await;
    assert_eq!(wrong.reason().as_str(), "REDIS_LOGIN_REFUSED");
    let evicts = "+OK\r\n+OK\r\n$33\r\nmaxmemory_policy:allkeys-lru\r\n#\r\n\r\n";
    assert_eq!(refusal(evicts).await.reason().as_str(), "REDIS_EVICTS");
    let loading = "-LOADING Redis is loading the dataset in memory\r\n+OK\r\n$0\r\n\r\n";
    assert_eq!(refusal(loading).await.reason().as_str(), "REDIS_REFUSES");
    assert_eq!(
        refusal("HTTP/1.1 400\r\n").await.reason().as_str(),
        "REDIS_UNREACHABLE"
    );
    let quotes =
        "-ERR unknown command 'AUTH', with args beginning with: 'secret' \r\n+OK\r\n$0\r\n\r\n";
    for error in [wrong, refusal(loading).await, refusal(quotes).await] {
        assert!(!format!("{error} {error:?}").contains("secret"));
    }
}

/// A server with TLS for `localhost`, whose certificate stands for its authority.
#[tokio::test]
async fn a_server_with_tls_is_believed_by_its_authority() {
    let CertifiedKey { cert, signing_key } =
        rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    let key = PrivateKeyDer::try_from(signing_key.serialize_der()).unwrap();
    #[expect(deprecated, reason = "ring is the only provider of the workspace")]
    let provider = rustls::crypto::ring::default_provider();
    let config = ServerConfig::builder_with_provider(Arc::new(provider))
        .with_protocol_versions(&[&TLS13])
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![cert.der().clone()], key)
        .unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    tokio::spawn(async move {
        let acceptor = TlsAcceptor::from(Arc::new(config));
        loop {
            let (stream, _) = listener.accept().await.unwrap();
            let Ok(mut stream) = acceptor.accept(stream).await else {
                continue;
            };
            stream.write_all(b"+OK\r\n$0\r\n\r\n").await.unwrap();
            let _ = stream.read_to_end(&mut Vec::new()).await;
        }
    });
    let stranger = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    for (pem, is_believed) in [(stranger.cert.pem(), false), (cert.pem(), true)] {
        let redis = Redis {
            url: text(format!("rediss://localhost:{port}")),
            password: Password::default(),
            authorities: text(pem),
            identity: Password::default(),
            prefix: Text::default(),
        };
        let opened = Session::open(&redis).await;
        assert_eq!(opened.is_ok(), is_believed, "{:?}", opened.err());
    }
}

#[tokio::test]
async fn what_the_cache_cannot_hold_is_told_from_nothing() {
    let answers = "+OK\r\n+OK\r\n$0\r\n\r\n\
                   :-1\r\n$4\r\nblue\r\n:5000\r\n$0\r\n\r\n:-2\r\n$-1\r\n:-1\r\n-WRONGTYPE a list\r\n";
    let mut session = Session::open(&server(answers).await).await.unwrap();
    let keys = ["a", "b", "c", "d"].map(|key| Bytes::from_static(key.as_bytes()));
    let value = |text: &str| CacheValue::new(text.as_bytes()).unwrap();
    let found = [
        Found::Value(value("blue"), None),
        Found::Value(value(""), Some(Millis(5_000))),
        Found::Nothing,
        Found::Foreign,
    ];
    assert_eq!(session.read(&keys).await.unwrap(), found);
}

#[tokio::test]
async fn writes_are_confirmed_by_the_same_server_and_all_its_replicas() {
    let bulk = |text: &str| format!("${}\r\n{text}\r\n", text.len());
    let open = async |version: &str, aof: u8, id: &str, then: &str| {
        let info =
            format!("redis_version:{version}\naof_enabled:{aof}\nrun_id:{id}\nconnected_slaves:1");
        let redis = server(&format!("+OK\r\n+OK\r\n{}{then}", bulk(&info))).await;
        (
            Session::open(&redis).await.unwrap(),
            Fence::new(&redis, 1, ""),
        )
    };
    assert!(Durability::of(&open("7.0.15", 1, "a", "").await.0).is_none());
    assert!(Durability::of(&open("8.0.0", 0, "a", "").await.0).is_none());
    for (what, id, connected, local, synced, expected) in [
        ("all have it", "a", 1, 1, 1, true),
        ("another server", "b", 1, 1, 1, false),
        ("a slow disk", "a", 1, 0, 1, false),
        ("a replica has left", "a", 0, 1, 0, false),
        ("a new replica lags", "a", 2, 1, 1, false),
    ] {
        let mut durability = Durability::of(&open("7.2.0", 1, "a", "").await.0).unwrap();
        let info = bulk(&format!("connected_slaves:{connected}"));
        let then = format!("+OK\r\n{info}*2\r\n:{local}\r\n:{synced}\r\n");
        let (mut session, fence) = open("7.2.0", 1, id, &then).await;
        let confirmed = durability.confirm(&mut session, &fence).await;
        assert_eq!(confirmed.unwrap(), expected, "{what}");
    }
}
