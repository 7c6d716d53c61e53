//! The decoder under damaged input, and the parts whose bytes clients depend on.

use lockstep_model::{ClusterId, queue::Definition};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng, seq::IndexedRandom as _};

use super::{
    attributes::Settings,
    error::Kind,
    handle,
    headers::{Credential, region},
    message,
    request::{Action, Outgoing, Request},
    send::Envelope,
};
use crate::net::transport::origin::Origin;

/// Valid requests, to be damaged.
const CORPUS: [(Action, &str); 6] = [
    (
        Action::SendMessage,
        r#"{"QueueUrl":"q","MessageBody":"a\"\\\u00e9","DelaySeconds":0,"MessageGroupId":"g","MessageAttributes":
           {"n":{"DataType":"Number.x","StringValue":"1.5"},"b":{"DataType":"Binary","BinaryValue":"AAE="}}}"#,
    ),
    (
        Action::SendMessageBatch,
        r#"{"QueueUrl":"q","Entries":[{"Id":"1","MessageBody":"x","MessageSystemAttributes":
           {"AWSTraceHeader":{"DataType":"String","StringValue":"t","StringListValues":[]}}}]}"#,
    ),
    (
        Action::ReceiveMessage,
        r#"{"QueueUrl":"q","AttributeNames":["All"],"MaxNumberOfMessages":10,"WaitTimeSeconds":20}"#,
    ),
    (
        Action::ChangeMessageVisibilityBatch,
        r#"{"QueueUrl":"q","Entries":[{"Id":"1","ReceiptHandle":"AAAAAAAAAAAA","VisibilityTimeout":5}]}"#,
    ),
    (
        Action::CreateQueue,
        r#"{"QueueName":"q.fifo","tags":{"a":"b"},"Attributes":{"FifoQueue":"true","VisibilityTimeout":"0",
           "RedrivePolicy":"{\"deadLetterTargetArn\":\"arn:aws:sqs:r:0:d.fifo\",\"maxReceiveCount\":\"3\"}"}}"#,
    ),
    (
        Action::UntagQueue,
        r#"{"QueueUrl":"q","TagKeys":["a","b"]}"#,
    ),
];
const PIECES: [&str; 12] = [
    "\"",
    "\\",
    "{",
    "[",
    "]}",
    ",",
    "null",
    "-1",
    "99999999999999999999",
    "\\ud800",
    "\\u0000",
    "\u{fffe}é",
];

pub(super) fn damage(body: &mut Vec<u8>, pieces: &[&str], rng: &mut StdRng) {
    let at = rng.random_range(0..=body.len());
    let end = body.len().min(at + rng.random_range(0..6));
    let with = match rng.random_range(0..5) {
        0 => Vec::new(),
        1 => vec![rng.random()],
        2 => vec![rng.random_range(b'0'..=b'z')],
        3 => body[at..end].repeat(rng.random_range(2..3_000)),
        _ => pieces.choose(rng).unwrap().as_bytes().to_vec(),
    };
    body.splice(at..end, with);
}

/// Whatever is accepted comes back as it was sent.
fn send(entry: Outgoing) {
    let definition = Definition::default();
    let envelope = Envelope {
        name: "q",
        definition: &definition,
        sender: None,
        trace: None,
        sent: "1".to_owned(),
    };
    let digest = entry
        .message_attributes
        .as_ref()
        .and_then(message::md5_of_attributes);
    if let Ok((sent, _)) = envelope.convert(entry) {
        let received = message::of_headers(&sent.headers, |_| true);
        assert_eq!(message::md5_of_attributes(&received), digest);
    }
}

/// Takes a request as far as it goes without a cluster.
pub(super) fn exercise(request: Request) {
    if let Request::SendMessage(entry) = request {
        send(entry);
    } else if let Request::SendMessageBatch(batch) = request {
        batch.entries.into_iter().for_each(send);
    } else if let Request::CreateQueue(it) = request
        && let Ok(settings) = Settings::new(&it.queue_name, &it.attributes.unwrap_or_default(), 1)
    {
        let again = Settings::of(&it.queue_name, settings.clone().into_native());
        assert_eq!(again.attributes("r"), settings.attributes("r"));
    }
}

pub(super) fn seeded() -> StdRng {
    let seed = std::env::var("LOCKSTEP_SEED")
        .map_or_else(|_| rand::random(), |seed| seed.parse().unwrap());
    println!("LOCKSTEP_SEED={seed}");
    StdRng::seed_from_u64(seed)
}

#[test]
fn damaged_requests_are_refused_briefly_or_taken_whole() {
    let mut rng = seeded();
    let mut accepted = 0;
    for (action, body) in CORPUS {
        Request::decode(action, body.as_bytes()).unwrap();
    }
    for _ in 0..30_000 {
        let (mut action, body) = *CORPUS.choose(&mut rng).unwrap();
        if rng.random_ratio(1, 10) {
            action = *Action::ALL.choose(&mut rng).unwrap();
        }
        let mut body = body.as_bytes().to_vec();
        (0..rng.random_range(1..3)).for_each(|_| damage(&mut body, &PIECES, &mut rng));
        let request = match Request::decode(action, &body) {
            Ok(request) => request,
            Err(error) => {
                let expected = match error.message.contains("is not known here") {
                    true => Kind::InvalidParameterValue,
                    false => Kind::SerializationException,
                };
                assert_eq!(error.kind, expected);
                assert!(error.message.len() < 2_048 && !error.message.contains(['\0', '\x1b']));
                continue;
            }
        };
        accepted += 1;
        exercise(request);
    }
    assert!(accepted > 1_000, "only {accepted} got past the parser");
}

#[test]
fn nesting_and_width_are_bounded_outside_of_strings() {
    let decode = |body: String| Request::decode(Action::UntagQueue, body.as_bytes()).map(drop);
    let keys = |count| format!(r#"{{"TagKeys":[{}""]}}"#, r#""","#.repeat(count));
    assert_eq!(decode(keys(2_000)), Ok(()));
    assert_eq!(
        decode(format!(r#"{{"QueueUrl":"\"{}"}}"#, "[,".repeat(9_000))),
        Ok(())
    );
    for body in [keys(2_100), "[".repeat(9)] {
        assert!(decode(body).unwrap_err().message.contains("may nest"));
    }
}

#[test]
fn a_handle_opens_only_unchanged_and_in_its_own_cluster() {
    let (own, other) = (ClusterId([1; 16]), ClusterId([2; 16]));
    let text = handle::encode(own, b"receipt");
    assert_eq!(handle::decode(own, &text).unwrap(), b"receipt"[..]);
    assert_eq!(handle::decode(other, &text), None);
    for end in 0..text.len() {
        assert_eq!(handle::decode(own, &text[..end]), None);
    }
}

#[test]
fn the_session_token_goes_before_the_access_key() {
    let (mut head, ()) = http::Request::new(()).into_parts();
    let signed = "AWS4-HMAC-SHA256 Credential=k/ey/20260101/eu-west-1/sqs/aws4_request, SignedHeaders=host, Signature=0";
    head.headers
        .insert("authorization", signed.parse().unwrap());
    let expected = |token: &str| Some(Credential::Token(token.to_owned()));
    assert_eq!(Credential::of(&head, &Origin::Anonymous), expected("k/ey"));
    assert_eq!(region(&head), "eu-west-1");
    head.headers
        .insert("x-amz-security-token", "token".parse().unwrap());
    assert_eq!(Credential::of(&head, &Origin::Anonymous), expected("token"));
}
