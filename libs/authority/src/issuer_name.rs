//! Gives a certificate the exact name of its CA.
//!
//! Invariant: the issuer has the bytes of the CA's subject, as RFC 5280 asks in section 4.1.2.6. rcgen keeps one value of
//! each attribute, so it would shorten a name such as `DC=com, DC=example`, and nobody would find that CA.

use rcgen::{KeyPair, SigningKey as _};
use rustls::pki_types::{CertificateDer, pem::PemObject as _};

/// Places in a `TBSCertificate` of version 3.
const ISSUER: usize = 3;
const SUBJECT: usize = 5;

/// The subject of the first certificate in PEM, in DER.
pub(crate) fn subject(pem: &str) -> Option<Vec<u8>> {
    let certificate = CertificateDer::from_pem_slice(pem.as_bytes()).ok()?;
    let fields = elements(elements(&certificate)?.first()?)?;
    // Version 1 begins with the serial number.
    let lacks_version = fields.first()?.first() == Some(&0x02);
    fields.into_iter().nth(SUBJECT - usize::from(lacks_version))
}

/// The certificate with this issuer, signed again, in PEM.
pub(crate) fn replace(certificate: &[u8], issuer: &[u8], key: &KeyPair) -> Option<String> {
    let [content, algorithm, _] = elements(certificate)?.try_into().ok()?;
    let mut fields = elements(&content)?;
    issuer.clone_into(fields.get_mut(ISSUER)?);
    let content = sequence(&fields);
    let signature = key.sign(&content).ok()?;
    let signature =
        yasna::construct_der(|writer| writer.write_bitvec_bytes(&signature, signature.len() * 8));
    let signed = pem::Pem::new("CERTIFICATE", sequence(&[content, algorithm, signature]));
    let lines = pem::EncodeConfig::new().set_line_ending(pem::LineEnding::LF);
    Some(pem::encode_config(&signed, lines))
}

fn elements(sequence: &[u8]) -> Option<Vec<Vec<u8>>> {
    let read = yasna::parse_der(sequence, |reader| {
        reader.collect_sequence_of(|element| element.read_der())
    });
    read.ok()
}

fn sequence(elements: &[Vec<u8>]) -> Vec<u8> {
    yasna::construct_der(|writer| {
        writer.write_sequence(|writer| {
            for element in elements {
                writer.next().write_der(element);
            }
        });
    })
}
