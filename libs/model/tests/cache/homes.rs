//! What a home keeps of its agents.

use std::collections::BTreeSet;

use lockstep_model::{
    Millis, NodeId,
    cache::{
        home::{Home, HomeEffect, HomeEvent, Proposal},
        id::{
            AgentId, BootTime, CacheKey, GrantNumber, LeaseNumber, NamespaceId, RequestNumber,
            ReservationId, Term, Version,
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
    let effects = hear(home, lease, ToHome::Renew(renewal, Vec::new()));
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

/// A flush has to delete a key for which an agent waits, and the agent must not see that before the flush ends.
#[test]
fn reservations_pass_the_requests_of_agents_while_grants_are_paused() {
    let (namespace, id) = (NamespaceId(1), ReservationId(1));
    let key = CacheKey::new(namespace, b"key").unwrap();
    let mut home = Home::new(Term(1), TIMING, NOW, BTreeSet::from([AGENT]));
    home.step(NOW, HomeEvent::Confirmed(BootTime(1_000)));
    renew(&mut home, LeaseNumber(1));
    assert_eq!(
        [(); 2].map(|()| home.pause_grants(namespace)),
        [true, false]
    );
    let ask = LineToHome::Ask {
        request: RequestNumber(1),
        mode: Mode::Shared,
        known: None,
    };
    assert_eq!(
        hear(&mut home, LeaseNumber(1), ToHome::Line(key.clone(), ask)),
        []
    );
    let effects = home.step(NOW, HomeEvent::Reserve(id, vec![key.clone()]));
    assert!(matches!(effects[..], [HomeEffect::Reserved(..)]));
    assert_eq!(home.step(NOW, HomeEvent::Unreserve(id, vec![key])), []);
    let effects = home.step(NOW, HomeEvent::ResumeGrants(namespace));
    assert!(matches!(effects[..], [HomeEffect::Grant(..)]));
}

/// A read without a line would miss what a `back-local` owner has acknowledged.
#[test]
fn a_key_may_be_dirty_from_its_claim_until_its_owner_yields() {
    let key = CacheKey::new(NamespaceId(1), b"key").unwrap();
    let other = CacheKey::new(NamespaceId(1), b"other").unwrap();
    let dirty = |home: &Home| [&key, &other].map(|key| home.may_be_dirty(NOW, key));
    let mut home = Home::new(Term(1), TIMING, NOW, BTreeSet::from([AGENT]));
    home.step(NOW, HomeEvent::Confirmed(BootTime(1_000)));
    assert_eq!(dirty(&home), [true, true]);
    let (lease, grant) = (LeaseNumber(1), GrantNumber(1));
    let renewal = Renewal {
        term: Term(1),
        lease,
        sent: BootTime(0),
    };
    hear(&mut home, lease, ToHome::Renew(renewal, vec![key.clone()]));
    let ask = LineToHome::Ask {
        request: RequestNumber(1),
        mode: Mode::Exclusive,
        known: None,
    };
    let downgrade = LineToHome::Yield {
        grant,
        keeps_reading: true,
    };
    for message in [ask, LineToHome::Confirm { grant }, downgrade] {
        assert_eq!(dirty(&home), [true, false], "before {message:?}");
        hear(&mut home, lease, ToHome::Line(key.clone(), message));
    }
    assert_eq!(dirty(&home), [false, false]);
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

const OTHER: AgentId = AgentId {
    node: NodeId(2),
    incarnation: 1,
};

fn tell(home: &mut Home, now: u64, from: AgentId, message: ToHome) -> Vec<HomeEffect> {
    let lease = LeaseNumber(1);
    let event = HomeEvent::Receive {
        from,
        lease,
        message,
    };
    home.step(BootTime(now), event)
}

fn join(claims: &[&CacheKey]) -> ToHome {
    let renewal = Renewal {
        term: Term(2),
        lease: LeaseNumber(1),
        sent: BootTime(0),
    };
    ToHome::Renew(renewal, claims.iter().copied().cloned().collect())
}

fn ask_for(key: &CacheKey) -> ToHome {
    let ask = LineToHome::Ask {
        request: RequestNumber(1),
        mode: Mode::Exclusive,
        known: None,
    };
    ToHome::Line(key.clone(), ask)
}

fn granted(effects: &[HomeEffect]) -> Vec<(CacheKey, AgentId)> {
    let grants = effects.iter().filter_map(|effect| {
        let HomeEffect::Grant(key, granted) = effect else {
            return None;
        };
        Some((key.clone(), granted.agent))
    });
    grants.collect()
}

/// A home that begins at 1,000 ms, after one that gave leases to both agents.
fn successor(timing: Timing) -> Home {
    let admitted = BTreeSet::from([AGENT, OTHER]);
    let mut home = Home::new(Term(2), timing, BootTime(1_000), admitted);
    home.step(BootTime(1_000), HomeEvent::Confirmed(BootTime(10_000)));
    home
}

#[test]
fn a_new_home_waits_for_a_dead_agent_as_long_as_its_lease_may_last_and_then_dismisses_it() {
    let key = CacheKey::new(NamespaceId(1), b"key").unwrap();
    let timing = Timing {
        agent_lease: Millis(2_000),
        leader_lease: Millis(1_000),
        ..TIMING
    };
    for (asked, end) in [(None, 4_150), (Some(200), 2_300), (Some(9_000), 4_150)] {
        let mut home = successor(timing);
        if let Some(asked) = asked {
            let event = HomeEvent::EarlierLeasesAskedBy(BootTime(asked));
            home.step(BootTime(1_000), event);
        }
        tell(&mut home, end - 100, AGENT, join(&[]));
        assert_eq!(tell(&mut home, end - 100, AGENT, ask_for(&key)), []);
        assert_eq!(home.step(BootTime(end - 1), HomeEvent::Tick), []);
        let effects = home.step(BootTime(end), HomeEvent::Tick);
        assert_eq!(granted(&effects), [(key.clone(), AGENT)]);
        assert!(effects.contains(&HomeEffect::Propose(Proposal::Dismiss(OTHER))));
    }
}

#[test]
fn a_claimed_key_goes_to_its_claimant_first_and_other_keys_do_not_wait() {
    let [dirty, unasked, free] =
        [b"a", b"b", b"c"].map(|name| CacheKey::new(NamespaceId(1), name).unwrap());
    let mut home = successor(TIMING);
    tell(&mut home, 1_000, OTHER, join(&[]));
    for key in [&dirty, &unasked, &free] {
        tell(&mut home, 1_000, OTHER, ask_for(key));
    }
    let effects = tell(&mut home, 1_000, AGENT, join(&[&dirty, &unasked]));
    assert_eq!(granted(&effects), [(free, OTHER)]);
    let effects = tell(&mut home, 1_000, AGENT, ask_for(&dirty));
    assert_eq!(granted(&effects), [(dirty, AGENT)]);

    // A claim that is not followed up ends, although its lease goes on.
    for agent in [AGENT, OTHER] {
        tell(&mut home, 1_100, agent, join(&[&unasked]));
    }
    assert_eq!(granted(&home.step(BootTime(1_104), HomeEvent::Tick)), []);
    let effects = home.step(BootTime(1_105), HomeEvent::Tick);
    assert_eq!(granted(&effects), [(unasked, OTHER)]);
}
