//! `certs`: an authority of one's own, and the certificates that it issues.
//!
//! Invariant: a private key is readable by its owner alone, and what replaces a file is whole. The authority's key
//! replaces none.

mod bundle;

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
    args::{CertsAction, Format, Init, Issue},
    exit::Failure,
    new_file::NewFile,
    output::Output,
    row::{Certificate, CertificateList},
    table::{Cell, Table},
    text_file,
};

const AUTHORITY: &str = "ca.crt";
const AUTHORITY_KEY: &str = "ca.key";
/// The trust domain: reserved for private use, so that it can be nobody's.
const DOMAIN: &str = "lockstep.internal";
const DAY: Duration = Duration::from_secs(86_400);

/// Does it.
pub(crate) fn act(action: CertsAction, output: &Output) -> Result<(), Failure> {
    match action {
        CertsAction::Init(asked) if asked.nodes.is_empty() => init(&asked, output),
        CertsAction::Init(asked) => {
            if !asked.dir.join(AUTHORITY).exists() {
                init(&asked, output)?;
            }
            bundle::write(&asked)
        }
        CertsAction::Revoke { dir, certificate } => revoke(&dir, &certificate, output),
        CertsAction::Issue(asked) => issue(&asked, output),
        CertsAction::Show { files } => show(&files, output),
    }
}

fn init(asked: &Init, output: &Output) -> Result<(), Failure> {
    let (dir, days) = (&asked.dir, asked.days);
    let cluster = asked.cluster.clone().map_or_else(random_id, Ok)?;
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
    output.progress(format_args!("{dir} has the CA of {realm}"));
    Ok(())
}

/// An authority that `certs init` made.
struct Issuer {
    authority: Authority,
    realm: Realm,
    pem: Vec<u8>,
}

impl Issuer {
    fn read(dir: &Path) -> Result<Self, Failure> {
        let (pem, key) = (read(&dir.join(AUTHORITY))?, read(&dir.join(AUTHORITY_KEY))?);
        let realm = realm_of(&pem)?;
        let authority = Authority::of(&realm, &String::from_utf8_lossy(&key)).map_err(other)?;
        Ok(Self {
            authority,
            realm,
            pem,
        })
    }

    /// Writes `STEM.crt` and `STEM.key`.
    fn issue(
        &self,
        role: Role,
        name: &str,
        hosts: &[String],
        days: u32,
        to: &Path,
        stem: &str,
    ) -> Result<Subject, Failure> {
        let subject = Subject::new(self.realm.clone(), role, name).map_err(usage)?;
        let issued = self.authority.issue(&subject, hosts, in_days(days));
        let issued = issued.map_err(|error| {
            if matches!(error, AuthorityError::Host(_)) {
                Failure::Usage(format!("--address: {error}"))
            } else {
                other(error)
            }
        })?;
        fs::create_dir_all(to).map_err(|error| cannot_write(to, &error))?;
        replace(&to.join(format!("{stem}.key")), issued.key.as_bytes())?;
        replace(
            &to.join(format!("{stem}.crt")),
            issued.certificate.as_bytes(),
        )?;
        Ok(subject)
    }
}

fn issue(asked: &Issue, output: &Output) -> Result<(), Failure> {
    let issuer = Issuer::read(&asked.dir)?;
    let (role, name) = match (&asked.node, &asked.client) {
        (Some(name), _) => (Role::Node, name),
        (None, Some(name)) => (Role::Client, name),
        (None, None) => return Err(Failure::Usage("give --node or --client".to_owned())),
    };
    let to = asked.to.clone().unwrap_or_else(|| asked.dir.join(name));
    let subject = issuer.issue(role, name, &asked.address, asked.days, &to, "tls")?;
    replace(&to.join(AUTHORITY), &issuer.pem)?;
    output.progress(format_args!(
        "{} has the certificate of {subject}",
        to.display()
    ));
    Ok(())
}

/// Adds a certificate to `revoked.crt`, and lists all of these in `ca.crl`.
fn revoke(dir: &Path, certificate: &Path, output: &Output) -> Result<(), Failure> {
    let (issuer, record) = (Issuer::read(dir)?, dir.join("revoked.crt"));
    let new = read(certificate)?;
    let parsed = lockstep_authority::Certificate::read(&String::from_utf8_lossy(&new));
    if !parsed.is_some_and(|parsed| {
        parsed.is_believed(&String::from_utf8_lossy(&issuer.pem), SystemTime::now())
    }) {
        return Err(usage(format_args!(
            "{} is not a valid certificate of this CA",
            certificate.display()
        )));
    }
    let before = if record.exists() {
        read(&record)?
    } else {
        Vec::new()
    };
    let all = [before, new].join(&b'\n');
    let list = issuer.authority.revocation_list(&all).map_err(other)?;
    replace(&record, &all)?;
    replace(&dir.join("ca.crl"), list.as_bytes())?;
    output.progress("next: copy ca.crl into the tls_dir of every node");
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
    let bytes = bytes
        .map_err(|_| Failure::Other("the system's random number generator failed".to_owned()))?;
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
    text_file::read(path)
        .map(String::into_bytes)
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
