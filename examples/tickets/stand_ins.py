"""Stands in for what a real shop rents: stand_ins.py [PORT [SECONDS THAT A TOKEN LASTS]]

It is the host of the page, an identity provider that believes every name, and a card provider
that declines more than 200.00. It listens on loopback only.
"""

import json
import sys
import time
import uuid
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import parse_qs, urlsplit

import jwt
from cryptography.hazmat.primitives.asymmetric import ec
from jwt.algorithms import ECAlgorithm

PORT = int(sys.argv[1]) if len(sys.argv) > 1 else 8000
LIFETIME = int(sys.argv[2]) if len(sys.argv) > 2 else 300
ISSUER = f"http://localhost:{PORT}"
KEY, KEY_NAME = ec.generate_private_key(ec.SECP256R1()), str(uuid.uuid4())
charges: dict[str, int] = {}


class Handler(BaseHTTPRequestHandler):
    def answer(self, text: str, media_type: str = "application/json", status: int = 200) -> None:
        self.send_response(status)
        self.send_header("Content-Type", media_type)
        self.end_headers()
        self.wfile.write(text.encode())

    def do_GET(self) -> None:
        url = urlsplit(self.path)
        if url.path == "/.well-known/openid-configuration":
            self.answer(json.dumps({"issuer": ISSUER, "jwks_uri": f"{ISSUER}/keys"}))
        elif url.path == "/keys":
            key = {**json.loads(ECAlgorithm.to_jwk(KEY.public_key())), "kid": KEY_NAME}
            self.answer(json.dumps({"keys": [key]}))
        elif url.path == "/token":
            user, end = parse_qs(url.query).get("user", ["guest"])[0], int(time.time()) + LIFETIME
            claims = {"iss": ISSUER, "aud": "tickets", "sub": user, "exp": end}
            self.answer(jwt.encode(claims, KEY, "ES256", {"kid": KEY_NAME}), "text/plain")
        elif url.path == "/charges":
            self.answer(json.dumps(charges))
        else:
            self.answer(Path(__file__).with_name("shop.html").read_text(), "text/html")

    def do_POST(self) -> None:
        cents = json.loads(self.rfile.read(int(self.headers["Content-Length"])))["cents"]
        if cents <= 20_000:
            charges[self.headers["Idempotency-Key"]] = cents
        self.answer("{}", status=200 if cents <= 20_000 else 402)


ThreadingHTTPServer(("127.0.0.1", PORT), Handler).serve_forever()
