"""An admission webhook that adds a registry to images, and refuses pods without the label `team`.

Usage: mirror_webhook.py ADDRESS PORT CERTIFICATE KEY
"""

import base64
import json
import ssl
import sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

# The machines have the images under this name too, so nothing is pulled.
REGISTRY = "docker.io/library/"


def admit(workload: dict[str, Any]) -> dict[str, Any]:
    """Judge a pod, or an object with a pod template."""
    pod, path = (workload, "") if workload["kind"] == "Pod" else (workload["spec"]["template"], "/spec/template")
    if "team" not in pod["metadata"].get("labels", {}):
        return {"allowed": False, "status": {"message": "every pod needs the label team"}}
    patch = [
        {"op": "replace", "path": f"{path}/spec/{field}/{index}/image", "value": REGISTRY + container["image"]}
        for field in ("initContainers", "containers")
        for index, container in enumerate(pod["spec"].get(field, []))
        if "/" not in container["image"]
    ]
    return {"allowed": True, "patchType": "JSONPatch", "patch": base64.b64encode(json.dumps(patch).encode()).decode()}


class Handler(BaseHTTPRequestHandler):
    """Answers AdmissionReviews."""

    protocol_version = "HTTP/1.1"

    def do_POST(self) -> None:
        """Answer one."""
        review = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        request = review.pop("request")
        body = json.dumps({**review, "response": {"uid": request["uid"], **admit(request["object"])}}).encode()
        self.send_response(200)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


if __name__ == "__main__":
    address, port, certificate, key = sys.argv[1:]
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(certificate, key)
    server = ThreadingHTTPServer((address, int(port)), Handler)
    server.socket = tls.wrap_socket(server.socket, server_side=True)
    server.serve_forever()
