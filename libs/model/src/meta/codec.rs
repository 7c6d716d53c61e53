//! The encoding of the meta shard's state.
//!
//! Invariant: at cluster version 2 it has the bytes of the release from before cluster versions.

use super::{Founded, Meta};
use crate::{
    codec::{Decode, DecodeError, Encode, Reader, Sink, check_bounds, put, sections},
    meta::accounts::Accounts,
    types::cluster_version::ClusterVersion,
};

const NOT_FOUNDED: u8 = 0;
const FOUNDED: u8 = 1;
const FOUNDED_AT_VERSION: u8 = 2;
/// The tag of what the shard remembers of a restore.
const RESTORE_SECTION: u8 = 8;
const TOPICS_SECTION: u8 = 30;
const MOVE_TASKS_SECTION: u8 = 40;
const LAYOUT_SECTION: u8 = 45;
const FENCE_SECTION: u8 = 50;
const DECLARED_SECTION: u8 = 51;
const MACHINES_SECTION: u8 = 52;
const QUOTAS_SECTION: u8 = 60;
const NOTIFICATIONS_SECTION: u8 = 65;
const REQUESTS_SECTION: u8 = 70;
const CERTIFICATES_SECTION: u8 = 75;
const PARTIAL_RESTORES_SECTION: u8 = 76;
const SCHEDULES_SECTION: u8 = 80;

impl Encode for Meta {
    fn encode_into(&self, out: &mut dyn Sink) {
        match &self.founded {
            None => out.push(NOT_FOUNDED),
            Some(founded) if founded.version == ClusterVersion::V2 => put(out, FOUNDED, &[founded]),
            Some(founded) => put(out, FOUNDED_AT_VERSION, &[&founded.version, founded]),
        }
    }
}

impl Decode for Meta {
    fn decode_from(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let version = match input.byte()? {
            NOT_FOUNDED => return Ok(Self::new()),
            FOUNDED => ClusterVersion::V2,
            FOUNDED_AT_VERSION => Decode::decode_from(input)?,
            tag => {
                return Err(DecodeError::UnknownTag {
                    what: "meta shard",
                    tag,
                });
            }
        };
        let founded = Some(Founded::decode_at(version, input)?);
        Ok(Self { founded })
    }
}

impl Encode for Founded {
    fn encode_into(&self, out: &mut dyn Sink) {
        self.cluster.encode_into(out);
        self.settings.encode_into(out);
        self.nodes.encode_into(out);
        self.placement.encode_into(out);
        self.last_node.encode_into(out);
        self.revision.encode_into(out);
        self.lifecycles.encode_into(out);
        self.nonces.encode_into(out);
        self.as_of.encode_into(out);
        self.queues.encode_into(out);
        self.namespaces.encode_into(out);
        // Version 2 tells by the end of the input that there are no accounts. Later ones have sections after them.
        if self.version != ClusterVersion::V2 {
            (self.accounts.revision > 0).encode_into(out);
        }
        if self.accounts.revision > 0 {
            self.accounts.encode_into(out);
        }
        sections::encode(RESTORE_SECTION, &self.restore, out);
        sections::encode(TOPICS_SECTION, &self.topics, out);
        sections::encode(MOVE_TASKS_SECTION, &self.move_tasks, out);
        sections::encode(LAYOUT_SECTION, &self.layout, out);
        sections::encode(FENCE_SECTION, &self.fence, out);
        sections::encode(DECLARED_SECTION, &self.declared, out);
        sections::encode(MACHINES_SECTION, &self.machines, out);
        sections::encode(QUOTAS_SECTION, &self.quotas, out);
        sections::encode(NOTIFICATIONS_SECTION, &self.notifications, out);
        sections::encode(REQUESTS_SECTION, &self.requests, out);
        sections::encode(CERTIFICATES_SECTION, &self.certificates, out);
        sections::encode(PARTIAL_RESTORES_SECTION, &self.partial, out);
        sections::encode(SCHEDULES_SECTION, &self.schedules, out);
    }
}

impl Founded {
    fn decode_at(version: ClusterVersion, input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let founded = Self {
            cluster: Decode::decode_from(input)?,
            settings: Decode::decode_from(input)?,
            nodes: Decode::decode_from(input)?,
            placement: Decode::decode_from(input)?,
            last_node: Decode::decode_from(input)?,
            revision: Decode::decode_from(input)?,
            lifecycles: Decode::decode_from(input)?,
            nonces: Decode::decode_from(input)?,
            as_of: Decode::decode_from(input)?,
            queues: Decode::decode_from(input)?,
            namespaces: Decode::decode_from(input)?,
            accounts: decode_accounts(version, input)?,
            version,
            restore: sections::decode(RESTORE_SECTION, input)?,
            topics: sections::decode(TOPICS_SECTION, input)?,
            move_tasks: sections::decode(MOVE_TASKS_SECTION, input)?,
            layout: sections::decode(LAYOUT_SECTION, input)?,
            fence: sections::decode(FENCE_SECTION, input)?,
            declared: sections::decode(DECLARED_SECTION, input)?,
            machines: sections::decode(MACHINES_SECTION, input)?,
            quotas: sections::decode(QUOTAS_SECTION, input)?,
            notifications: sections::decode(NOTIFICATIONS_SECTION, input)?,
            requests: sections::decode(REQUESTS_SECTION, input)?,
            certificates: sections::decode(CERTIFICATES_SECTION, input)?,
            partial: sections::decode(PARTIAL_RESTORES_SECTION, input)?,
            schedules: sections::decode(SCHEDULES_SECTION, input)?,
        };
        founded.check()?;
        Ok(founded)
    }
}

fn decode_accounts(
    version: ClusterVersion,
    input: &mut Reader<'_>,
) -> Result<Accounts, DecodeError> {
    let has_accounts = if version == ClusterVersion::V2 {
        input.remaining() > 0
    } else {
        bool::decode_from(input)?
    };
    if !has_accounts {
        return Ok(Accounts::default());
    }
    let accounts = Accounts::decode_from(input)?;
    check_bounds("revision of the accounts", accounts.revision, 1, u64::MAX)?;
    Ok(accounts)
}
