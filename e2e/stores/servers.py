"""What stands in for the clouds beside Azurite: Google Cloud Storage, two token services, a proxy, S3, and web pages.

Invariant: each listens on the loopback interface, and the proxy connects nowhere else.
"""

import base64
import contextlib
import hashlib
import json
import select
import socket
import ssl
import subprocess
import threading
import time
import uuid
from collections.abc import Iterator
from datetime import UTC, datetime
from email.utils import format_datetime
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any, ClassVar
from urllib.parse import parse_qsl, unquote, urlsplit
from xml.etree import ElementTree
from xml.sax.saxutils import escape

BUCKET = "backups"
PROXY_USER = "user:password"
# What a pod's workload identity starts from, on each cloud.
FEDERATED_TOKEN = "token-of-the-service-account"
METADATA_TOKEN = "token-of-the-metadata-server"
# Google's minimum for all parts of an upload but the last.
_MIN_PART = 5 << 20
# Google may end a page early. So few make a client follow the continuation token.
_PAGE = 1

Answer = tuple[int, bytes, dict[str, str]]


def _encode(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


def _xml(root: str, content: str, status: int = 200) -> Answer:
    text = f'<?xml version="1.0" encoding="UTF-8"?><{root}>{content}</{root}>'
    return status, text.encode(), {"Content-Type": "application/xml"}


def _error(status: int, code: str) -> Answer:
    return _xml("Error", f"<Code>{code}</Code>", status)


def _etag(data: bytes) -> str:
    return f'"{hashlib.sha256(data).hexdigest()[:32]}"'


def _token(token: str) -> Answer:
    return 200, json.dumps({"access_token": token, "expires_in": 3600, "token_type": "Bearer"}).encode(), {}


def entra_token() -> str:
    """Return a token that Azurite accepts. It checks the claims, but no signature."""
    now = int(time.time())
    claims = {"aud": "https://storage.azure.com", "iss": "https://sts.windows.net/tenant/"}
    parts = [{"alg": "RS256", "typ": "JWT"}, claims | {"iat": now - 60, "nbf": now - 60, "exp": now + 3600}]
    return ".".join([*(_encode(json.dumps(part).encode()) for part in parts), "unsigned"])


class Handler(BaseHTTPRequestHandler):
    """Answers each request with what `answer` returns."""

    protocol_version = "HTTP/1.1"

    def answer(self, _body: bytes) -> Answer:
        """Return the same page for every address, as a web console or a filtering proxy does."""
        return 200, b"<html><body>Please sign in</body></html>", {"Content-Type": "text/html"}

    def _serve(self) -> None:
        status, body, headers = self.answer(self.rfile.read(int(self.headers.get("Content-Length", 0))))
        self.send_response(status)
        for name, value in (headers | {"Content-Length": str(len(body))}).items():
            self.send_header(name, value)
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(body)

    do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = _serve  # noqa: N815 - http.server's names


class Website(Handler):
    """Has a page at the bucket's own address, and nothing below it."""

    def answer(self, body: bytes) -> Answer:
        """Deny other paths exactly as a store does, like a site that is served from a bucket."""
        is_index = urlsplit(self.path).path.strip("/") == BUCKET
        return super().answer(body) if is_index else _error(404, "NoSuchKey")


class EmptyS3(Handler):
    """A bucket of S3 without objects."""

    def answer(self, _body: bytes) -> Answer:
        """List nothing."""
        return _xml("ListBucketResult", f"<Name>{BUCKET}</Name><KeyCount>0</KeyCount><IsTruncated>false</IsTruncated>")


class Flaky(Handler):
    """Serves one file as all three stores do, but ends each download after a few bytes."""

    data = hashlib.shake_128().digest(30_000)
    bytes_per_request = 1_000

    def etag(self, _start: int) -> str:
        """Name the version that a download from this offset gets."""
        return _etag(self.data)

    def do_GET(self) -> None:
        """Promise the rest of the file, and send a part of it."""
        asked, size = self.headers["Range"], len(self.data)
        start = int(asked.removeprefix("bytes=").partition("-")[0]) if asked else 0
        self.send_response(206 if asked else 200)
        if asked:
            self.send_header("Content-Range", f"bytes {start}-{size - 1}/{size}")
        self.send_header("Content-Length", str(size - start))
        self.send_header("ETag", self.etag(start))
        self.send_header("Last-Modified", format_datetime(datetime.fromtimestamp(0, UTC), usegmt=True))
        self.end_headers()
        self.wfile.write(self.data[start : start + self.bytes_per_request])
        self.close_connection = True


class Overwritten(Flaky):
    """Its file gets another version in the middle of the download."""

    def etag(self, start: int) -> str:
        """Change halfway."""
        return super().etag(start) if start < len(self.data) // 2 else _etag(b"another")


class Tokens(Handler):
    """GKE's metadata server, and the token endpoint of Microsoft Entra."""

    def answer(self, body: bytes) -> Answer:
        """Give a token to a request in the documented form."""
        path = urlsplit(self.path).path
        if path == "/computeMetadata/v1/instance/service-accounts/default/token":
            return _token(METADATA_TOKEN) if self.headers["Metadata-Flavor"] == "Google" else (403, b"", {})
        expected = {
            "client_id": "client",
            "client_assertion_type": "urn:ietf:params:oauth:client-assertion-type:jwt-bearer",
            "client_assertion": FEDERATED_TOKEN,
            "scope": "https://storage.azure.com/.default",
            "grant_type": "client_credentials",
        }
        # From the request line, because http.server drops a second slash from `path`.
        is_right = self.requestline.startswith("POST /tenant/oauth2/v2.0/token ")
        return _token(entra_token()) if is_right and dict(parse_qsl(body.decode())) == expected else (400, b"", {})


class Google(Handler):
    """One bucket behind the XML API: https://cloud.google.com/storage/docs/xml-api/overview."""

    # The private key of the only service account.
    key: ClassVar[Path]
    objects: ClassVar[dict[str, tuple[bytes, datetime]]] = {}
    uploads: ClassVar[dict[str, dict[str, bytes]]] = {}

    def answer(self, body: bytes) -> Answer:
        """Check the caller and the bucket, and carry the request out."""
        url = urlsplit(self.path)
        bucket, _, name = unquote(url.path).removeprefix("/").partition("/")
        query = dict(parse_qsl(url.query, keep_blank_values=True))
        if not self._is_authorized():
            return _error(401, "AuthenticationRequired")
        if bucket != BUCKET:
            return _error(404, "NoSuchBucket")
        if self.command in ("PUT", "POST") and "Content-Length" not in self.headers:
            return _error(411, "MissingContentLength")
        if "uploads" in query or "uploadId" in query:
            return self._upload(name, query, body)
        return self._object(name) if name else self._list(query)

    def _is_authorized(self) -> bool:
        token = self.headers.get("Authorization", "").removeprefix("Bearer ")
        if token.count(".") != 2:
            return token == METADATA_TOKEN
        # A JWT that the service account has signed itself. RS256 is deterministic.
        message, _, signature = token.rpartition(".")
        signed = subprocess.check_output(["openssl", "dgst", "-sha256", "-sign", self.key], input=message.encode())
        claims = json.loads(base64.urlsafe_b64decode(message.partition(".")[2] + "=="))
        has_scope = claims["scope"] == "https://www.googleapis.com/auth/cloud-platform"
        return signature == _encode(signed) and has_scope and claims["exp"] > time.time()

    def _object(self, name: str) -> Answer:
        if name not in self.objects:
            return _error(404, "NoSuchKey")
        if self.command == "DELETE":
            del self.objects[name]
            return 204, b"", {}
        data, saved = self.objects[name]
        return 200, data, {"ETag": _etag(data), "Last-Modified": format_datetime(saved, usegmt=True)}

    def _upload(self, name: str, query: dict[str, str], body: bytes) -> Answer:
        if "uploads" in query:
            self.uploads[upload := uuid.uuid4().hex] = {}
            return _xml("InitiateMultipartUploadResult", f"<UploadId>{upload}</UploadId>")
        if query["uploadId"] not in self.uploads:
            return _error(404, "NoSuchUpload")
        if self.command == "PUT":
            self.uploads[query["uploadId"]][query["partNumber"]] = body
            return 200, b"", {"ETag": _etag(body)}
        received = self.uploads.pop(query["uploadId"])
        if self.command == "DELETE":
            return 204, b"", {}
        listed = ElementTree.fromstring(body).findall("Part")
        parts = [received.get(part.findtext("PartNumber", ""), b"") for part in listed]
        is_valid = [part.findtext("ETag") for part in listed] == list(map(_etag, parts))
        if not is_valid or any(len(part) < _MIN_PART for part in parts[:-1]):
            return _error(400, "InvalidPart")
        self.objects[name] = (data := b"".join(parts), datetime.now(UTC))
        return _xml("CompleteMultipartUploadResult", f"<ETag>{_etag(data)}</ETag>")

    def _list(self, query: dict[str, str]) -> Answer:
        if query.get("list-type") != "2" or query.get("delimiter") != "/":
            return _error(400, "InvalidArgument")
        prefix = query.get("prefix", "")
        below = (name.removeprefix(prefix) for name in self.objects if name.startswith(prefix))
        names = sorted({prefix + "".join(name.partition("/")[:2]) for name in below})
        names = [name for name in names if name > query.get("continuation-token", "")]
        content = f"<IsTruncated>{json.dumps(len(names) > _PAGE)}</IsTruncated>"
        if len(names) > _PAGE:
            content += f"<NextContinuationToken>{escape(names[_PAGE - 1])}</NextContinuationToken>"
        for name in names[:_PAGE]:
            if name.endswith("/"):
                content += f"<CommonPrefixes><Prefix>{escape(name)}</Prefix></CommonPrefixes>"
            else:
                data, saved = self.objects[name]
                content += f"<Contents><Key>{escape(name)}</Key><Size>{len(data)}</Size>"
                content += f"<LastModified>{saved:%Y-%m-%dT%H:%M:%S.%fZ}</LastModified></Contents>"
        return _xml("ListBucketResult", content)


class Proxy(Handler):
    """Tunnels to ports of 127.0.0.1, for those who know the password. It refuses plain requests."""

    tunnels: ClassVar[list[str]] = []

    def answer(self, _body: bytes) -> Answer:
        """Refuse."""
        return 403, b"", {}

    def do_CONNECT(self) -> None:
        """Pass bytes on in both directions, until one side closes."""
        self.close_connection = True
        host, _, port = self.path.partition(":")
        credentials = f"Basic {base64.b64encode(PROXY_USER.encode()).decode()}"
        if host != "127.0.0.1" or self.headers["Proxy-Authorization"] != credentials:
            self.send_error(407)
            return
        self.tunnels.append(self.path)
        with socket.create_connection((host, int(port))) as server, contextlib.suppress(ConnectionError):
            self.send_response(200)
            self.end_headers()
            other = {server: self.connection, self.connection: server}
            while True:
                for source in select.select(list(other), [], [])[0]:
                    if not (data := source.recv(1 << 16)):
                        return
                    other[source].sendall(data)


@contextlib.contextmanager
def serve(handler: type[Handler], tls: ssl.SSLContext | None = None) -> Iterator[str]:
    """Run a server, and yield its `127.0.0.1:PORT`."""
    server: Any = ThreadingHTTPServer(("127.0.0.1", 0), handler)
    if tls:
        server.socket = tls.wrap_socket(server.socket, server_side=True, do_handshake_on_connect=False)
    threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
    with server:
        try:
            yield f"127.0.0.1:{server.server_port}"
        finally:
            server.shutdown()
