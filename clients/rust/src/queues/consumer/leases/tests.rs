use lockstep_proto::queue::v1::{
    ConsumerOpened, Deliveries, DeliveriesSettled, Failure, LeasesLost, Message, SettleResult,
};
use tokio::sync::oneshot::Receiver;
use tonic::Code;

use super::*;

const LEASE: Duration = Duration::from_secs(30);

struct Fixture {
    leases: Leases,
    now: LeaseTime,
}

impl Fixture {
    fn new() -> Self {
        let mut leases = Leases::new(10);
        let now = LeaseTime::now();
        leases.open("q", 7);
        let opened = ConsumerOpened {
            consumer_id: 7,
            visibility_ms: 30_000,
        };
        leases.receive(response(Response::Opened(opened)), now);
        Self { leases, now }
    }

    fn deliver(&mut self, receipts: &[&'static str]) -> Vec<Arrival> {
        let deliveries = receipts.iter().map(|receipt| wire::Delivery {
            receipt: Bytes::from_static(receipt.as_bytes()),
            message: Some(Message::default()),
            lease_ms: 30_000,
            ..wire::Delivery::default()
        });
        let deliveries = Deliveries {
            deliveries: deliveries.collect(),
        };
        self.receive(Response::Deliveries(deliveries))
    }

    fn receive(&mut self, message: Response) -> Vec<Arrival> {
        self.leases.receive(response(message), self.now)
    }

    fn settle(&mut self, receipt: &'static str) -> Receiver<Result<(), SettleError>> {
        let (told, answer) = oneshot::channel();
        let receipt = Bytes::from_static(receipt.as_bytes());
        self.leases
            .settle(&receipt, Verdict::Ack, Some(told), self.now);
        answer
    }

    /// What is said next: the number of the request, and of which receipts.
    fn said(&mut self) -> Option<(u64, Vec<String>)> {
        match self.leases.next(self.now)?.request? {
            Request::Settle(settle) => {
                let receipts = settle.settlements.iter().map(|settlement| {
                    let extends =
                        matches!(settlement.verdict, Some(settlement::Verdict::Extend(_)));
                    let receipt = String::from_utf8_lossy(&settlement.receipt);
                    format!("{}{receipt}", if extends { "+" } else { "" })
                });
                Some((settle.request_id, receipts.collect()))
            }
            other @ (Request::Open(_) | Request::Credit(_)) => panic!("{other:?}"),
        }
    }

    fn answer(&mut self, request_id: u64, reasons: &[&str]) {
        let results = reasons.iter().map(|reason| SettleResult {
            failure: (!reason.is_empty()).then(|| Failure {
                code: Code::FailedPrecondition.into(),
                reason: (*reason).to_owned(),
                ..Failure::default()
            }),
        });
        self.receive(Response::Settled(DeliveriesSettled {
            request_id,
            results: results.collect(),
        }));
    }
}

fn response(response: Response) -> ConsumeResponse {
    ConsumeResponse {
        response: Some(response),
    }
}

fn names(receipts: &[&str]) -> Vec<String> {
    receipts
        .iter()
        .map(|receipt| (*receipt).to_owned())
        .collect()
}

#[test]
fn a_message_is_handed_out_once_and_settled_once() {
    let mut fixture = Fixture::new();
    assert_eq!(fixture.deliver(&["a", "b"]).len(), 2);
    let mut first = fixture.settle("a");
    assert_eq!(fixture.said(), Some((1, names(&["a"]))));
    assert_eq!(fixture.deliver(&["a", "b", "c"]).len(), 1, "only c is new");
    let again = fixture.settle("a").try_recv().unwrap();
    assert_eq!(again, Err(SettleError::LeaseLost));
    assert!(first.try_recv().is_err(), "not answered yet");
    fixture.answer(1, &[""]);
    assert_eq!(first.try_recv().unwrap(), Ok(()));
    assert_eq!(fixture.said(), None);
}

#[test]
fn another_node_is_told_what_was_received_and_what_was_not_answered() {
    let mut fixture = Fixture::new();
    fixture.deliver(&["a", "b", "c"]);
    let [mut a, mut b] = ["a", "b"].map(|receipt| fixture.settle(receipt));
    assert_eq!(fixture.said(), Some((1, names(&["a", "b"]))));
    let mut c = fixture.settle("c");
    let Some(Request::Open(open)) = fixture.leases.open("q", 7).request else {
        panic!("a stream begins with it");
    };
    assert_eq!((open.consumer_id, open.credit), (7, 10));
    assert_eq!(open.received, [Bytes::from_static(b"c")]);
    assert_eq!(open.held.len(), 3, "else the node would send as many more");
    assert_eq!(fixture.said(), Some((2, names(&["a", "b", "c"]))));
    fixture.answer(1, &["", "", ""]);
    assert!(a.try_recv().is_err(), "that was another stream's");
    fixture.answer(2, &["", "LEASE_LOST", "LEASE_LOST"]);
    assert_eq!(a.try_recv().unwrap(), Ok(()));
    // The first time may have done it.
    assert_eq!(b.try_recv().unwrap(), Err(SettleError::UnknownOutcome));
    assert_eq!(c.try_recv().unwrap(), Err(SettleError::LeaseLost));
}

#[test]
fn leases_are_extended_while_messages_are_handled() {
    let mut fixture = Fixture::new();
    let arrivals = fixture.deliver(&["a", "b"]);
    let start = fixture.now;
    let _settled = fixture.settle("b");
    assert_eq!(fixture.said(), Some((1, names(&["b"]))));
    assert_eq!(fixture.leases.tick(start), Some(start + LEASE / 3));
    fixture.now = start + LEASE / 3;
    fixture.leases.tick(fixture.now);
    assert_eq!(fixture.said(), Some((2, names(&["+a"]))));
    fixture.now = start + LEASE / 2;
    fixture.answer(2, &[""]);
    let extended = Lease::Until(start + LEASE / 3 + LEASE);
    assert_eq!(
        *arrivals[0].lease.borrow(),
        extended,
        "from when it was sent"
    );
    // Nobody answers any more.
    fixture.now = start + LEASE;
    fixture.leases.tick(fixture.now);
    assert!(fixture.said().is_some());
    fixture.now = start + LEASE / 3 + LEASE;
    fixture.leases.tick(fixture.now);
    assert_eq!(*arrivals[0].lease.borrow(), Lease::Lost);
    let late = fixture.settle("a").try_recv().unwrap();
    assert_eq!(late, Err(SettleError::LeaseLost));
}

#[test]
fn what_the_cluster_says_is_lost_is_lost() {
    let mut fixture = Fixture::new();
    let arrivals = fixture.deliver(&["a", "b"]);
    let mut settled = fixture.settle("b");
    fixture.receive(Response::Lost(LeasesLost {
        receipts: vec![Bytes::from_static(b"a"), Bytes::from_static(b"b")],
    }));
    assert_eq!(*arrivals[0].lease.borrow(), Lease::Lost);
    assert!(settled.try_recv().is_err(), "its own answer counts");
    assert_eq!(fixture.said(), Some((1, names(&["b"]))));
    fixture.answer(1, &[""]);
    assert_eq!(settled.try_recv().unwrap(), Ok(()));
}

#[test]
fn what_a_node_cannot_take_now_is_told_again_after_a_pause() {
    let mut fixture = Fixture::new();
    fixture.deliver(&["a"]);
    let mut settled = fixture.settle("a");
    fixture.said();
    fixture.answer(1, &["NO_LEADER"]);
    assert_eq!(fixture.said(), None);
    assert_eq!(fixture.leases.tick(fixture.now), Some(fixture.now + PAUSE));
    fixture.now = fixture.now + PAUSE;
    assert_eq!(fixture.said(), Some((2, names(&["a"]))));
    fixture.answer(2, &["LEASE_LOST"]);
    assert_eq!(settled.try_recv().unwrap(), Err(SettleError::LeaseLost));
}

#[test]
fn a_damaged_message_is_not_handed_out() {
    let mut fixture = Fixture::new();
    let message = Message {
        data: Bytes::from_static(b"data"),
        checksum: Some(crc32fast::hash(b"date")),
        ..Message::default()
    };
    let deliveries = Deliveries {
        deliveries: vec![wire::Delivery {
            receipt: Bytes::from_static(b"a"),
            message: Some(message),
            lease_ms: 30_000,
            ..wire::Delivery::default()
        }],
    };
    assert!(fixture.receive(Response::Deliveries(deliveries)).is_empty());
    assert_eq!(fixture.said(), Some((1, names(&["a"]))));
}

#[test]
fn a_stopped_consumer_is_done_once_nothing_is_left() {
    let mut fixture = Fixture::new();
    fixture.deliver(&["a"]);
    fixture.leases.stop();
    let credit = fixture.leases.next(fixture.now).unwrap().request;
    assert_eq!(credit, Some(Request::Credit(SetCredit::default())));
    let _settled = fixture.settle("a");
    fixture.said();
    assert!(!fixture.leases.is_done());
    fixture.answer(1, &[""]);
    assert!(fixture.leases.is_done());
}

#[test]
fn an_attempt_that_times_out_fails_only_a_message_that_was_taken_in_time() {
    let mut fixture = Fixture::new();
    let receipt = |name: &'static str| Bytes::from_static(name.as_bytes());
    let deliveries = ["hangs", "late", "untaken"].map(|name| wire::Delivery {
        receipt: receipt(name),
        lease_ms: 20_000,
        attempt_ms: 20_000,
        ..wire::Delivery::default()
    });
    let deliveries = deliveries.into();
    let arrivals = fixture.receive(Response::Deliveries(Deliveries { deliveries }));
    let (leases, began) = (&mut fixture.leases, fixture.now);
    let at = |seconds| began + Duration::from_secs(seconds);
    assert!(leases.begin(&receipt("hangs"), at(2)));
    assert!(!leases.begin(&receipt("late"), at(3)));
    assert_eq!(leases.tick(at(18)), Some(at(19)));
    leases.tick(at(19));
    assert_eq!(*arrivals[0].lease.borrow(), Lease::Lost);
    let credit = |credit| Some(set_credit(credit, false));
    assert_eq!(leases.next(at(19)), credit(0), "nobody takes messages");

    // The shard may be without a leader just then.
    leases.tick(at(25));
    let Some(Request::Settle(mut said)) = leases.next(at(25)).and_then(|it| it.request) else {
        panic!("nothing is settled");
    };
    said.settlements.sort_by_key(|it| it.receipt.clone());
    let said: Vec<_> = said.settlements.into_iter().map(|it| it.verdict).collect();
    let timed_out = Verdict::Backoff("the attempt timed out".to_owned());
    let expected = [timed_out, Verdict::GiveBack, Verdict::GiveBack];
    assert_eq!(said, expected.map(|it| Some(it.to_wire())));
    assert!(!leases.begin(&receipt("untaken"), at(25)));
    assert_eq!(leases.next(at(25)), credit(10));
}
