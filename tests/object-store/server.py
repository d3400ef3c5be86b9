"""SeaweedFS on loopback, and a slow proxy with TLS in front of it that also plays STS."""

import hashlib
import hmac
import http.client
import json
import re
import ssl
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import quote

from processes import Processes, request, until

PORT, PROXY_PORT = 8333, 8443
BUCKET, KEY_ID, SECRET, TOKEN = "backups", "trial", "trial-secret", "token-of-the-pod"
ENDPOINT, PROXY = f"http://127.0.0.1:{PORT}", f"https://127.0.0.1:{PROXY_PORT}"
KEYS = {"AWS_ACCESS_KEY_ID": KEY_ID, "AWS_SECRET_ACCESS_KEY": SECRET}


def signed(method: str, path: str, query: str = "", body: bytes = b"") -> tuple[int, bytes]:
    """Sends a request with a signature of version 4. The keys of `query` must be sorted."""
    now = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())
    digest, scope = hashlib.sha256(body).hexdigest(), f"{now[:8]}/us-east-1/s3/aws4_request"
    headers = {"host": f"127.0.0.1:{PORT}", "x-amz-content-sha256": digest, "x-amz-date": now}
    names, lines = ";".join(headers), "".join(f"{k}:{v}\n" for k, v in headers.items())
    path = f"/{BUCKET}/{path}".rstrip("/")
    canonical = "\n".join([method, path, query, lines, names, digest]).encode()
    text = f"AWS4-HMAC-SHA256\n{now}\n{scope}\n{hashlib.sha256(canonical).hexdigest()}"
    key = f"AWS4{SECRET}".encode()
    for part in [*scope.split("/"), text]:
        key = hmac.digest(key, part.encode(), "sha256")
    headers["authorization"] = (
        f"AWS4-HMAC-SHA256 Credential={KEY_ID}/{scope},SignedHeaders={names},Signature={key.hex()}"
    )
    return request(PORT, method, f"{path}?{query}".rstrip("?"), body, headers)


def objects(prefix: str) -> dict[str, int]:
    """The length of each object."""
    found: dict[str, int] = {}
    token = ""
    while True:
        status, body = signed("GET", "", f"{token}list-type=2&prefix={quote(prefix, safe='')}")
        assert status == 200, body
        pairs = re.findall("<Key>(.*?)</Key>.*?<Size>(.*?)</Size>", body.decode())
        found.update((name, int(length)) for name, length in pairs)
        more = re.search("<NextContinuationToken>(.+?)</", body.decode())
        if not more:
            return found
        token = f"continuation-token={quote(more[1], safe='')}&"


class Server:
    def __init__(self, processes: Processes, weed: Path) -> None:
        self.processes, self.weed = processes, weed
        credentials = [{"accessKey": KEY_ID, "secretKey": SECRET}]
        identity = {"name": "trial", "credentials": credentials, "actions": ["Admin"]}
        (processes.root / "s3.json").write_text(json.dumps({"identities": [identity]}))
        (processes.root / "store").mkdir()
        self.start()

    def start(self) -> None:
        flags = (
            "-master.telemetry=false -ip=127.0.0.1 -ip.bind=127.0.0.1 -s3.ip.bind=127.0.0.1 "
            "-dir=store -master.volumeSizeLimitMB=256 -volume.max=100 -volume.minFreeSpace=0 "
            f"-s3 -s3.port={PORT} -s3.port.iceberg=0 -s3.config=s3.json"
        )
        sockets = [f"-{it}.localSocket={self.processes.root}/{it}.sock" for it in ("s3", "filer")]
        self.processes.start("server", self.weed, "server", *flags.split(), *sockets)
        until("the bucket", lambda: signed("PUT", "")[0] in (200, 409))
        until("a write", lambda: signed("PUT", "ready", body=bytes(100_000))[0] == 200)


class Proxy(BaseHTTPRequestHandler):
    """Sends 2 MB/s on each connection, and cuts every 20th answer short."""

    protocol_version = "HTTP/1.1"
    answer_count = cut_count = 0

    def log_message(self, format: str, *args: object) -> None:
        pass

    def do_POST(self) -> None:
        fields = {
            "AccessKeyId": KEY_ID,
            "SecretAccessKey": SECRET,
            "SessionToken": "",
            "Expiration": "2100-01-01T00:00:00Z",
        }
        text = "".join(f"<{name}>{value}</{name}>" for name, value in fields.items())
        for name in ("Credentials", "AssumeRoleWithWebIdentityResult", "Response"):
            text = f"<{name}>{text}</{name}>"
        is_known = f"WebIdentityToken={TOKEN}" in self.path
        body = text.encode() if is_known else b"unknown token"
        self.send_response(200 if is_known else 403)
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def do_GET(self) -> None:
        connection = http.client.HTTPConnection("127.0.0.1", PORT, timeout=30)
        connection.request("GET", self.path, headers=dict(self.headers))
        response = connection.getresponse()
        body = response.read()
        connection.close()
        self.send_response_only(response.status)
        for name, value in response.getheaders():
            if name.lower() not in ("content-length", "transfer-encoding"):
                self.send_header(name, value)
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        Proxy.answer_count += 1
        if Proxy.answer_count % 20 == 0:
            Proxy.cut_count += 1
            body, self.close_connection = body[: len(body) // 2], True
        for at in range(0, len(body), 20_000):
            self.wfile.write(body[at : at + 20_000])
            time.sleep(0.01)


class QuietServer(ThreadingHTTPServer):
    def handle_error(self, request: object, client_address: object) -> None:
        """The trial kills clients in the middle of their requests."""


def start_proxy(processes: Processes) -> None:
    """Its certificate is in proxy.pem."""
    arguments = (
        "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 1 -subj /CN=proxy "
        "-addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE "
        "-keyout proxy.key -out proxy.pem"
    )
    processes.run("openssl", *arguments.split())
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(processes.root / "proxy.pem", processes.root / "proxy.key")
    server = QuietServer(("127.0.0.1", PROXY_PORT), Proxy)
    server.socket = context.wrap_socket(server.socket, server_side=True)
    threading.Thread(target=server.serve_forever, daemon=True).start()
