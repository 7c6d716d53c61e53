//! What is issued is believed, by those who should and as long as they should.

use super::*;

const DAY: Duration = Duration::from_secs(86_400);

/// So many days from now.
fn days(count: u32) -> SystemTime {
    SystemTime::now() + count * DAY
}

fn realm() -> Realm {
    Realm::new("test", "apps.demo").unwrap()
}

fn node(name: &str) -> Subject {
    Subject::new(realm(), Role::Node, name).unwrap()
}

#[test]
fn a_certificate_is_of_its_subject_at_its_hosts_until_it_ends() {
    let pair = Authority::found(&realm(), days(100)).unwrap();
    let authority = Authority::of(&realm(), &pair.key).unwrap();
    let hosts = ["demo.apps.svc".to_owned(), "10.0.0.1".to_owned()];
    let issued = authority.issue(&node("demo-0"), &hosts, days(9)).unwrap();
    let read = Certificate::read(&issued.certificate).unwrap();
    assert!(read.is_of(&node("demo-0"), &hosts));
    assert!(!read.is_of(&node("demo-1"), &hosts));
    assert!(!read.is_of(&node("demo-0"), &["other.apps.svc".to_owned()]));
    let now = SystemTime::now();
    assert!(read.is_believed(&pair.certificate, days(8)));
    assert!(!read.is_believed(&pair.certificate, days(10)));
    let left = read.expires().unwrap().duration_since(now).unwrap();
    assert!(left > 8 * DAY && left < 10 * DAY, "{left:?}");
    let other = Authority::found(&realm(), days(1)).unwrap();
    assert!(!read.is_believed(&other.certificate, now));
    let both = format!("{}{}", other.certificate, pair.certificate);
    assert!(read.is_believed(&both, now));
    assert!(!format!("{issued:?}").contains("PRIVATE"));
}

#[test]
fn a_renewed_authority_believes_what_it_has_issued_before() {
    let old = Authority::found(&realm(), days(1)).unwrap();
    let authority = Authority::of(&realm(), &old.key).unwrap();
    let issued = authority.issue(&node("demo-0"), &[], days(1)).unwrap();
    let renewed = authority.renew(&realm(), days(9)).unwrap();
    assert_ne!(old.certificate, renewed.certificate);
    let read = Certificate::read(&issued.certificate).unwrap();
    assert!(read.is_believed(&renewed.certificate, SystemTime::now()));
    let again = Authority::of(&realm(), &renewed.key).unwrap();
    let issued = again.issue(&node("demo-1"), &[], days(1)).unwrap();
    let read = Certificate::read(&issued.certificate).unwrap();
    assert!(read.is_believed(&old.certificate, SystemTime::now()));
}

#[test]
fn hosts_are_names_or_addresses() {
    for good in ["a.example", "10.0.0.1", "::1", "demo"] {
        assert!(is_host(good), "{good}");
    }
    for bad in [
        "",
        "a b",
        "a.example:7400",
        "*.example",
        "https://a",
        "a.example.",
    ] {
        assert!(!is_host(bad), "{bad}");
    }
}
