"""From HTTP requests to rows, while members, gateway, consumer and database are killed."""

import os
import random
import shutil
import signal
import sys
import tempfile
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import psycopg
import pytest
from lab import MEMBERS, PORTS, ROOT, Lab, http, run, until
from test_feed import PURGES, pay, transfer


@pytest.fixture
def database(lab: Lab) -> Iterator[str]:
    programs, port = max(Path("/usr/lib/postgresql").glob("*/bin")), next(PORTS)
    user = ["setpriv", "--reuid=nobody"] if os.getuid() == 0 else []
    with tempfile.TemporaryDirectory() as data:
        if user:
            shutil.chown(data, "nobody")
        run(*user, programs / "initdb", "-N", "-U", "postgres", data, cwd=data)
        lab.start("database", *user, programs / "postgres", "-D", data, "-p", port, "-k", data)
        yield f"postgresql://postgres@127.0.0.1:{port}"
        lab.close()


def send_until(stop: threading.Event, url: str) -> range:
    """Repeats each payment with its key. A second execution would be answered with "exists"."""
    number = first = 10**6

    def is_paid() -> bool:
        answer = http.post(
            f"{url}/request", content=transfer(number), headers={"idempotency-key": str(number)}
        )
        assert answer.status_code >= 502 or answer.json() == {"is": "done"}
        return answer.is_success

    while not stop.is_set():
        until(is_paid)
        number += 1
    return range(first, number)


def test_table_and_ledger_agree(lab: Lab, database: str) -> None:
    lab.cluster("payments", PURGES)
    url, stop = lab.gateway(), threading.Event()
    lab.start(
        "consumer", sys.executable, ROOT / "examples/python/to_postgres.py", MEMBERS, database
    )

    def restart_ended() -> None:
        for name in [name for name, it in lab.processes.items() if it.poll() is not None]:
            lab.start(name)

    def rows() -> list[tuple[int, ...]]:
        restart_ended()
        try:
            with psycopg.connect(database) as connection:
                return list(
                    connection.execute("select id, payee, amount from transfers order by 1")
                )
        except psycopg.Error:
            return []

    pay(1, 1)
    victims = [*"012", "leader", "gateway", "consumer", "database"] * 3
    random.Random(1).shuffle(victims)
    with ThreadPoolExecutor() as pool:
        sent = pool.submit(send_until, stop, url)
        try:
            for step, victim in enumerate(victims):
                leader, batch = lab.leader(), pool.submit(pay, 2 + 3000 * step, 3001 + 3000 * step)
                time.sleep(0.1)
                if victim == "database":
                    # Ends all its processes at once, without a checkpoint.
                    lab.processes[victim].send_signal(signal.SIGQUIT)
                else:
                    lab.kill(leader if victim == "leader" else victim)
                batch.result()
                restart_ended()
                time.sleep(0.5)
        finally:
            stop.set()
    expected = [*range(2, 2 + 3000 * len(victims)), *sent.result()]
    until(lambda: len(rows()) >= len(expected))
    table = rows()
    assert [row[0] for row in table] == expected
    assert http.post(f"{url}/query", json={"op": "totals"}).json()["transfers"] == len(table)
    for account in range(1, 10):
        answer = http.post(f"{url}/query", json={"op": "balance", "account": account}).json()
        assert answer["balance"] == sum(row[2] for row in table if row[1] == account)
    assert list(lab.path.rglob("0-*.rec")) and not list(lab.path.rglob("0-0.rec")), "no purge"
    print(f"{len(table)} rows, {len(sent.result())} of them through HTTP, {len(victims)} kills")
