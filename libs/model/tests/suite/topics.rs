//! The table of topics: managers, bounds and its format. The model-based test covers ordinary use.

use std::collections::BTreeMap;

use lockstep_model::{
    Command, MetaCommand,
    codec::{decode_versioned, encode_versioned},
    name::Name,
    topic::{
        BadFilter, Filter, MAX_ALL_SUBSCRIPTIONS, MAX_FILTER_BYTES, MAX_FILTER_HEADERS,
        MAX_SUBSCRIPTIONS, MAX_TOPICS, Maker, Topic, TopicChange, TopicRefusal, Topics,
    },
};

fn name(text: impl ToString) -> Name {
    Name::new(&text.to_string()).unwrap()
}

fn put(topic: impl ToString, manager: &str, queues: usize) -> TopicChange {
    let subscriptions = (0..queues).map(|queue| (name(queue), Filter::default()));
    TopicChange::Put(Topic {
        name: name(topic),
        manager: manager.to_owned(),
        subscriptions: subscriptions.collect(),
        makers: BTreeMap::new(),
    })
}

fn subscribe(topic: &str, queue: &str) -> TopicChange {
    TopicChange::Subscribe {
        topic: name(topic),
        queue: name(queue),
        filter: Filter::default(),
        maker: None,
    }
}

fn subscribe_as(user: &str, queue: &str) -> TopicChange {
    TopicChange::Subscribe {
        topic: name("t"),
        queue: name(queue),
        filter: Filter::default(),
        maker: Some(Maker {
            name: user.to_owned(),
            groups: vec!["g".to_owned()],
            had_token: true,
        }),
    }
}

/// Applies a change where all queues exist, and checks that a refusal changes nothing.
fn apply(topics: &mut Topics, change: TopicChange) -> Result<(), TopicRefusal> {
    let before = topics.clone();
    let applied = topics.apply(change, |_| true);
    assert!(applied.is_ok() || *topics == before);
    applied
}

#[test]
fn a_managed_topic_takes_from_others_only_what_changes_nothing() {
    let mut topics = Topics::default();
    apply(&mut topics, put("t", "", 1)).unwrap();
    apply(&mut topics, put("t", "boss", 1)).unwrap();
    let managed = topics.clone();
    let unsubscribe = |queue| TopicChange::Unsubscribe {
        topic: name("t"),
        queue: name(queue),
    };
    let delete = |manager: &str| TopicChange::Delete {
        topic: name("t"),
        manager: manager.to_owned(),
    };
    let create = TopicChange::Create { topic: name("t") };
    let again = [subscribe("t", "0"), subscribe_as("app", "0")];
    for change in again.into_iter().chain([create, unsubscribe("1")]) {
        assert_eq!(apply(&mut topics, change), Ok(()));
        assert_eq!(topics, managed);
    }
    let (topic, by) = (name("t"), "boss".to_owned());
    let refusal = Err(TopicRefusal::Managed { topic, by });
    for change in [
        subscribe("t", "1"),
        unsubscribe("0"),
        put("t", "other", 1),
        delete(""),
    ] {
        assert_eq!(apply(&mut topics, change), refusal);
    }
    apply(&mut topics, delete("boss")).unwrap();
    assert!(topics.is_empty());
}

#[test]
fn topics_subscriptions_and_filters_are_bounded() {
    let mut topics = Topics::default();
    let too_many = Err(TopicRefusal::TooManySubscriptions);
    apply(&mut topics, put(0, "", MAX_SUBSCRIPTIONS)).unwrap();
    assert_eq!(apply(&mut topics, subscribe("0", "more")), too_many);
    let full = MAX_ALL_SUBSCRIPTIONS / MAX_SUBSCRIPTIONS;
    for topic in 1..MAX_TOPICS {
        let queues = if topic < full { MAX_SUBSCRIPTIONS } else { 0 };
        topics.apply(put(topic, "", queues), |_| true).unwrap();
    }
    assert_eq!(apply(&mut topics, put(full, "", 1)), too_many);
    let another = apply(&mut topics, put("more", "", 0));
    assert_eq!(another, Err(TopicRefusal::TooManyTopics));
    assert_eq!(decode_versioned(&encode_versioned(&topics)), Ok(topics));

    let filter = |headers: usize, bytes: usize| {
        let all = (0..headers).map(|at| (at.to_string(), "v".repeat(bytes)));
        Filter::new(all.collect()).map(drop)
    };
    assert_eq!(filter(MAX_FILTER_HEADERS, 1), Ok(()));
    assert_eq!(filter(MAX_FILTER_HEADERS + 1, 1), Err(BadFilter));
    assert_eq!(filter(1, MAX_FILTER_BYTES - 1), Ok(()));
    assert_eq!(filter(1, MAX_FILTER_BYTES), Err(BadFilter));
}

#[test]
fn a_subscription_keeps_its_bytes() {
    let filter = BTreeMap::from([("h".to_owned(), "v".to_owned())]);
    let command = Command::from(MetaCommand::Topics(TopicChange::Subscribe {
        topic: name("t"),
        queue: name("q"),
        filter: Filter::new(filter).unwrap(),
        maker: None,
    }));
    let bytes = [6, 3, 100, 4, 1, b't', 1, b'q', 1, 1, b'h', 1, b'v'];
    assert_eq!(command.encode(), bytes);
    assert_eq!(Command::decode(&bytes), Ok(command));
}

#[test]
fn a_subscription_has_its_last_maker_for_as_long_as_it_lasts() {
    let makers = |topics: &Topics| {
        assert_eq!(
            decode_versioned(&encode_versioned(topics)).as_ref(),
            Ok(topics)
        );
        let makers = topics.get(&name("t")).unwrap().makers.iter();
        let makers = makers.map(|(queue, maker)| format!("{queue}: {}", maker.name));
        makers.collect::<Vec<_>>()
    };
    let mut topics = Topics::default();
    apply(&mut topics, put("t", "", 1)).unwrap();
    let without_makers = encode_versioned(&topics);
    assert_eq!(without_makers, [6, 1, 1, b't', 1, b't', 0, 1, 1, b'0', 0]);
    for (user, queue) in [("app", "1"), ("app", "2"), ("ops", "1")] {
        let command = Command::from(MetaCommand::Topics(subscribe_as(user, queue)));
        assert_eq!(Command::decode(&command.encode()), Ok(command));
        apply(&mut topics, subscribe_as(user, queue)).unwrap();
    }
    assert_eq!(makers(&topics), ["1: ops", "2: app"]);
    topics.retain_queues(|queue| *queue != name("1"));
    assert_eq!(makers(&topics), ["2: app"]);
    let (topic, queue) = (name("t"), name("2"));
    apply(&mut topics, TopicChange::Unsubscribe { topic, queue }).unwrap();
    assert_eq!(encode_versioned(&topics), without_makers);
}
