//! Keyspace notifications: which of them each database publishes, and their channels.
//!
//! Invariant: nodes that have had the same settings agree, in whatever order those came.

use std::{collections::BTreeMap, fmt};

use bytes::Bytes;
use lockstep_model::meta::notifications::{MAX_NOTIFYING_DATABASES, Notifications};
use lockstep_proto::raft::v2 as pb;

use super::{DatabaseId, Databases, Kind, Message, TenantId, Topic};

/// Redis's letters, in the order of their bits.
const LETTERS: &[u8] = b"g$lshzxetdnKEm";
/// The letter `A`: those up to `d`.
const ALL: u32 = (1 << 10) - 1;

/// A value of `notify-keyspace-events`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Classes(pub(super) u32);

fn bit(letter: u8) -> Option<u32> {
    let at = LETTERS.iter().position(|it| *it == letter)?;
    Some(1 << at)
}

impl Classes {
    /// None if a letter is unknown.
    #[must_use]
    pub fn parse(text: &[u8]) -> Option<Self> {
        let mut bits = text
            .iter()
            .map(|&it| if it == b'A' { Some(ALL) } else { bit(it) });
        bits.try_fold(0, |all, bits| Some(all | bits?)).map(Self)
    }

    /// True if it has all of the other's letters.
    #[must_use]
    pub const fn includes(self, other: Self) -> bool {
        self.0 & other.0 == other.0
    }

    fn has(self, letter: u8) -> bool {
        bit(letter).is_some_and(|bit| self.0 & bit != 0)
    }

    /// False if it publishes nothing.
    fn is_active(self) -> bool {
        (self.has(b'K') || self.has(b'E')) && (self.0 & ALL != 0 || self.has(b'n'))
    }
}

impl fmt::Display for Classes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (all, rest) = match self.0 & ALL == ALL {
            true => ("A", Self(self.0 & !ALL)),
            false => ("", *self),
        };
        let letters = LETTERS.iter().filter(|it| rest.has(**it));
        let letters: String = letters.map(|it| char::from(*it)).collect();
        write!(f, "{all}{letters}")
    }
}

/// How the channels of a database's notifications begin; without one, those of all databases.
pub(super) fn channel_prefixes(database: Option<DatabaseId>) -> [String; 2] {
    let rest = database.map_or_else(String::new, |it| format!("{}__:", it.number));
    ["keyspace", "keyevent"].map(|space| format!("__{space}@{rest}"))
}

/// Makes the notifications of a database that publishes some.
#[derive(Clone, Copy, Debug)]
pub struct Notifier {
    database: DatabaseId,
    classes: Classes,
}

impl Notifier {
    /// The messages about an event of the class with this letter.
    pub fn messages<'a>(
        self,
        class: u8,
        event: &'a str,
        key: &'a [u8],
    ) -> impl Iterator<Item = Message> {
        let forms = [
            (b'K', "keyspace", key, event.as_bytes()),
            (b'E', "keyevent", event.as_bytes(), key),
        ];
        let forms = forms.into_iter();
        let forms = forms.filter(move |form| self.classes.has(class) && self.classes.has(form.0));
        forms.map(move |(_, space, name, payload)| {
            let mut channel = format!("__{space}@{}__:", self.database.number).into_bytes();
            channel.extend_from_slice(name);
            Message {
                topic: Topic {
                    kind: Kind::Channel,
                    name: channel.into(),
                },
                payload: Bytes::copy_from_slice(payload),
                is_notification: true,
            }
        })
    }

    /// One of them in its form between nodes.
    #[must_use]
    pub fn encode(self, message: Message) -> pb::BrokerMessage {
        message.encode(self.database.scope(), None)
    }
}

/// Each database's, with a revision of the meta shard's table in which it had them.
#[derive(Default)]
pub(super) struct Settings {
    by_database: BTreeMap<DatabaseId, (u64, Classes)>,
    /// So many publish something.
    pub(super) active: usize,
}

impl Settings {
    pub(super) fn get(&self, database: DatabaseId) -> Classes {
        let setting = self.by_database.get(&database);
        setting.map(|(_, classes)| *classes).unwrap_or_default()
    }

    pub(super) fn notifier(&self, database: DatabaseId) -> Option<Notifier> {
        let classes = self.get(database);
        classes
            .is_active()
            .then_some(Notifier { database, classes })
    }

    /// False if too many databases have ever had a setting for these to get one.
    pub(super) fn has_room_for(&self, tenant: TenantId, databases: Databases) -> bool {
        let is_new = |it: &DatabaseId| !self.by_database.contains_key(it);
        let new = members(tenant, databases).filter(is_new).count();
        new == 0 || self.by_database.len() + new <= MAX_NOTIFYING_DATABASES
    }

    /// Takes in the meta shard's table. True if that turns notifications on.
    pub(super) fn load(&mut self, stored: &Notifications) -> bool {
        let before = self.active;
        for ((tenant, number), classes) in &stored.classes {
            self.set(&pb::BrokerNotifications {
                tenant: Bytes::copy_from_slice(tenant),
                databases: Databases::only(u32::from(*number)).0,
                classes: *classes,
                stamp: stored.revision,
            });
        }
        self.active > before
    }

    pub(super) fn set(&mut self, setting: &pb::BrokerNotifications) {
        let new = (setting.stamp, Classes(setting.classes));
        for database in members(
            TenantId::decode(&setting.tenant),
            Databases(setting.databases),
        ) {
            let known = self.by_database.entry(database).or_default();
            if new > *known {
                self.active += usize::from(new.1.is_active());
                self.active -= usize::from(known.1.is_active());
                *known = new;
            }
        }
    }

    pub(super) fn snapshot(&self) -> Vec<pb::BrokerNotifications> {
        let all = self.by_database.iter();
        all.map(|(database, (stamp, classes))| pb::BrokerNotifications {
            tenant: database.tenant.encode(),
            databases: database.only().0,
            classes: classes.0,
            stamp: *stamp,
        })
        .collect()
    }
}

fn members(tenant: TenantId, databases: Databases) -> impl Iterator<Item = DatabaseId> {
    let all = (0..64).map(move |number| DatabaseId { tenant, number });
    all.filter(move |it| databases.overlaps(it.only()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn classes_are_shown_as_redis_shows_them() {
        let shown = |text: &str| Classes::parse(text.as_bytes()).map(|it| it.to_string());
        let all = ["", "KEg", "KA", "Edtexzhsl$g", "Kq"].map(shown);
        let expected = [Some(""), Some("gKE"), Some("AK"), Some("AE"), None];
        assert_eq!(all, expected.map(|it| it.map(str::to_owned)));
    }

    #[test]
    fn a_later_setting_wins_in_any_order() {
        let (tenant, mut settings) = (TenantId::SHARED, Settings::default());
        let classes = Classes::parse(b"KA").unwrap().0;
        let stored = Notifications {
            revision: 1,
            classes: BTreeMap::from([((Vec::new(), 0), classes), ((Vec::new(), 1), classes)]),
        };
        let off = pb::BrokerNotifications {
            tenant: Bytes::new(),
            databases: 0b01,
            classes: 0,
            stamp: 2,
        };
        assert!(settings.load(&stored));
        settings.set(&off);
        assert!(!settings.load(&stored));
        let mut other = Settings::default();
        other.set(&off);
        other.load(&stored);
        assert_eq!((other.snapshot(), other.active), (settings.snapshot(), 1));
        assert!(other.notifier(DatabaseId { tenant, number: 0 }).is_none());
    }
}
