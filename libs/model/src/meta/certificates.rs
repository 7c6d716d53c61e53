//! Which node has used which certificate: a table of the meta shard. A certificate whose node was removed cannot join.
//!
//! Invariant: a certificate belongs to the node that has reported it last, so a node on a new disk can take its
//! predecessor's over.

use crate::{
    codec::{Decode, DecodeError, Encode, Reader, Sink, count_within, fields},
    types::id::NodeId,
};

/// How many certificates are remembered. Past it, the one that was reported longest ago is forgotten.
pub const MAX_CERTIFICATES: usize = 8_192;

/// The SHA-256 of a certificate in DER.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fingerprint(pub [u8; 32]);

/// What a node says of the certificate that it shows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertificateReport {
    /// The node. Unknown ids are refused.
    pub node: NodeId,
    /// Of the certificate.
    pub fingerprint: Fingerprint,
    /// True if the certificate may join again after the node was removed.
    pub may_rejoin: bool,
}

/// The table.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Certificates {
    /// In the order of their last reports.
    reported: Vec<(Fingerprint, NodeId)>,
}

impl Certificates {
    pub(super) fn apply(&mut self, report: &CertificateReport) {
        self.reported.retain(|(it, _)| *it != report.fingerprint);
        if report.may_rejoin {
            return;
        }
        if self.reported.len() == MAX_CERTIFICATES {
            self.reported.remove(0);
        }
        self.reported.push((report.fingerprint, report.node));
    }

    pub(super) fn node_of(&self, fingerprint: Fingerprint) -> Option<NodeId> {
        let found = self.reported.iter().find(|(it, _)| *it == fingerprint);
        found.map(|(_, node)| *node)
    }

    /// Keeps only those of some nodes.
    pub(super) fn retain(&mut self, keeps: impl Fn(&NodeId) -> bool) {
        self.reported.retain(|(_, node)| keeps(node));
    }
}

impl Encode for Fingerprint {
    fn encode_into(&self, out: &mut dyn Sink) {
        out.extend_from_slice(&self.0);
    }
}

impl Decode for Fingerprint {
    fn decode_from(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        input.array().map(Self)
    }
}

fields!(CertificateReport {
    node,
    fingerprint,
    may_rejoin
});
fields!(Certificates {
    reported: count_within("number of certificates", 0..=MAX_CERTIFICATES),
});
