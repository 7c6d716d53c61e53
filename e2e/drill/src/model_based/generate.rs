//! Draws programs.
//!
//! Invariant: a seed always gives the same program. Each program leaves some features out (swarm testing), so that one
//! fault does not hide the others, and the rest meet more often.

use lockstep_proto::cache::v1::WritePolicy;
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

use super::program::{
    CacheCall, Condition, HOT_KEYS, Limit, NAMESPACES, NamespaceSettings, NewMessage, Operation,
    QUEUES, QueueCall, QueueSettings, Span, Step, TOPICS, TopicCall, Ttl, Value, Verdict,
};

const MAX_BYTES: u64 = 6_000;

/// The program of a seed: it creates all queues and namespaces, and then takes so many steps.
#[must_use]
pub fn generate(seed: u64, steps: usize) -> Vec<Step> {
    let mut rng = StdRng::seed_from_u64(seed);
    let mut features = rng.random::<u32>() | rng.random::<u32>();
    // Topics restrict dead-letter queues, so fewer programs have them.
    if rng.random_bool(0.3) {
        features &= !(1 << Feature::Topic as u32);
    }
    let mut draw = Draw { rng, features };
    let mut program = Vec::new();
    for queue in (0..QUEUES).rev() {
        let call = QueueCall::Create(draw.queue_settings(queue));
        program.push(Step::Queue {
            node: 0,
            queue,
            call,
        });
    }
    for namespace in 0..NAMESPACES {
        let call = CacheCall::Create(draw.namespace_settings());
        program.push(Step::Cache {
            node: 0,
            namespace,
            call,
        });
    }
    if draw.has(Feature::Topic) {
        program.extend(draw.first_topics());
    }
    while program.len() < QUEUES + NAMESPACES + steps {
        let step = draw.step();
        if !draw.allows(&step) {
            continue;
        }
        // Most steps on what is gone would only be refused.
        let again = draw
            .chance(0.8)
            .then(|| draw.creation_after(&step))
            .flatten();
        program.push(step);
        program.extend(again);
    }
    program.truncate(QUEUES + NAMESPACES + steps);
    program
}

/// What a program may leave out.
#[derive(Clone, Copy)]
enum Feature {
    Outage,
    Restore,
    RestoreIntoSource,
    Churn,
    Crash,
    DeadLetterQueue,
    QueueLimit,
    SingleActiveConsumer,
    Delay,
    MessageTtl,
    Pause,
    CacheLimit,
    Eviction,
    TtlIfNew,
    Transactions,
    Topic,
}

struct Draw {
    rng: StdRng,
    /// A bit for each [`Feature`].
    features: u32,
}

impl Draw {
    const fn has(&self, feature: Feature) -> bool {
        self.features & (1 << feature as u32) != 0
    }

    /// A chance that only a program with this feature has.
    fn chance_of(&mut self, feature: Feature, probability: f64) -> bool {
        self.has(feature) && self.chance(probability)
    }

    const fn allows(&self, step: &Step) -> bool {
        match step {
            Step::Outage => self.has(Feature::Outage),
            Step::Restore => self.has(Feature::Restore),
            Step::RestoreIntoSource => self.has(Feature::RestoreIntoSource),
            Step::Churn => self.has(Feature::Churn),
            Step::Topic { .. } => self.has(Feature::Topic),
            Step::Queue {
                call: QueueCall::Crash { .. },
                ..
            } => self.has(Feature::Crash),
            Step::Queue { .. } | Step::Cache { .. } | Step::Kill(_) | Step::Restart(_) => true,
        }
    }

    fn chance(&mut self, probability: f64) -> bool {
        self.rng.random_bool(probability)
    }

    fn percent(&mut self) -> u8 {
        self.rng.random_range(0..100)
    }

    fn step(&mut self) -> Step {
        let node = self.rng.random_range(0..3);
        match self.rng.random_range(0..200) {
            0..2 => Step::Kill(node),
            2 => Step::Restart(node),
            3..5 => Step::Outage,
            5..9 => Step::Restore,
            9 => Step::RestoreIntoSource,
            10 => Step::Churn,
            11..45 => Step::Topic {
                node,
                topic: self.rng.random_range(0..TOPICS),
                call: self.topic_call(),
            },
            45..145 => {
                let queue = self.rng.random_range(0..QUEUES);
                let call = self.queue_call(queue);
                Step::Queue { node, queue, call }
            }
            _ => Step::Cache {
                node,
                namespace: self.rng.random_range(0..NAMESPACES),
                call: self.cache_call(),
            },
        }
    }

    fn creation_after(&mut self, step: &Step) -> Option<Step> {
        let node = self.rng.random_range(0..3);
        if let Step::Queue {
            queue,
            call: QueueCall::Delete { .. },
            ..
        } = *step
        {
            let call = QueueCall::Create(self.queue_settings(queue));
            return Some(Step::Queue { node, queue, call });
        }
        if let Step::Cache {
            namespace,
            call: CacheCall::Delete,
            ..
        } = *step
        {
            let call = CacheCall::Create(self.namespace_settings());
            return Some(Step::Cache {
                node,
                namespace,
                call,
            });
        }
        None
    }

    fn span(&mut self) -> Span {
        if self.chance(0.5) {
            Span::Short
        } else {
            Span::Long
        }
    }

    fn sometimes_span(&mut self, probability: f64) -> Option<Span> {
        self.chance(probability).then(|| self.span())
    }

    fn queue_call(&mut self, queue: usize) -> QueueCall {
        match self.percent() {
            0..3 => QueueCall::Create(self.queue_settings(queue)),
            3..8 => QueueCall::Update(self.queue_settings(queue)),
            8..12 => QueueCall::Pause(self.chance_of(Feature::Pause, 0.4)),
            12..15 => QueueCall::Delete {
                if_empty: self.chance(0.3),
            },
            15..50 => {
                let count = self.rng.random_range(1..=4);
                QueueCall::Publish((0..count).map(|_| self.message()).collect())
            }
            50..78 => {
                let count = self.rng.random_range(1..=4);
                QueueCall::Receive((0..count).map(|_| self.verdict()).collect())
            }
            78..87 => QueueCall::Settle(self.verdict()),
            87..91 => QueueCall::Crash {
                prefetch: if self.chance(0.3) { 1 } else { 8 },
            },
            91..93 => QueueCall::Purge,
            _ => QueueCall::Redrive,
        }
    }

    /// Creates the topics, each with some subscriptions.
    fn first_topics(&mut self) -> Vec<Step> {
        let mut steps = Vec::new();
        for topic in 0..TOPICS {
            let calls = [TopicCall::Create, self.subscription(), self.subscription()];
            let node = 0;
            steps.extend(calls.map(|call| Step::Topic { node, topic, call }));
        }
        steps
    }

    fn topic_call(&mut self) -> TopicCall {
        match self.percent() {
            0..8 => TopicCall::Create,
            8..11 => TopicCall::Delete,
            11..35 => self.subscription(),
            35..42 => TopicCall::Unsubscribe {
                queue: self.rng.random_range(0..QUEUES - 1),
            },
            _ => {
                let count = self.rng.random_range(1..=4);
                let one = |_| (self.message(), self.header(0.8));
                TopicCall::Publish((0..count).map(one).collect())
            }
        }
    }

    fn subscription(&mut self) -> TopicCall {
        TopicCall::Subscribe {
            queue: self.rng.random_range(0..QUEUES - 1),
            filter: self.header(0.4),
        }
    }

    fn header(&mut self, probability: f64) -> Option<u8> {
        self.chance(probability)
            .then(|| self.rng.random_range(0..2))
    }

    fn queue_settings(&mut self, queue: usize) -> QueueSettings {
        let partitions = if self.chance(0.65) { 1 } else { 3 };
        let limit = match self.percent() {
            0..30 => Some(Limit::Length(self.rng.random_range(2..=6))),
            30..50 => Some(Limit::Bytes(6_500)),
            _ => None,
        };
        QueueSettings {
            partitions,
            max_deliveries: self.rng.random_range(1..=3),
            // Two copies of a topic's message must not meet in one queue: their tags are the same.
            has_dead_letter_queue: queue + 1 < QUEUES
                && (queue == 0 || !self.has(Feature::Topic))
                && self.chance_of(Feature::DeadLetterQueue, 0.8),
            single_active_consumer: self.chance_of(Feature::SingleActiveConsumer, 0.2),
            limit: limit.filter(|_| partitions == 1 && self.has(Feature::QueueLimit)),
            drops_oldest: self.chance(0.4),
            id_window: self.span(),
        }
    }

    fn message(&mut self) -> NewMessage {
        let id = self.chance(0.2).then(|| self.rng.random_range(0..3));
        let key = match id {
            Some(id) => (id > 0).then_some(id),
            None => self.chance(0.5).then(|| self.rng.random_range(0..3)),
        };
        NewMessage {
            bytes: if self.chance(0.75) { 1_000 } else { 3_000 },
            key,
            priority: if self.chance(0.3) {
                self.rng.random_range(1..=9)
            } else {
                0
            },
            delay: self.chance_of(Feature::Delay, 0.12).then(|| self.span()),
            ttl: self
                .chance_of(Feature::MessageTtl, 0.15)
                .then(|| self.span()),
            id,
        }
    }

    fn verdict(&mut self) -> Verdict {
        match self.percent() {
            0..35 => Verdict::Ack,
            35..55 => Verdict::Nack(self.sometimes_span(0.2)),
            55..75 => Verdict::Reject,
            75..85 => Verdict::GiveBack,
            _ => Verdict::Hold,
        }
    }

    fn cache_call(&mut self) -> CacheCall {
        match self.percent() {
            0..2 => CacheCall::Create(self.namespace_settings()),
            2..7 => CacheCall::Update(self.namespace_settings()),
            7..10 => CacheCall::Delete,
            10..15 => CacheCall::Fill,
            percent => {
                let count = self.rng.random_range(1..=3);
                let one = |_| (self.rng.random_range(0..HOT_KEYS), self.operation());
                let operations = (0..count).map(one).collect();
                match percent < 60 && self.has(Feature::Transactions) {
                    true => CacheCall::Transact(operations),
                    false => CacheCall::Execute(operations),
                }
            }
        }
    }

    fn namespace_settings(&mut self) -> NamespaceSettings {
        let max_bytes = self
            .chance_of(Feature::CacheLimit, 0.6)
            .then_some(MAX_BYTES);
        let one_shard = self.has(Feature::Transactions);
        NamespaceSettings {
            one_shard,
            write_policy: match self.percent() {
                0..50 => WritePolicy::Back,
                50..75 => WritePolicy::Through,
                _ if one_shard => WritePolicy::Back,
                _ => WritePolicy::BackLocal,
            },
            default_ttl: self.sometimes_span(0.25),
            max_bytes,
            evicts: max_bytes.is_some() && self.chance_of(Feature::Eviction, 0.6),
        }
    }

    fn operation(&mut self) -> Operation {
        match self.percent() {
            0..30 => Operation::Get,
            30..65 => Operation::Put(self.value(), self.ttl(), self.condition()),
            65..75 => Operation::Delete(self.condition()),
            75..92 => Operation::Increment(self.rng.random_range(-2..=3), self.ttl()),
            _ => Operation::Touch(self.sometimes_span(0.7).map_or(Ttl::Forever, Ttl::After)),
        }
    }

    fn value(&mut self) -> Value {
        if self.chance(0.6) {
            Value::Number(self.rng.random_range(0..3))
        } else {
            Value::Text(self.rng.random_range(1..=3) * 100)
        }
    }

    fn ttl(&mut self) -> Ttl {
        match self.percent() {
            0..60 => Ttl::Unchanged,
            60..70 => Ttl::Forever,
            88.. if self.has(Feature::TtlIfNew) => Ttl::IfNew(self.span()),
            _ => Ttl::After(self.span()),
        }
    }

    fn condition(&mut self) -> Condition {
        match self.percent() {
            0..55 => Condition::Always,
            55..75 => Condition::Absent,
            75..85 => Condition::Present,
            _ => Condition::Value(self.value()),
        }
    }
}
