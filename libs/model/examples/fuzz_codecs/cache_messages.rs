//! What the cache's agents and homes say to each other: valid messages, and somebody to hear the decoded ones.
//!
//! Invariant: the home and the line are at their first request and grant, which half of the messages name.

use lockstep_model::{
    CacheCommand, Command, Millis, NodeId, Serial,
    cache::{
        content::{Content, Write},
        home::{Home, HomeEffect, HomeEvent, Proposal},
        id::{
            AgentId, BootTime, CacheKey, CacheValue, CallId, ClientId, GrantNumber, LeaseNumber,
            RequestNumber, Term,
        },
        lease::{Link, Renewal, Timing},
        line::{Access, Acknowledge, Line, LineEffect, LineEvent},
        message::{LineToAgent, LineToHome, Mode, ToHome},
        operation::{Call, Operation, Store, Ttl},
        store::command::RowWrite,
    },
};
use proptest::{collection::vec, option, prelude::*};

use crate::{
    arbitrary::cache::{answers, ttl, version},
    services::key,
};

const NOW: BootTime = BootTime(1);
const TERM: Term = Term(1);
const TIMING: Timing = Timing {
    agent_lease: Millis(100),
    leader_lease: Millis(100),
    patience: Millis(100),
};

pub(crate) fn to_home() -> impl Strategy<Value = (CacheKey, LineToHome)> {
    let store = prop_oneof![
        Just(Store::Keep),
        value().prop_map(Store::Put),
        Just(Store::Remove)
    ];
    let write = (version(), version(), store, ttl(), answers());
    let write = write.prop_map(|(base, version, store, ttl, answers)| Write {
        base,
        version,
        store,
        ttl,
        answers,
    });
    let ask = (request(), mode(), option::of(version()));
    let ask = ask.prop_map(|(request, mode, known)| LineToHome::Ask {
        request,
        mode,
        known,
    });
    let message = prop_oneof![
        ask,
        grant().prop_map(|grant| LineToHome::Confirm { grant }),
        (grant(), any::<bool>()).prop_map(|(grant, keeps_reading)| LineToHome::Yield {
            grant,
            keeps_reading
        }),
        (grant(), write).prop_map(|(grant, write)| LineToHome::Write { grant, write }),
    ];
    (key(), message)
}

pub(crate) fn to_agent() -> impl Strategy<Value = (CacheKey, LineToAgent)> {
    let content = (option::of(value()), version(), answers());
    let content = content.prop_map(|(value, version, answers)| Content {
        value,
        version,
        answers,
    });
    let granted = (request(), grant(), mode(), option::of(content));
    let granted = granted.prop_map(|(request, grant, mode, content)| LineToAgent::Grant {
        request,
        grant,
        mode,
        content,
    });
    let message = prop_oneof![
        granted,
        (grant(), any::<bool>())
            .prop_map(|(grant, may_read)| LineToAgent::Recall { grant, may_read }),
        (grant(), version()).prop_map(|(grant, version)| LineToAgent::Written { grant, version }),
    ];
    (key(), message)
}

fn request() -> impl Strategy<Value = RequestNumber> {
    (1..3_u64).prop_map(RequestNumber)
}

fn grant() -> impl Strategy<Value = GrantNumber> {
    (1..3_u64).prop_map(GrantNumber)
}

fn mode() -> impl Strategy<Value = Mode> {
    prop_oneof![Just(Mode::Shared), Just(Mode::Exclusive)]
}

fn value() -> impl Strategy<Value = CacheValue> {
    let bytes = vec(any::<u8>(), 0..9).prop_filter_map("a value", |it| CacheValue::new(&it).ok());
    prop_oneof![bytes, any::<i64>().prop_map(CacheValue::of_number)]
}

/// A home hears it from the key's owner. Gives the writes that it proposes.
pub(crate) fn tell_home(key: &CacheKey, message: LineToHome) -> Vec<Command> {
    let (from, lease) = (
        AgentId {
            node: NodeId(1),
            incarnation: 1,
        },
        LeaseNumber(1),
    );
    let mut home = Home::new(TERM, TIMING, NOW, [from].into());
    home.step(NOW, HomeEvent::Confirmed(NOW.plus(TIMING.leader_lease)));
    let mut tell = |message| {
        home.step(
            NOW,
            HomeEvent::Receive {
                from,
                lease,
                message,
            },
        )
    };
    let renewal = Renewal {
        term: TERM,
        lease,
        sent: NOW,
    };
    tell(ToHome::Renew(renewal, Vec::new()));
    let ask = LineToHome::Ask {
        request: RequestNumber(1),
        mode: Mode::Exclusive,
        known: None,
    };
    tell(ToHome::Line(key.clone(), ask));
    let mut commands = Vec::new();
    for effect in tell(ToHome::Line(key.clone(), message)) {
        if let HomeEffect::Propose(Proposal::Write(key, write)) = effect {
            let (write, _) = RowWrite::split(write, crc32fast::hash);
            commands.push(CacheCommand::Write { key, write }.into());
        }
    }
    commands
}

/// A line hears it while it waits for its grant, and again while it writes. Gives what it sends.
pub(crate) fn tell_line(message: LineToAgent) -> Vec<LineToHome> {
    let mut link = Link::new(LeaseNumber(0));
    link.hear(TERM);
    let renewal = link.renew(NOW, TIMING);
    link.renewed(NOW, renewal, TIMING);
    let mut access = Access {
        now: NOW,
        link: &link,
        acknowledge: Acknowledge::Durable,
        requests: &mut RequestNumber(0),
        allowance: None,
    };
    let call = Call {
        id: CallId(1),
        client: ClientId(1),
        serial: Serial(1),
        is_repeat: false,
        age: Millis(0),
        patience: TIMING.patience,
        operation: Operation::Add {
            by: 1,
            ttl: Ttl::Usual,
        },
    };
    let grant = LineToAgent::Grant {
        request: RequestNumber(1),
        grant: GrantNumber(1),
        mode: Mode::Exclusive,
        content: Some(Content::default()),
    };
    let mut line = Line::default();
    line.step(&mut access, LineEvent::Call(call));
    let heard = [message.clone(), grant, message].into_iter();
    let effects = heard.flat_map(|it| line.step(&mut access, LineEvent::Receive(it)));
    let sent = effects.filter_map(|effect| match effect {
        LineEffect::Send(message) => Some(message),
        LineEffect::Answer(..) | LineEffect::Lost => None,
    });
    sent.collect()
}
