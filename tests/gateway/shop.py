"""The ticket shop on three members with keys."""

import json
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import httpx
from httpx_sse import ServerSentEvent, connect_sse
from lab import Lab, http

SHOW = {"name": "Tosca", "seats": 10_000, "cents": 2_500, "hold_ms": 600_000}


def start_shop(lab: Lab) -> None:
    lab.coracle("keys", "init")
    for name, role in [("web", "gateway"), ("payer", "client"), ("reports", "client")]:
        lab.coracle("keys", "issue", name, "--role", role)
    lab.cluster("tickets", 'key_file = "keys/member-{id}.key"')


def post(url: str, token: str, body: object, key: str = "") -> httpx.Response:
    headers = {"authorization": f"Bearer {token}"} | ({"idempotency-key": key} if key else {})
    return http.post(url, json=body, headers=headers)


def add_show(url: str, token: str, **fields: object) -> None:
    answer = post(f"{url}/request", token, {"add_show": {"id": 1, "show": SHOW | fields}})
    assert answer.json() == {"Ok": "done"}


def hold(url: str, token: str, seat: int, key: str = "") -> Any:
    answer = post(f"{url}/request", token, {"hold": {"show": 1, "seats": [seat]}}, key)
    return answer.json()["Ok"]["order"]


@contextmanager
def stream(url: str, token: str, parameters: str) -> Iterator[Iterator[ServerSentEvent]]:
    with connect_sse(http, "GET", f"{url}/feed?access_token={token}&{parameters}") as feed:
        assert feed.response.status_code == 200, feed.response.read()
        yield (event for event in feed.iter_sse() if event.data)


def orders_in(events: Iterator[ServerSentEvent]) -> Iterator[Any]:
    payloads = (json.loads(event.data) for event in events if event.event == "message")
    return (payload["order"] for payload in payloads if "order" in payload)
