//! The decoder against its JSON twin, and under damaged input.

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use rand::{
    RngExt as _,
    rngs::StdRng,
    seq::{IndexedRandom as _, SliceRandom as _},
};
use serde_json::json;

use super::*;
use crate::frontend::sqs::{
    message,
    tests::{damage, exercise, seeded},
    xml,
};

/// Forms that are sent to `/1/q`, and the JSON that means the same.
const CORPUS: [(&str, &str); 7] = [
    (
        "Action=SendMessage&Version=2012-11-05&MessageBody=a+%2B%C3%A9=%&DelaySeconds=3&MessageAttribute.1.Name=a.b\
         &MessageAttribute.1.Value.DataType=Binary&MessageAttribute.1.Value.BinaryValue=AAE%3D",
        r#"{"QueueUrl":"/1/q","MessageBody":"a +é=%","DelaySeconds":3,
            "MessageAttributes":{"a.b":{"DataType":"Binary","BinaryValue":"AAE="}}}"#,
    ),
    (
        "Action=ReceiveMessage&QueueUrl=r&AttributeName=All&MessageAttributeNames=&WaitTimeSeconds=20&X-Amz-Date=1",
        r#"{"QueueUrl":"r","AttributeNames":["All"],"MessageAttributeNames":[],"WaitTimeSeconds":20}"#,
    ),
    (
        "Action=CreateQueue&QueueName=q&Attribute.1.Name=DelaySeconds&Attribute.1.Value=5&Tag.Key=k&Tag.Value=v",
        r#"{"QueueName":"q","Attributes":{"DelaySeconds":"5"},"tags":{"k":"v"}}"#,
    ),
    (
        "Action=TagQueue&Tags.member.1.Key=k&",
        r#"{"QueueUrl":"/1/q","Tags":{"k":""}}"#,
    ),
    (
        "Action=UntagQueue&TagKey.18446744073709551615=b&TagKey.2=a",
        r#"{"QueueUrl":"/1/q","TagKeys":["a","b"]}"#,
    ),
    (
        "Action=ChangeMessageVisibilityBatch&ChangeMessageVisibilityBatchRequestEntry.1.Id=1\
         &ChangeMessageVisibilityBatchRequestEntry.1.VisibilityTimeout=0",
        r#"{"QueueUrl":"/1/q","Entries":[{"Id":"1","VisibilityTimeout":0}]}"#,
    ),
    ("Action=ListQueues&MaxResults=7", r#"{"MaxResults":7}"#),
];
const PIECES: [&str; 14] = [
    "&",
    "=",
    ".",
    "%",
    "+",
    "%ff",
    "%00",
    "%2E",
    "<a>",
    ".0",
    ".-1",
    ".99999999999999999999",
    ".Value",
    "\u{fffe}é\r",
];

fn post(form: &[u8]) -> Result<Request, Error> {
    decode(&Uri::from_static("/1/q"), form)
}

fn assert_same(form: &str, json: &str) {
    let request = post(form.as_bytes()).unwrap();
    let expected = Request::decode(request.action(), json.as_bytes()).unwrap();
    assert_eq!(format!("{request:?}"), format!("{expected:?}"));
}

#[test]
fn a_form_means_what_its_json_means() {
    for (form, json) in CORPUS {
        assert_same(form, json);
    }
}

#[test]
fn a_batch_keeps_its_order_and_text_however_parameters_are_shuffled() {
    let mut rng = seeded();
    let text =
        |rng: &mut StdRng| format!("{}{}", PIECES.choose(rng).unwrap(), rng.random::<char>());
    for _ in 0..300 {
        let (mut form, mut entries) = (vec!["Action=SendMessageBatch".to_owned()], Vec::new());
        for index in 1..=rng.random_range(1..=12) {
            let (body, name, value) = (text(&mut rng), text(&mut rng), text(&mut rng));
            for (parameter, text) in [
                ("MessageBody", &body),
                ("MessageAttribute.1.Name", &name),
                ("MessageAttribute.1.Value.StringValue", &value),
            ] {
                let text = utf8_percent_encode(text, NON_ALPHANUMERIC);
                form.push(format!(
                    "SendMessageBatchRequestEntry.{index}.{parameter}={text}"
                ));
            }
            entries.push(
                json!({"MessageBody": body, "MessageAttributes": {name: {"StringValue": value}}}),
            );
        }
        form.shuffle(&mut rng);
        let json = json!({"QueueUrl": "/1/q", "Entries": entries});
        assert_same(&form.join("&"), &json.to_string());
    }
}

#[test]
fn damaged_forms_are_taken_whole_or_refused_in_brief_xml() {
    let mut rng = seeded();
    let markup = |xml: &str| xml.matches(['<', '>']).count();
    let render = |error: &Error| String::from_utf8(xml::error(error, "id")).unwrap();
    let expected = markup(&render(&Error::missing("x")));
    let (mut accepted, mut refused) = (0, 0);
    for _ in 0..30_000 {
        let mut form = CORPUS.choose(&mut rng).unwrap().0.as_bytes().to_vec();
        (0..rng.random_range(1..4)).for_each(|_| damage(&mut form, &PIECES, &mut rng));
        match post(&form) {
            Ok(request) => {
                accepted += 1;
                exercise(request);
            }
            Err(error) => {
                refused += 1;
                let xml = render(&error);
                assert!(error.kind.is_senders_fault(), "{xml}");
                assert!(xml.len() < 4_096 && message::is_allowed(&xml), "{xml}");
                assert_eq!(markup(&xml), expected, "{xml}");
            }
        }
    }
    assert!(
        accepted > 1_000 && refused > 1_000,
        "{accepted} accepted, {refused} refused"
    );
}
