//! The scenarios: who uses the queue, and what may go wrong.
//!
//! Invariant: faults are counted and a message is tried twice, so a scenario has finitely many states.

use lockstep_model::Millis;

use super::{
    action::{Message, Say},
    mistake::Mistake,
    property::Event,
};

/// How much time passes at once.
pub(super) const TICK: Millis = Millis(1_000);

#[derive(Clone, Copy, Debug)]
pub(super) struct Scenario {
    pub(super) name: &'static str,
    pub(super) about: &'static str,
    pub(super) messages: &'static [Kind],
    /// How many of them are published, in order, before anything else happens.
    pub(super) backlog: u32,
    /// For each consumer, how many deliveries it takes at a time.
    pub(super) rooms: &'static [u32],
    /// What consumers may say of a delivery.
    pub(super) says: &'static [Say],
    /// True if consumers extend their leases in time.
    pub(super) is_punctual: bool,
    /// True if dead letters are moved; else they wait for that.
    pub(super) moves: bool,
    pub(super) faults: Faults,
    pub(super) shows: &'static [Event],
}

/// How a message is published.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// With its producer's number.
    Plain,
    /// With that and an ordering key, the same for all. Only in the backlog, whose order is known.
    Keyed,
    /// With a message id.
    WithId,
}

/// How often something may happen that disturbs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Faults {
    pub(super) ticks: u8,
    pub(super) elections: u8,
    /// A consumer loses its stream.
    pub(super) cuts: u8,
    /// A consumer detaches, and may come back in a new epoch.
    pub(super) leaves: u8,
    pub(super) redrives: u8,
}

impl Scenario {
    pub(super) fn kind(&self, message: Message) -> Option<Kind> {
        self.messages.get(message.0 as usize).copied()
    }

    /// A lease takes one tick, or two if there has to be time to extend it.
    pub(super) const fn visibility(&self) -> Millis {
        if self.is_punctual {
            Millis(2 * TICK.0)
        } else {
            TICK
        }
    }
}

const NONE: Faults = Faults {
    ticks: 0,
    elections: 0,
    cuts: 0,
    leaves: 0,
    redrives: 0,
};

const PUBLISHING: Scenario = Scenario {
    name: "queue_publishing",
    about: "messages overtake each other and are repeated, while they are consumed",
    messages: &[Kind::Plain, Kind::Plain, Kind::WithId],
    backlog: 0,
    rooms: &[1],
    says: &[Say::Ack],
    is_punctual: false,
    moves: false,
    faults: NONE,
    shows: &[Event::AllDone, Event::Overtaken],
};

const NUMBERED: Scenario = Scenario {
    messages: &[Kind::Plain; 2],
    ..PUBLISHING
};

const DELIVERY: Scenario = Scenario {
    name: "queue_delivery",
    about: "two consumers compete, while leaders change and streams are lost",
    messages: &[Kind::Plain; 3],
    backlog: 3,
    rooms: &[2, 1],
    faults: Faults {
        elections: 1,
        cuts: 1,
        ..NONE
    },
    shows: &[Event::AllDone, Event::Missed],
    ..PUBLISHING
};

const LEASES: Scenario = Scenario {
    name: "queue_leases",
    about: "leases run out, consumers leave, and their settlements come late",
    messages: &[Kind::Plain],
    backlog: 1,
    rooms: &[1, 1],
    says: &[Say::Ack, Say::Nack],
    faults: Faults {
        ticks: 1,
        leaves: 1,
        ..NONE
    },
    shows: &[Event::AllDone, Event::Stale],
    ..PUBLISHING
};

const GRACE: Scenario = Scenario {
    name: "queue_grace",
    about: "a consumer extends its leases in time, while leaders change",
    messages: &[Kind::Plain; 2],
    backlog: 2,
    rooms: &[2],
    says: &[Say::Ack, Say::Extend],
    is_punctual: true,
    faults: Faults {
        ticks: 3,
        elections: 1,
        ..NONE
    },
    shows: &[Event::AllDone, Event::Overdue],
    ..PUBLISHING
};

const KEYS: Scenario = Scenario {
    name: "queue_keys",
    about: "messages of one key fail, wait, and are tried again by another consumer",
    messages: &[Kind::Keyed; 2],
    backlog: 2,
    says: &[Say::Ack, Say::NackLater],
    faults: Faults { ticks: 1, ..NONE },
    ..LEASES
};

const DEAD_LETTERS: Scenario = Scenario {
    name: "queue_dead_letters",
    about: "dead letters overtake each other on their way to another shard, and answers are lost",
    messages: &[Kind::Plain; 2],
    backlog: 2,
    faults: NONE,
    shows: &[Event::AllDone, Event::InBoth],
    ..REDRIVE
};

const REDRIVE: Scenario = Scenario {
    name: "queue_redrive",
    about: "a message moves to the dead-letter queue and back, while earlier moves come again",
    messages: &[Kind::Plain],
    backlog: 1,
    says: &[Say::Ack, Say::Reject],
    moves: true,
    faults: Faults {
        redrives: 2,
        ..NONE
    },
    shows: &[Event::AllDone, Event::InBoth, Event::Redriven],
    ..PUBLISHING
};

pub(super) const SMALL: [Scenario; 7] = [
    PUBLISHING,
    DELIVERY,
    LEASES,
    GRACE,
    KEYS,
    DEAD_LETTERS,
    REDRIVE,
];

pub(super) const ALL: [Scenario; 7] = [
    Scenario {
        faults: Faults {
            elections: 1,
            ..NONE
        },
        ..PUBLISHING
    },
    Scenario {
        faults: Faults {
            leaves: 1,
            ..DELIVERY.faults
        },
        ..DELIVERY
    },
    Scenario {
        says: &[Say::Ack, Say::Nack, Say::Extend],
        ..LEASES
    },
    Scenario {
        faults: Faults {
            ticks: 4,
            elections: 2,
            ..NONE
        },
        ..GRACE
    },
    Scenario {
        faults: Faults { ticks: 2, ..NONE },
        ..KEYS
    },
    Scenario {
        rooms: &[2],
        says: &[Say::Ack, Say::Nack, Say::Reject],
        ..DEAD_LETTERS
    },
    Scenario {
        faults: Faults {
            elections: 1,
            ..REDRIVE.faults
        },
        ..REDRIVE
    },
];

pub(super) const PLANTED: [(Mistake, Scenario); 8] = [
    (Mistake::EffectLost, DELIVERY),
    (Mistake::OfferCountedTwice, DELIVERY),
    (Mistake::RenumberedResend, DELIVERY),
    (Mistake::ExpiryWithoutGrace, GRACE),
    (Mistake::RetryElsewhere, PUBLISHING),
    (Mistake::DroppedBeforeConfirmed, DEAD_LETTERS),
    (Mistake::DedupByMaximum, NUMBERED),
    (Mistake::StaleReceiptAccepted, LEASES),
];
