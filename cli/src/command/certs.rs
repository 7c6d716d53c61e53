//! `certs`: an authority of one's own, and the certificates that it issues.
//!
//! Invariant: a private key is readable by its owner alone, and what replaces a file is whole. The authority's key
//! replaces none.

use std::{
    fs::{self, File},
    io::Write as _,
    path::{Path, PathBuf},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use lockstep_authority::{Authority, AuthorityError};
use lockstep_client::subject::{Realm, Role, Subject};
use ring::rand::SystemRandom;
use rustls::pki_types::{CertificateDer, pem::PemObject as _};

use crate::{
    args::{CertsAction, Format, Issue},
    exit::Failure,
    new_file::NewFile,
    output::Output,
    row::{Certificate, CertificateList},
    table::{Cell, Table},
};

const AUTHORITY: &str = "ca.crt";
const AUTHORITY_KEY: &str = "ca.key";
/// The trust domain: reserved for private use, so that it can be nobody's.
const DOMAIN: &str = "lockstep.internal";
const DAY: Duration = Duration::from_secs(86_400);

/// Does it.
pub(crate) fn act(action: CertsAction, output: &Output) -> Result<(), Failure> {
    match action {
        CertsAction::Init { dir, cluster, days } => init(&dir, cluster, days, output),
        CertsAction::Issue(asked) => issue(&asked, output),
        CertsAction::Show { files } => show(&files, output),
    }
}

fn init(dir: &Path, cluster: Option<String>, days: u32, output: &Output) -> Result<(), Failure> {
    let cluster = cluster.map_or_else(random_id, Ok)?;
    let realm = Realm::new(DOMAIN, &cluster).map_err(usage)?;
    let made = Authority::found(&realm, in_days(days)).map_err(other)?;
    fs::create_dir_all(dir).map_err(|error| cannot_write(dir, &error))?;
    for (name, text) in [(AUTHORITY_KEY, made.key), (AUTHORITY, made.certificate)] {
        let path = dir.join(name);
        let written = NewFile::create(&path).and_then(|(new, mut file)| {
            file.write_all(text.as_bytes())?;
            new.finish(&file)
        });
        written.map_err(|error| cannot_write(&path, &error))?;
    }
    let dir = dir.display();
    output.progress(format_args!(
        "{dir} has the authority of {realm}; next: lockstepctl certs issue {dir} --node NAME --address HOST"
    ));
    Ok(())
}

fn issue(asked: &Issue, output: &Output) -> Result<(), Failure> {
    let authority_pem = read(&asked.dir.join(AUTHORITY))?;
    let key = read(&asked.dir.join(AUTHORITY_KEY))?;
    let realm = realm_of(&authority_pem)?;
    let authority = Authority::of(&realm, &String::from_utf8_lossy(&key)).map_err(other)?;
    let (role, name) = match (&asked.node, &asked.client) {
        (Some(name), _) => (Role::Node, name),
        (None, Some(name)) => (Role::Client, name),
        (None, None) => return Err(Failure::Usage("give --node or --client".to_owned())),
    };
    let subject = Subject::new(realm, role, name).map_err(usage)?;
    let issued = authority.issue(&subject, &asked.address, in_days(asked.days));
    let issued = issued.map_err(|error| {
        if matches!(error, AuthorityError::Host(_)) {
            Failure::Usage(format!("--address: {error}"))
        } else {
            other(error)
        }
    })?;
    let to = asked.to.clone().unwrap_or_else(|| asked.dir.join(name));
    fs::create_dir_all(&to).map_err(|error| cannot_write(&to, &error))?;
    replace(&to.join("ca.crt"), &authority_pem)?;
    replace(&to.join("tls.key"), issued.key.as_bytes())?;
    replace(&to.join("tls.crt"), issued.certificate.as_bytes())?;
    output.progress(format_args!(
        "{} has the certificate of {subject}",
        to.display()
    ));
    Ok(())
}

fn show(files: &[PathBuf], output: &Output) -> Result<(), Failure> {
    let mut certificates = Vec::new();
    for file in files {
        let pem = read(file)?;
        let found: Option<Vec<_>> = CertificateDer::pem_slice_iter(&pem)
            .map(|found| describe(file, &found.ok()?))
            .collect();
        let found = found.filter(|found| !found.is_empty()).ok_or_else(|| {
            Failure::Usage(format!("{} has no certificate in PEM", file.display()))
        })?;
        certificates.extend(found);
    }
    if output.format() == Format::Json {
        return output.json(&CertificateList { certificates });
    }
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    let now = now.unwrap_or_default().as_millis();
    let mut table = Table::new(["FILE", "SUBJECT", "HOSTS", "DAYS LEFT"]);
    for certificate in certificates {
        let left = u128::from(certificate.expires_at_ms).saturating_sub(now) / DAY.as_millis();
        table.row([
            certificate.file.into(),
            certificate.subject.into(),
            certificate.hosts.join(",").into(),
            if left == 0 {
                Cell::bad("0")
            } else {
                left.to_string().into()
            },
        ]);
    }
    output.write(&table.render(output.has_colour()))
}

/// What `certs show` tells of a certificate.
fn describe(file: &Path, certificate: &CertificateDer<'_>) -> Option<Certificate> {
    let parsed = webpki::EndEntityCert::try_from(certificate).ok()?;
    let subjects: Vec<&str> = parsed.valid_uri_names().collect();
    let expires = lockstep_authority::Certificate::from(certificate.clone().into_owned());
    let expires = expires.expires()?.duration_since(UNIX_EPOCH).ok()?;
    Some(Certificate {
        file: file.display().to_string(),
        subject: subjects.join(","),
        hosts: parsed.valid_dns_names().map(str::to_owned).collect(),
        expires_at_ms: u64::try_from(expires.as_millis()).ok()?,
    })
}

/// The cluster of an authority that `certs init` made.
fn realm_of(pem: &[u8]) -> Result<Realm, Failure> {
    let certificate = CertificateDer::from_pem_slice(pem).ok();
    let realm = certificate.as_ref().and_then(|certificate| {
        let parsed = webpki::EndEntityCert::try_from(certificate).ok()?;
        parsed.valid_uri_names().next()?.parse().ok()
    });
    realm.ok_or_else(|| {
        Failure::Usage(
            "ca.crt is not one that `certs init` made: issue certificates with the tool that made it".to_owned(),
        )
    })
}

fn in_days(count: u32) -> SystemTime {
    SystemTime::now() + DAY * count
}

fn random_id() -> Result<String, Failure> {
    let bytes = ring::rand::generate::<[u8; 8]>(&SystemRandom::new());
    let bytes =
        bytes.map_err(|_| Failure::Other("the system gives no random numbers".to_owned()))?;
    Ok(format!("{:016x}", u64::from_be_bytes(bytes.expose())))
}

/// Writes a file in the place of the one that is there, whole, and for its owner alone.
pub(super) fn replace(path: &Path, bytes: &[u8]) -> Result<(), Failure> {
    let next = path.with_extension("next");
    let written = || {
        let _left_over = fs::remove_file(&next);
        let (new, mut file): (NewFile, File) = NewFile::create(&next)?;
        file.write_all(bytes)?;
        new.finish(&file)?;
        fs::rename(&next, path)?;
        File::open(fs::canonicalize(path)?.with_file_name(""))?.sync_all()
    };
    written().map_err(|error| cannot_write(path, &error))
}

fn read(path: &Path) -> Result<Vec<u8>, Failure> {
    fs::read(path)
        .map_err(|error| Failure::Usage(format!("{} cannot be read: {error}", path.display())))
}

fn cannot_write(path: &Path, error: &std::io::Error) -> Failure {
    Failure::Other(format!("{} cannot be written: {error}", path.display()))
}

fn usage(error: impl std::fmt::Display) -> Failure {
    Failure::Usage(error.to_string())
}

fn other(error: impl std::fmt::Display) -> Failure {
    Failure::Other(error.to_string())
}
