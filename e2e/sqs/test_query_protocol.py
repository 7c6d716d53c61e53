"""Forms and XML, as clients from before 2024 speak them."""

import base64
import contextlib
import hashlib
import http.client
import json
from typing import Any
from urllib.parse import urlencode
from xml.etree import ElementTree

import pytest
from cluster import Cluster, until
from deployment import Deployment

import sdk

TEXT = " <a>&amp; ]]> \"'\r\n\t+%41=é😀 "


def parse(text: str) -> ElementTree.Element:
    root = ElementTree.fromstring(text)
    for element in root.iter():
        namespace, element.tag = element.tag.split("}")
        assert namespace == "{http://queue.amazonaws.com/doc/2012-11-05/"
    return root


def call(cluster: Deployment, action: str, queue: str, method: str = "POST", **parameters: Any) -> Any:
    """Return the result's element, if there is one. In the names of parameters, `_` stands for a dot."""
    form = urlencode({"Action": action} | {name.replace("_", "."): value for name, value in parameters.items()})
    body, query = (form.encode(), "") if method == "POST" else (b"", f"?{form}")
    status, text = sdk.request(cluster, body, {}, method, f"/000000000000/{queue}{query}")
    root = parse(text)
    assert (status, root.tag) == (200, f"{action}Response"), text
    assert root.findtext("ResponseMetadata/RequestId")
    return root.find(f"{action}Result")


def texts(element: ElementTree.Element, path: str) -> list[str | None]:
    return [found.text for found in element.findall(path)]


def receive(cluster: Deployment, queue: str) -> Any:
    options = {"WaitTimeSeconds": 20, "AttributeName_1": "ApproximateReceiveCount", "MessageAttributeName": "All"}
    return until("a message comes", lambda: call(cluster, "ReceiveMessage", queue, **options).findall("Message"))[0]


@pytest.mark.parametrize("method", ["GET", "POST"])
def test_a_message_comes_back_unchanged(cluster: Deployment, name: str, method: str) -> None:
    call(cluster, "CreateQueue", "", method, QueueName=name)
    attribute = {"Name": "maß", "Value_DataType": "String", "Value_StringValue": TEXT}
    attribute = {f"MessageAttribute_1_{key}": value for key, value in attribute.items()}
    sent = call(cluster, "SendMessage", name, method, MessageBody=TEXT, **attribute)
    message = receive(cluster, name)
    assert texts(message, "Body") == texts(message, "MessageAttribute[Name='maß']/Value/StringValue") == [TEXT]
    assert texts(message, "MD5OfBody") == texts(sent, "MD5OfMessageBody") == [hashlib.md5(TEXT.encode()).hexdigest()]
    assert texts(message, "Attribute/*") == ["ApproximateReceiveCount", "1"]
    handle = message.findtext("ReceiptHandle")
    assert call(cluster, "ChangeMessageVisibility", name, method, ReceiptHandle=handle, VisibilityTimeout=0) is None
    call(cluster, "DeleteMessage", name, method, ReceiptHandle=receive(cluster, name).findtext("ReceiptHandle"))
    assert len(call(cluster, "ReceiveMessage", name, method)) == 0


def test_batches_have_a_result_for_each_entry(cluster: Deployment, sqs: Any, name: str) -> None:
    def batch(action: str, **good: Any) -> None:
        entries = {"1_Id": "good", "2_Id": "bad"} | {f"1_{key}": value for key, value in good.items()}
        result = call(cluster, action, name, **{f"{action}RequestEntry_{key}": value for key, value in entries.items()})
        assert texts(result, f"{action}ResultEntry/Id") == ["good"]
        assert texts(result, "BatchResultErrorEntry[SenderFault='true']/Id") == ["bad"]

    sqs.create_queue(QueueName=name)
    batch("SendMessageBatch", MessageBody="x", DelaySeconds=0)
    handle = receive(cluster, name).findtext("ReceiptHandle")
    batch("ChangeMessageVisibilityBatch", ReceiptHandle=handle, VisibilityTimeout=600)
    batch("DeleteMessageBatch", ReceiptHandle=handle)


def test_queues_are_managed(cluster: Deployment, name: str) -> None:
    dead = f"dead-{name}"
    call(cluster, "CreateQueue", "", QueueName=dead)
    urls = texts(call(cluster, "CreateQueue", "", QueueName=name, Tag_1_Key="a", Tag_1_Value="1"), "QueueUrl")
    assert urls == [f"https://{cluster.sqs_address}/000000000000/{name}"]
    arn = call(cluster, "GetQueueAttributes", dead, AttributeName="All").findtext("Attribute[Name='QueueArn']/Value")
    policy = json.dumps({"deadLetterTargetArn": arn, "maxReceiveCount": 1})
    call(cluster, "SetQueueAttributes", "", QueueUrl=urls[0], Attribute_Name="RedrivePolicy", Attribute_Value=policy)
    assert texts(call(cluster, "ListDeadLetterSourceQueues", dead), "QueueUrl") == urls
    assert texts(call(cluster, "GetQueueUrl", "", QueueName=name), "QueueUrl") == urls
    assert texts(call(cluster, "ListQueues", "", QueueNamePrefix=name, MaxResults=5), "QueueUrl") == urls
    call(cluster, "TagQueue", name, Tag_1_Key="<b>", Tag_1_Value=TEXT)
    call(cluster, "UntagQueue", name, TagKey_1="a")
    assert texts(call(cluster, "ListQueueTags", name), "Tag[Key='<b>']/Value") == [TEXT]
    call(cluster, "StartMessageMoveTask", "", SourceArn=arn, MaxNumberOfMessagesPerSecond=7)
    tasks = call(cluster, "ListMessageMoveTasks", "", SourceArn=arn)
    assert texts(tasks, "ListMessageMoveTasksResultEntry/MaxNumberOfMessagesPerSecond") == ["7"]
    call(cluster, "PurgeQueue", name)
    call(cluster, "DeleteQueue", name)
    assert len(call(cluster, "ListQueues", "", QueueNamePrefix=name)) == 0


def test_native_data_that_xml_cannot_hold_comes_in_base64(cluster: Deployment, sqs: Any, name: str) -> None:
    sqs.create_queue(QueueName=name)
    data = base64.b64encode(b"a\0b").decode()
    sdk.native(cluster, "Publish", queue=name, messages=[{"data": data, "headers": {"bad": "\x01", "good": "x"}}])
    message = receive(cluster, name)
    assert texts(message, "Body") == [data]
    assert texts(message, "MessageAttribute/Name") == ["good", "lockstep.encoding"]


@pytest.mark.parametrize(
    ("form", "code"),
    [
        (b"", "MissingAction"),
        (b"Action=<Publish>%00", "InvalidAction"),
        (b"Action=AddPermission", "AWS.SimpleQueueService.UnsupportedOperation"),
        (b"Action=PurgeQueue", "MissingParameter"),
        (b"Action=PurgeQueue&QueueUrl=missing", "AWS.SimpleQueueService.NonExistentQueue"),
        (b"Action=SendMessageBatch&QueueUrl=q&Entries=", "AWS.SimpleQueueService.EmptyBatchRequest"),
        (b"Action=ListQueues&MaxResults=many", "InvalidParameterValue"),
        (b"Action=ListQueues&Colour.1.x=red", "InvalidParameterValue"),
        (b"Action=CancelMessageMoveTask&TaskHandle=x", "InvalidParameterValue"),
        (b"Action=SendMessage&MessageBody=%ff", "MalformedQueryString"),
        (b"Action=ListQueues" + b"&a" * 100_000, "MalformedQueryString"),
        (b"Action=ListQueues&" + b"a." * 100, "MalformedQueryString"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_errors_are_xml(cluster: Deployment, form: bytes, code: str) -> None:
    status, text = sdk.request(cluster, form, {})
    assert (status, texts(parse(text), "Error[Type='Sender']/Code")) == (400, [code])


def test_an_oversized_body_is_refused_whether_announced_sent_or_chunked(cluster: Deployment) -> None:
    chunks = [b"x" * (1 << 20)] * 20
    for body, headers in [(b"", {"Content-Length": str(1 << 40)}), (b"".join(chunks), {}), (iter(chunks), {})]:
        status, text = sdk.request(cluster, body, headers)
        assert (status, texts(parse(text), "Error/Code")) == (413, ["RequestEntityTooLarge"])


def test_a_presigned_url_carries_the_token(cluster: Deployment) -> None:
    def status(parameters: dict[str, str]) -> int:
        headers = {"X-Amz-Security-Token": "", "User-Agent": "Mozilla/5.0"}
        return sdk.request(cluster, b"", headers, "GET", f"/?Action=ListQueues&{urlencode(parameters)}")[0]

    assert status({"X-Amz-Security-Token": cluster.admin.token}) == 200
    assert status({"X-Amz-Credential": f"{cluster.admin.token}/20260101/eu-west-1/sqs/aws4_request"}) == 200
    assert status({"X-Amz-Security-Token": "wrong"}) == status({}) == 403


def test_a_web_page_cannot_use_a_node_without_authentication(plain: Cluster) -> None:
    def status(headers: dict[str, str]) -> int:
        with contextlib.closing(http.client.HTTPConnection(plain.sqs_addresses[0], timeout=60)) as connection:
            connection.request("GET", "/?Action=ListQueues&X-Amz-Security-Token=any", headers=headers)
            return connection.getresponse().status

    assert status({}) == 200
    for browser in [{"Origin": "null"}, {"Sec-Fetch-Site": "cross-site"}, {"User-Agent": "Mozilla/5.0"}]:
        assert status(browser) == 403
        assert status(browser | {"Authorization": "AWS4-HMAC-SHA256 Credential=dummy"}) == 200
