"""The ticket shop: its page in a browser, its workers, and the copies of its tables."""

import asyncio
import itertools
import json
import os
import shutil
import sqlite3
import sys
import threading
from contextlib import closing
from typing import Any

import pytest
from lab import MEMBERS, PORTS, ROOT, Lab, http, run, until
from selenium import webdriver
from shop import add_show, hold, orders_in, start_shop, stream

import coracle
import coracle.aio

EXAMPLE = ROOT / "examples/tickets"
ANN, ADMIN, REPORTS = "a" * 16, "b" * 16, "c" * 16


class Customer:
    def __init__(self, address: str) -> None:
        options = webdriver.ChromeOptions()
        options.arguments.extend(["--headless", "--no-sandbox", "--no-proxy-server"])
        options.add_argument("--window-size=800,800")
        options.add_argument("--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE localhost")
        service = webdriver.ChromeService(shutil.which("chromedriver") or "missing")
        self.page = webdriver.Chrome(options, service)
        self.page.get(address)
        until(lambda: len(self.texts("#seats label")) == 40)

    def close(self) -> None:
        self.page.quit()

    def texts(self, selector: str) -> Any:
        script = "return [...document.querySelectorAll(arguments[0])].map(it => it.innerText)"
        return self.page.execute_script(script, selector)

    def hold(self, *seats: int) -> None:
        for seat in seats:
            self.page.find_elements("css selector", "#seats label")[seat - 1].click()
        self.page.find_element("css selector", "form button").click()

    def buy(self) -> None:
        until(lambda: self.texts("#orders button"))
        self.page.find_element("css selector", "#orders button").click()

    def has_orders(self, *expected: tuple[str, str]) -> None:
        """Each is the seats and the status."""
        shown = (self.texts("#orders tr") for _ in itertools.count())
        until(lambda: tuple(tuple(row.split("\t")[:3:2]) for row in next(shown)) == expected)


def start_worker(lab: Lab, script: str, key: str, argument: str) -> None:
    variable = f"CORACLE_KEY_FILE=keys/{key}.key"
    lab.start(script, "env", variable, sys.executable, EXAMPLE / script, MEMBERS, argument)


def in_sql(lab: Lab, query: str) -> list[Any]:
    with closing(sqlite3.connect(lab.path / "orders.db")) as database:
        try:
            return database.execute(query).fetchall()
        except sqlite3.OperationalError:
            return []


def test_two_users_buy_seats_in_browsers_while_the_leader_is_killed(lab: Lab) -> None:
    site = f"http://localhost:{next(PORTS)}"
    lab.start("site", sys.executable, EXAMPLE / "stand_ins.py", site.split(":")[2], 4)
    start_shop(lab)
    flags = [f"--jwt-issuer={site}", "--jwt-audience=tickets", f"--origins={site}"]
    url = lab.gateway("--key-file=keys/web.key", *flags)
    until(lambda: http.get(f"{site}/token?user=admin").is_success)
    add_show(url, http.get(f"{site}/token?user=admin").text, seats=40)
    start_worker(lab, "payer.py", "payer", site)
    address = f"{site}/?gateway={url.split(':')[2]}&user="
    with closing(Customer(address + "ann")) as ann, closing(Customer(address + "<b>bob")) as bob:
        ann.hold(3, 4)
        ann.has_orders(("3, 4", "held"))
        leader = lab.leader()
        bob.hold(14)
        lab.kill(leader)
        ann.buy()
        bob.buy()
        ann.has_orders(("3, 4", "paid"))
        bob.has_orders(("14", "paid"))
        lab.start(leader)
        lab.kill(lab.leader())
        ann.hold(21)
        ann.has_orders(("21", "held"), ("3, 4", "paid"))
        until(lambda: bob.texts("#seats label:has(:disabled)") == ["3", "4", "14", "21"])
        bob.has_orders(("14", "paid"))
        assert "Welcome, <b>bob." in bob.texts("#state")[0]
        for name, customer in [("ann", ann), ("bob", bob)]:
            customer.page.save_screenshot(str(ROOT / f"target/gateway/tickets-{name}.png"))
        code = bob.texts("#orders td:last-child")[0]
    assert sorted(http.get(f"{site}/charges").json().values()) == [2_500, 5_000]
    start_worker(lab, "to_sql.py", "reports", "orders.db")
    until(lambda: ("user:<b>bob", code) in in_sql(lab, "select customer, code from orders"))


def opened(lab: Lab) -> str:
    """Without an identity provider, tokens may have the names of users."""
    start_shop(lab)
    (lab.path / "tokens").write_text(f"user:ann {ANN}\nuser:admin {ADMIN}\nreports {REPORTS}")
    url = lab.gateway("--key-file=keys/web.key", "--token-file=tokens")
    add_show(url, ADMIN)
    return url


def test_a_copy_under_load_and_the_events_after_it_have_each_order_once(lab: Lab) -> None:
    url = opened(lab)
    orders = [hold(url, ANN, seat)["id"] for seat in range(1_500)]
    load = threading.Thread(
        target=lambda: orders.extend(hold(url, ANN, seat)["id"] for seat in range(1_500, 3_000))
    )
    load.start()
    start_worker(lab, "to_sql.py", "reports", "orders.db")
    with stream(url, REPORTS, "copy=orders") as events:
        assert next(events).json() == ["orders"]
        rows = itertools.takewhile(lambda it: it.event == "row", events)
        streamed = [row.json()["key"] for row in rows]
        assert 1_500 <= len(streamed) < 3_000
        streamed += [it["id"] for it in itertools.islice(orders_in(events), 3_000 - len(streamed))]
    load.join()
    assert sorted(streamed) == sorted(orders)
    until(lambda: sorted(it[0] for it in in_sql(lab, "select id from orders")) == sorted(orders))

    async def count() -> int:
        key_file = lab.path / "keys/reports.key"
        async with await coracle.aio.connect(MEMBERS, key_file=key_file) as cluster:
            return len([row async for row in coracle.AsyncCopy(cluster, "orders")])

    assert asyncio.run(count()) == 3_000
    with coracle.connect(MEMBERS, key_file=lab.path / "keys/reports.key") as cluster:
        rest = iter(coracle.Copy(cluster, "orders"))
        next(rest)
        lab.kill(*"012")
        for member in "012":
            lab.start(member)
        lab.leader()
        with pytest.raises(coracle.CopyLost):
            list(rest)


def test_an_operator_prints_rows_by_table_and_key(lab: Lab) -> None:
    order = hold(opened(lab), ANN, 7)
    lab.coracle("keys", "issue", "olga", "--role", "operator")

    def rows(*words: str, key: str = "olga") -> list[Any]:
        lines = lab.coracle("rows", MEMBERS, *words, f"--key-file=keys/{key}.key").splitlines()
        return [json.loads(line)["value"] for line in lines]

    assert rows("orders", order["id"]) == rows("orders") == [order]
    assert rows("taken", "[1, 7]") == [order["id"]]
    for words, key, cause in [
        (["orders", "1"], "olga", "orders has no row 1"),
        (["orders", "one"], "olga", "expected the digits of u64"),
        (["order"], "olga", "expected one of shows, taken, orders"),
        (["orders"], "payer", "may_copy"),
    ]:
        with pytest.raises(AssertionError, match=cause):
            rows(*words, key=key)


TYPESCRIPT = """
import createClient from "openapi-fetch";
import type { paths } from "./shop.js";

const headers = { Authorization: `Bearer ${process.argv[3]}` };
const shop = createClient<paths>({ baseUrl: process.argv[2], headers });
const held = await shop.POST("/request", { body: { hold: { show: 1, seats: [1] } } });
const reply = held.data && "Ok" in held.data ? held.data.Ok : "done";
if (reply === "done" || !("order" in reply)) throw new Error(JSON.stringify(held));
const bought = await shop.POST("/request", { body: { buy: { order: reply.order.id } } });
console.log(JSON.stringify(bought.data));
"""
PYTHON = """
import sys

from shop import AuthenticatedClient
from shop.api.default import request
from shop.models import CommandHold, CommandHoldFields

client = AuthenticatedClient(sys.argv[1], token=sys.argv[2], httpx_args={"trust_env": False})
body = CommandHold(hold=CommandHoldFields(show=1, seats=[2]))
print(request.sync(client=client, body=body))
"""


def test_generated_clients_buy_seats_and_refuse_a_misspelt_field(lab: Lab) -> None:
    url, tools = opened(lab), ROOT / "target/gateway/typescript"
    description = http.get(f"{url}/openapi.json", headers={"authorization": f"Bearer {ANN}"})
    (lab.path / "shop.json").write_text(description.text)
    (lab.path / "node_modules").symlink_to(tools / "node_modules")
    for name in ["package.json", "tsconfig.json"]:
        shutil.copy(tools / name, lab.path)
    path = f"{tools / 'node_modules/.bin'}:{os.environ['PATH']}"

    def tool(*words: object) -> str:
        return run(*words, cwd=lab.path, env=os.environ | {"PATH": path})

    tool("openapi-typescript", "shop.json", "--output", "shop.d.ts")
    flags = ["--path=shop.json", "--meta=none", "--output-path=shop", "--fail-on-warning"]
    tool("openapi-python-client", "generate", *flags)
    for file, text, check, program, expected in [
        ("main.ts", TYPESCRIPT, ["tsc"], "tsx", '"status":"paying"'),
        ("main.py", PYTHON, ["mypy", "--follow-imports=silent", "main.py"], "python", "'held'"),
    ]:
        (lab.path / file).write_text(text)
        tool(*check)
        assert expected in tool(program, file, url, ANN)
        (lab.path / file).write_text(text.replace("seats", "saets"))
        with pytest.raises(AssertionError, match="saets"):
            tool(*check)
