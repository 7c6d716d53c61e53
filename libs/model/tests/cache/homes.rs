//! What a home keeps of its agents.

use std::collections::BTreeSet;

use lockstep_model::{
    Millis, NodeId,
    cache::{
        home::{Home, HomeEffect, HomeEvent, Proposal},
        id::{
            AgentId, BootTime, CacheKey, GrantNumber, LeaseNumber, NamespaceId, RequestNumber,
            Term, Version,
        },
        lease::{Renewal, Timing},
        message::{LineToHome, Mode, ToHome},
    },
};

const TIMING: Timing = Timing {
    agent_lease: Millis(100),
    leader_lease: Millis(100),
    patience: Millis(50),
};
const NOW: BootTime = BootTime(1);
const AGENT: AgentId = AgentId {
    node: NodeId(1),
    incarnation: 1,
};

fn hear(home: &mut Home, lease: LeaseNumber, message: ToHome) -> Vec<HomeEffect> {
    let event = HomeEvent::Receive {
        from: AGENT,
        lease,
        message,
    };
    home.step(NOW, event)
}

fn renew(home: &mut Home, lease: LeaseNumber) {
    let renewal = Renewal {
        term: Term(1),
        lease,
        sent: BootTime(0),
    };
    let effects = hear(home, lease, ToHome::Renew(renewal));
    assert_eq!(effects, [HomeEffect::Renew(AGENT, renewal)]);
}

/// A row that goes while somebody has the key would take the value's age with it.
#[test]
fn only_what_nobody_has_is_released() {
    let key = CacheKey::new(NamespaceId(1), b"key").unwrap();
    let release = || HomeEvent::Release(key.clone(), Version::NONE);
    let proposed = HomeEffect::Propose(Proposal::Release(key.clone(), Version::NONE));
    let ask = |request| {
        let ask = LineToHome::Ask {
            request: RequestNumber(request),
            mode: Mode::Exclusive,
            known: None,
        };
        ToHome::Line(key.clone(), ask)
    };
    let mut home = Home::new(Term(1), TIMING, NOW, BTreeSet::from([AGENT]));
    home.step(NOW, HomeEvent::Confirmed(BootTime(1_000)));
    // Nobody knows yet what the agent has.
    assert!(home.step(NOW, release()).is_empty());
    renew(&mut home, LeaseNumber(1));
    assert_eq!(home.step(NOW, release()), [proposed]);
    // Who asks meanwhile waits until it is done.
    assert!(hear(&mut home, LeaseNumber(1), ask(1)).is_empty());
    let effects = home.step(NOW, HomeEvent::Applied(key.clone()));
    assert!(
        matches!(effects[..], [HomeEffect::Grant(..)]),
        "{effects:?}"
    );
    assert!(home.step(NOW, release()).is_empty());
}

/// Agents lose their leases now and then, and may never use their keys again: nothing of those stays.
#[test]
fn a_lost_lease_leaves_nothing_behind() {
    let key = CacheKey::new(NamespaceId(1), b"key").unwrap();
    let grant = GrantNumber(1);
    let [lost, yielded] = [false, true].map(|yields| {
        let mut home = Home::new(Term(1), TIMING, NOW, BTreeSet::from([AGENT]));
        home.step(NOW, HomeEvent::Confirmed(BootTime(1_000)));
        renew(&mut home, LeaseNumber(1));
        let ask = LineToHome::Ask {
            request: RequestNumber(1),
            mode: Mode::Exclusive,
            known: None,
        };
        let mut say = |message| {
            hear(
                &mut home,
                LeaseNumber(1),
                ToHome::Line(key.clone(), message),
            )
        };
        assert!(matches!(say(ask)[..], [HomeEffect::Grant(..)]));
        say(LineToHome::Confirm { grant });
        if yields {
            let keeps_reading = false;
            say(LineToHome::Yield {
                grant,
                keeps_reading,
            });
        }
        renew(&mut home, LeaseNumber(2));
        home
    });
    assert_eq!(lost, yielded);
}

/// The home serves nobody during a step, so no step looks at all keys.
#[test]
fn many_keys_of_a_lost_lease_go_over_several_steps() {
    let key = |nth: u64| CacheKey::new(NamespaceId(1), &nth.to_be_bytes()).unwrap();
    let keys: Vec<_> = (1..=20_000).map(key).collect();
    let mut home = Home::new(Term(1), TIMING, NOW, BTreeSet::from([AGENT]));
    home.step(NOW, HomeEvent::Confirmed(BootTime(1_000)));
    renew(&mut home, LeaseNumber(1));
    for (nth, key) in (1..).zip(&keys) {
        let ask = LineToHome::Ask {
            request: RequestNumber(nth),
            mode: Mode::Exclusive,
            known: None,
        };
        let grant = GrantNumber(nth);
        for message in [ask, LineToHome::Confirm { grant }] {
            hear(
                &mut home,
                LeaseNumber(1),
                ToHome::Line(key.clone(), message),
            );
        }
    }
    let used = |home: &Home| keys.iter().filter(|key| home.is_used(key)).count();
    renew(&mut home, LeaseNumber(2));
    assert!((1..keys.len()).contains(&used(&home)));
    assert!(
        keys.iter()
            .all(|key| home.holders(NOW, key).next().is_none())
    );
    for _ in 0..2 {
        home.step(NOW, HomeEvent::Tick);
    }
    assert_eq!(used(&home), 0);
}
