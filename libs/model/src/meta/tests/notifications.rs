//! The keyspace notifications of Redis databases.

use super::*;

fn set(databases: u64, classes: u32) -> MetaCommand {
    MetaCommand::SetNotifications(NotificationChange {
        tenant: vec![7; 16],
        databases,
        classes,
    })
}

#[test]
fn a_setting_needs_version_5_changes_once_and_survives_a_snapshot() {
    let command = set(0b101, 9);
    let decoded = decode_versioned(&encode_versioned(&command));
    assert_eq!(decoded, Ok(command.clone()));
    refuses_as_malformed(&mut founded(), command.clone());

    let mut meta = quotas::at_version_5();
    let replies = [command.clone(), command, set(0b011, 0)].map(|it| run(&mut meta, it));
    let changed = |revision: u64| Reply::Meta(MetaReply::Changed { revision });
    assert_eq!(replies, [1, 1, 2].map(changed));
    assert_eq!(decode_versioned(&encode_versioned(&meta)), Ok(meta.clone()));
    let expected = Notifications {
        revision: 2,
        classes: BTreeMap::from([((vec![7; 16], 2), 9)]),
    };
    let answer = meta.answer(&MetaQuery::Notifications);
    assert_eq!(answer, MetaAnswer::Notifications(expected));
    assert_eq!(decode_versioned(&encode_versioned(&answer)), Ok(answer));
}
