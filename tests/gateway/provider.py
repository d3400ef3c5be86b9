"""An identity provider on loopback, which a test can change and stop."""

import json
import ssl
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import jwt
import trustme
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from lab import PORTS


def new_key(algorithm: str) -> Any:
    if algorithm == "EdDSA":
        return ed25519.Ed25519PrivateKey.generate()
    if algorithm.startswith("ES"):
        return ec.generate_private_key(ec.SECP256R1() if algorithm == "ES256" else ec.SECP384R1())
    return rsa.generate_private_key(65537, 2048)


class Provider:
    """Serves `published` over TLS. Its authority is in the file `ca.pem` of `directory`."""

    def __init__(self, directory: Path) -> None:
        self.port, self.authority = next(PORTS), trustme.CA()
        self.authority.cert_pem.write_to_path(directory / "ca.pem")
        self.url = f"https://127.0.0.1:{self.port}"
        self.keys: dict[str, tuple[Any, str]] = {}
        self.published: list[dict[str, Any]] = []
        self.fetches = 0
        self.hangs = False
        self.server: ThreadingHTTPServer | None = None
        self.add_key("first")
        self.start()

    def add_key(self, name: str, algorithm: str = "RS256", **fields: Any) -> None:
        """A field with the value None is left out."""
        key = new_key(algorithm)
        self.keys[name] = (key, algorithm)
        public = json.loads(jwt.get_algorithm_by_name(algorithm).to_jwk(key.public_key()))
        public |= {"kid": name, "use": "sig", "alg": algorithm, "key_ops": None} | fields
        self.published.append({field: it for field, it in public.items() if it is not None})

    def withdraw(self, name: str) -> None:
        self.published = [it for it in self.published if it["kid"] != name]

    def token(
        self, user: str = "ann", key: str = "first", header: Any = None, **claims: Any
    ) -> str:
        """A claim with the value None is left out."""
        claims = {"iss": self.url, "aud": "shop", "sub": user, "exp": time.time() + 600} | claims
        body = json.dumps({name: it for name, it in claims.items() if it is not None}).encode()
        private, algorithm = self.keys[key]
        return jwt.PyJWS().encode(body, private, algorithm, {"kid": key} | (header or {}))

    def start(self) -> None:
        provider = self

        class Handler(BaseHTTPRequestHandler):
            def do_GET(self) -> None:
                while provider.hangs:
                    time.sleep(0.1)
                is_description = self.path.endswith("/.well-known/openid-configuration")
                provider.fetches += not is_description
                keys = {"keys": provider.published}
                body = json.dumps({"jwks_uri": f"{provider.url}/keys"} if is_description else keys)
                self.send_response(404 if "//" in self.path else 200)
                self.send_header("Content-Length", str(len(body)))
                self.end_headers()
                self.wfile.write(body.encode())

        context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
        self.authority.issue_cert("127.0.0.1").configure_cert(context)
        self.server = ThreadingHTTPServer(("127.0.0.1", self.port), Handler)
        self.server.socket = context.wrap_socket(self.server.socket, server_side=True)
        threading.Thread(target=self.server.serve_forever, daemon=True).start()

    def stop(self) -> None:
        self.hangs = False
        if self.server:
            self.server.shutdown()
            self.server.server_close()
        self.server = None
