"""End users with JWTs of an identity provider that the test runs."""

import base64
import hashlib
import hmac
import itertools
import json
import struct
import subprocess
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat
from lab import BIN, MEMBERS, Lab, http, metric, until
from provider import Provider, new_key
from shop import add_show, hold, orders_in, post, start_shop, stream
from websockets.exceptions import ConnectionClosed
from websockets.sync.client import connect
from websockets.typing import Subprotocol

import coracle

OVERVIEW = {"overview": {"show": 1}}


@pytest.fixture
def provider(lab: Lab) -> Iterator[Provider]:
    running = Provider(lab.path)
    yield running
    running.stop()


def gateway(lab: Lab, issuer: str, *flags: str, name: str = "gateway") -> str:
    audience = [] if any("--jwt-audience=" in it for it in flags) else ["--jwt-audience=shop"]
    common = ["--key-file=keys/web.key", "--jwt-ca=ca.pem", f"--jwt-issuer={issuer}"]
    return lab.gateway(*common, *audience, *flags, name=name)


def opened(lab: Lab, provider: Provider, *flags: str) -> str:
    start_shop(lab)
    url = gateway(lab, provider.url, *flags)
    add_show(url, provider.token("admin"))
    return url


def status(url: str, token: str) -> int:
    return post(f"{url}/query", token, OVERVIEW).status_code


def encoded(part: object) -> str:
    raw = part if isinstance(part, bytes) else json.dumps(part).encode()
    return base64.urlsafe_b64encode(raw).decode().rstrip("=")


def test_each_wrong_token_is_refused_with_its_cause(lab: Lab, provider: Provider) -> None:
    url, now, token = opened(lab, provider), time.time(), provider.token
    head, claims, signature = token().split(".")
    public = provider.keys["first"][0].public_key()
    as_secret = f"{encoded({'alg': 'HS256', 'kid': 'first'})}.{claims}"
    secret = public.public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo)
    mac = hmac.digest(secret, as_secret.encode(), hashlib.sha256)
    provider.keys |= {"foreign": (new_key("RS256"), "RS256")}
    provider.keys |= {"other padding": (provider.keys["first"][0], "PS256")}
    for wrong, cause in [
        (token(exp=now - 1), "has expired"),
        (token(exp=now - 600), "has expired"),
        (token(exp=None), "claim exp"),
        (token(exp="never"), "claim exp"),
        (token(nbf=now + 600), "not valid yet"),
        (token(aud="other"), 'claim aud is "other"'),
        (token(aud=["other", "shops"]), "claim aud"),
        (token(aud=None), "claim aud is null"),
        (token(iss=provider.url + "/"), "claim iss"),
        (token(iss=[provider.url]), "claim iss"),
        (token(iss=None), "claim iss"),
        (token(sub=None), "claim sub"),
        (token(sub=""), "claim sub"),
        (token(sub="s" * 251), "claim sub"),
        (token(typ="ID", azp="shop"), "ID token"),
        (token(header={"typ": "logout+jwt"}, events={}), "no access token"),
        (token(header={"crit": ["exp"]}), "crit"),
        (token(key="foreign"), "does not have the token's key"),
        (token(key="foreign", header={"kid": "first"}), "signature"),
        (token(key="other padding", header={"kid": "first"}), "signature"),
        (f"{head}.{token('bob').split('.')[1]}.{signature}", "signature"),
        (f"{head}.{claims}.", "signature"),
        (f"{encoded({'alg': 'none'})}.{claims}.", "no JWT"),
        (f"{as_secret}.{encoded(mac)}", "no JWT"),
        ("opaque-access-token", "no JWT"),
    ]:
        answer = post(f"{url}/query", wrong, OVERVIEW)
        assert (answer.status_code, cause in answer.json()["detail"]) == (401, True), answer.text
        assert http.get(f"{url}/feed", params={"access_token": wrong}).status_code == 401
    assert status(url, token(nbf=now + 30)) == 200
    assert 'refused a JWT: its claim aud is "other"' in lab.log("gateway")
    assert http.get(f"{url}/metrics", headers={"authorization": f"Bearer {token()}"}).is_error


def test_the_shapes_of_common_providers_work(lab: Lab, provider: Provider) -> None:
    opened(lab, provider)
    token, base = provider.token, provider.url
    provider.add_key("encrypts", use="enc", alg="RSA-OAEP")
    provider.published.append({"kty": "oct", "kid": "shared", "k": "AQAB"})
    provider.published.append({"kty": "AKP", "kid": "future", "alg": "ML-DSA-44", "pub": "AQAB"})
    provider.add_key("entra", alg=None, x5t="entra", x5c=["MIIC"], issuer=f"{base}/{{tenantid}}/v2")
    provider.add_key("a/b+c=")
    for algorithm in ["ES256", "ES384", "PS256", "RS512", "EdDSA"]:
        provider.add_key(algorithm, algorithm)
    roles = {"realm_access": {"roles": [f"role-number-{it}" for it in range(470)]}}
    shapes = {
        "keycloak": (f"{base}/realms/a", [], {"aud": ["shop", "account"], "azp": "shop"} | roles),
        "auth0": (f"{base}/", [], {"sub": "auth0|5f7c", "aud": ["shop", f"{base}/userinfo"]}),
        "entra": (f"{base}/9188/v2.0", [], {"key": "entra", "nbf": int(time.time()), "ver": "2.0"}),
        "google": (f"{base},accounts.test", [], {"iss": "accounts.test", "sub": "10769150350"}),
        "cognito": (
            f"{base}/eu-west-1_a",
            ["--jwt-audience-claim=client_id"],
            {"key": "a/b+c=", "aud": None, "client_id": "shop", "token_use": "access"},
        ),
    }
    for seat, (name, (issuer, flags, claims)) in enumerate(shapes.items()):
        url = gateway(lab, issuer, *flags, name=name)
        signed = token(**({"iss": issuer, "header": {"oiat": 1700000000}} | claims))  # type: ignore
        with stream(url, signed, "after=newest") as events:
            order = hold(url, signed, seat)
            assert next(orders_in(events)) == order
        assert order["customer"] == f"user:{claims.get('sub', 'ann')}"  # type: ignore
        offers = [Subprotocol("bearer"), Subprotocol(signed)]
        with connect(f"ws{url[4:]}/socket", subprotocols=offers, proxy=None) as socket:
            socket.send(f"1 query\n{json.dumps(OVERVIEW)}")
            assert (socket.subprotocol, socket.recv()[:5]) == ("bearer", "1 200")
        assert name != "keycloak" or len(signed) > 12_000
    url = gateway(lab, base, name="algorithms")
    for algorithm in ["ES256", "ES384", "PS256", "RS512", "EdDSA"]:
        assert status(url, token(key=algorithm)) == 200, algorithm
    assert status(url, token(key="encrypts")) == 401
    provider.add_key("Ed25519", "EdDSA", alg="Ed25519")
    text = f"{encoded({'alg': 'Ed25519', 'kid': 'Ed25519'})}.{token().split('.')[1]}"
    signature = provider.keys["Ed25519"][0].sign(text.encode())
    assert status(url, f"{text}.{encoded(signature)}") == 200
    url = gateway(lab, base, "--jwt-id-tokens", name="identities")
    assert [status(url, token(typ=it)) for it in ["ID", "Logout"]] == [200, 401]


def test_a_key_needs_no_name_and_the_last_one_can_be_withdrawn(
    lab: Lab, provider: Provider
) -> None:
    url = opened(lab, provider)
    provider.add_key("second", "EdDSA")
    text = f"{encoded({'alg': 'EdDSA'})}.{provider.token().split('.')[1]}"
    unnamed = f"{text}.{encoded(provider.keys['second'][0].sign(text.encode()))}"
    assert status(url, unnamed) == 200
    provider.published = [{"kty": "EC", "crv": "P-521", "kid": "new"}]
    # An unknown key makes the gateway read the keys again.
    assert status(url, provider.token(header={"kid": "unknown"})) == 401
    assert [status(url, it) for it in [unnamed, provider.token("bob")]] == [401, 401]


def test_keys_rotate_and_a_provider_that_is_down_logs_nobody_out(
    lab: Lab, provider: Provider
) -> None:
    url, old = opened(lab, provider, "--anonymous", "--jwt-refresh=2s"), provider.token()
    provider.add_key("second")
    assert status(url, provider.token(key="second")) == 200
    with stream(url, old, "after=newest") as events:
        provider.withdraw("first")
        until(lambda: status(url, old) == 401)
        hold(url, provider.token(key="second"), 1)
        assert "withdrawn" in next(it for it in events if it.event == "problem").data
    provider.stop()
    provider.add_key("third")
    assert [status(url, provider.token(key=it)) for it in ["second", "third"]] == [200, 503]
    assert http.get(f"{url}/health").is_success and metric(url, "gateway_jwt_keys_stale") == 1
    late = gateway(lab, provider.url, name="late")
    assert http.get(f"{late}/health").status_code == status(late, old) == 503
    provider.hangs = True
    provider.start()
    assert [status(url, provider.token(key=it)) for it in ["second", "third"]] == [200, 503]
    provider.hangs = False
    until(lambda: status(url, provider.token(key="third")) == 200)
    until(lambda: http.get(f"{late}/health").is_success)
    lab.kill("late")
    before, began = provider.fetches, time.monotonic()
    with ThreadPoolExecutor(50) as pool:
        forged = [provider.token(key="third", header={"kid": str(it)}) for it in range(100)]
        assert set(pool.map(lambda it: status(url, it), forged)) == {401}
    assert provider.fetches - before <= 2 + (time.monotonic() - began) / 2


def test_keys_come_from_a_file_in_json_or_pem(lab: Lab, provider: Provider) -> None:
    provider.stop()
    (lab.path / "public").write_text("\ufeff" + json.dumps({"keys": provider.published}))
    url = opened(lab, provider, "--jwt-keys=public")
    algorithms = ["RS256", "ES256", "EdDSA"]
    provider.keys |= {it: (new_key(it), it) for it in algorithms}
    publics = [provider.keys[it][0].public_key() for it in algorithms]
    texts = [it.public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo) for it in publics]
    (lab.path / "public").write_bytes(b"".join(texts).replace(b"\n", b"\r\n"))
    assert [status(url, provider.token(key=it)) for it in algorithms] == [200] * 3
    assert status(url, provider.token()) == 401
    (lab.path / "tokens").write_text("user:ann 0123456789abcdef")
    for flags, cause in [
        (["--jwt-issuer=a", "--jwt-audience=b", "--jwt-keys=tokens"], "tokens: it has 0 keys"),
        (["--jwt-issuer=a", "--jwt-audience=b"], "jwt.issuer=a: expected an address"),
        (["--jwt-issuer=a", "--jwt-keys=public"], "jwt.audience is missing"),
        (["--jwt-keys=public"], "jwt.issuer is missing"),
        (["--jwt-issuer=a", "--token-file=tokens"], "line 1: the name is reserved"),
    ]:
        command = [str(BIN / "coracle"), "gateway", MEMBERS, *flags]
        done = subprocess.run(command, cwd=lab.path, capture_output=True, text=True, timeout=30)
        assert cause in done.stderr


def test_a_stream_ends_with_its_token_and_goes_on_without_a_gap(
    lab: Lab, provider: Provider
) -> None:
    url, lasting = opened(lab, provider), provider.token()
    end = time.time() + 3
    brief = provider.token(exp=end)
    with (
        stream(url, brief, "after=0") as events,
        connect(f"ws{url[4:]}/socket?access_token={brief}", proxy=None) as socket,
    ):
        first = hold(url, brief, 1)
        *seen, problem = events
        assert end - 0.1 < time.time() < end + 2 and problem.json()["status"] == 401
        with pytest.raises(ConnectionClosed, match="expired"):
            socket.recv(2)
    assert status(url, brief) == 401 and list(orders_in(iter(seen))) == [first]
    missed = hold(url, lasting, 2)
    with stream(url, lasting, f"after={seen[-1].id}") as events:
        assert next(orders_in(events)) == missed


def test_no_user_gets_the_event_or_the_kept_answer_of_another(lab: Lab, provider: Provider) -> None:
    (lab.path / "tokens").write_text("ann 0123456789abcdef\nreports 0123456789abcdeg")
    url = opened(lab, provider, "--token-file=tokens")
    users = [provider.token(it) for it in ["ann", "bob", "reports"]]
    with stream(url, users[0], "after=0") as early, stream(url, users[1], "after=0") as other:
        orders = [hold(url, users[seat % 3], seat, key=str(seat // 3)) for seat in range(600)]
        assert list(itertools.islice(orders_in(early), 200)) == orders[0::3]
        assert list(itertools.islice(orders_in(other), 200)) == orders[1::3]
    with stream(url, users[2], "after=0") as late:
        assert list(itertools.islice(orders_in(late), 200)) == orders[2::3]
    with stream(url, "0123456789abcdeg", "after=oldest") as reports:
        assert list(itertools.islice(orders_in(reports), 600)) == orders
    assert hold(url, users[0], 0, key="0") == orders[0]
    same = {"hold": {"show": 1, "seats": [0]}}
    assert post(f"{url}/request", provider.token("eve"), same, "0").json() == {"Err": "conflict"}
    assert post(f"{url}/request", "0123456789abcdef", same, "0").json() == {"Err": "forbidden"}
    check_other_ways_to_read(lab, url, provider.token("eve"))


def check_other_ways_to_read(lab: Lab, url: str, token: str) -> None:
    """A user may send any bytes as a query, and a program with a key reads without a gateway."""
    read, headers = coracle._native.feed_query("0"), {"authorization": f"Bearer {token}"}
    page = http.post(f"{url}/query", content=read, headers=headers).content
    assert b"are_taken" in page and b"user:" not in page
    of_file = read[:-8] + struct.pack("<ii", 4, 0)
    wrapped = b"\x03\xc7caller\x00\x07readers" + read
    for body in [of_file, wrapped, b"\x04copy\norders", b"\x04row\norders\n1"]:
        assert http.post(f"{url}/query", content=body, headers=headers).status_code == 400
    assert http.get(f"{url}/feed?copy=orders", headers=headers).status_code == 403
    for name, count in [("payer", 600), ("reports", 1200)]:
        lines = lab.coracle("feed", MEMBERS, f"--key-file=keys/{name}.key").splitlines()
        assert len([json.loads(line)["event"] for line in lines]) == count
    with coracle.connect(MEMBERS, key_file=lab.path / "keys/payer.key") as payer:
        assert b"user:" not in payer.query(wrapped)
