//! Whenever a node starts, it has the key of its certificate.

use rcgen::{CertificateParams, KeyPair};

use super::*;

fn keygen(dir: &Path) -> Keygen {
    fs::write(dir.join("seal"), Keyring::generate().expose()).unwrap();
    Keygen {
        certificate: dir.join("tls.crt"),
        store: dir.join("store"),
        store_key: dir.join("seal"),
        private_out: dir.join("private"),
        public_out: dir.join("public"),
    }
}

/// The keys that the node gets; the first is the offered one.
fn start(keygen: &Keygen) -> Vec<String> {
    keygen.run().unwrap();
    let keys: Vec<_> = PrivateKey::read_all(&fs::read(&keygen.private_out).unwrap()).collect();
    let offered = fs::read_to_string(&keygen.public_out).unwrap();
    assert_eq!(offered, keys[0].public_pem());
    keys.iter().map(PrivateKey::expose).collect()
}

fn certify(keygen: &Keygen, key: &str) {
    let made = CertificateParams::default().self_signed(&KeyPair::from_pem(key).unwrap());
    fs::write(&keygen.certificate, made.unwrap().pem()).unwrap();
}

#[test]
fn a_key_stays_until_the_next_one_is_certified() {
    let dir = tempfile::tempdir().unwrap();
    let keygen = keygen(dir.path());
    let mut keys = start(&keygen);
    for _ in 0..3 {
        assert_eq!(start(&keygen), keys);
        certify(&keygen, &keys[0]);
        let next = start(&keygen);
        assert!(!keys.contains(&next[0]));
        assert_eq!(next[1..], keys[..1]);
        keys = next;
    }
}

#[test]
fn the_disk_alone_gives_no_key_away() {
    let dir = tempfile::tempdir().unwrap();
    let old = start(&keygen(dir.path()));
    let stored = fs::read(dir.path().join("store")).unwrap();
    assert!(!String::from_utf8_lossy(&stored).contains("PRIVATE"));
    assert!(!start(&keygen(dir.path())).contains(&old[0]));
}

#[test]
fn a_node_that_cannot_store_a_new_key_keeps_the_old_one() {
    let dir = tempfile::tempdir().unwrap();
    let keygen = keygen(dir.path());
    let keys = start(&keygen);
    certify(&keygen, &keys[0]);
    fs::create_dir(dir.path().join("store.new")).unwrap();
    assert_eq!(start(&keygen), keys);
}
