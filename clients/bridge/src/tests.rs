//! What the bridge guarantees for every operation. The clients' conformance suites test the operations themselves.

use std::{sync::mpsc, time::Duration};

use bytes::Bytes;

use crate::{
    Bridge, Error, ErrorKind, Event, Fields, Value,
    call::{Call, Started, run},
};

/// `then`: what it does, after it has had to wait if `waits` is set.
pub(crate) fn operation(call: &mut Call) -> Started {
    let (then, waits) = (call.required::<String>("then")?, call.flag("waits")?);
    let _ballast: Option<Bytes> = call.optional("ballast")?;
    run(async move {
        if waits {
            tokio::task::yield_now().await;
        }
        match then.as_str() {
            "panic" => panic!("planted"),
            "hang" => std::future::pending().await,
            _ => Ok(then),
        }
    })
}

struct Host(Bridge, mpsc::Receiver<()>);

impl Host {
    fn new() -> Self {
        let (notify, notified) = mpsc::channel();
        Self(
            Bridge::new(move || notify.send(()).unwrap_or_default()).unwrap(),
            notified,
        )
    }

    fn call(&self, id: u64, then: &str, mut more: Fields) -> Option<Result<Value, Error>> {
        more.push(("then".into(), then.into()));
        self.0.call(id, 0, "test.run", more, Duration::ZERO)
    }

    fn next_events(&self) -> Vec<Event> {
        self.1.recv_timeout(Duration::from_secs(60)).unwrap();
        self.0.events()
    }
}

fn waits() -> Fields {
    vec![("waits".into(), true.into())]
}

#[test]
fn a_panic_on_either_thread_is_the_error_of_its_call_alone() {
    let (host, planted) = (Host::new(), Err(Error::internal("planted")));
    assert_eq!(host.call(1, "panic", Vec::new()), Some(planted.clone()));
    assert_eq!(host.call(2, "panic", waits()), None);
    assert_eq!(host.next_events(), [Event::Reply(2, planted)]);
    assert_eq!(host.call(3, "goes on", waits()), None);
    assert_eq!(host.next_events(), [Event::Reply(3, Ok("goes on".into()))]);
}

#[test]
fn an_unknown_option_is_refused_before_the_call_has_an_effect() {
    let refusal = Host::new().call(1, "panic", vec![("wait".into(), true.into())]);
    let expected = Error::invalid("this call has no option \"wait\": check its spelling");
    assert_eq!(refusal, Some(Err(expected)));
}

#[test]
fn unfinished_calls_are_bounded_and_freeing_one_makes_room() {
    let (host, ballast) = (Host::new(), Bytes::from(vec![0; 128 << 20]));
    let hang = |id| host.call(id, "hang", vec![("ballast".into(), ballast.clone().into())]);
    assert_eq!([hang(1), hang(2)], [None, None]);
    let refusal = hang(3).unwrap().unwrap_err();
    assert_eq!(
        (refusal.kind, &*refusal.reason),
        (ErrorKind::Refused, "OVERLOADED")
    );
    host.0.free(1);
    assert_eq!(hang(4), None);
    host.0.free(2);
    host.0.free(4);
    assert!(host.0.close(5));
    assert_eq!(host.next_events(), [Event::Reply(5, Ok(Value::Null))]);
}
