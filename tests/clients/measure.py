"""Measures the clients of all languages in turn, against the same three synced members."""

import os
import statistics
import tempfile
import time
from contextlib import closing
from pathlib import Path

from agents import LANGUAGES, Agent
from lab import Lab

ROUNDS, COMMANDS, ROUND_TRIPS = 5, 1_000_000, 1_000


def cpu_seconds(agent: Agent) -> float:
    fields = Path(f"/proc/{agent.process.pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def measure(agent: Agent) -> tuple[float, float, float]:
    """Commands a second, then microseconds of CPU time for each, and of the median round trip."""
    assert agent.connect() == "ok"
    cpu, began = cpu_seconds(agent), time.monotonic()
    result = agent(f"pipeline {COMMANDS}")
    took, cpu = time.monotonic() - began, cpu_seconds(agent) - cpu
    assert result == "ok" or result.isdigit(), result
    median = int(agent(f"round-trips {ROUND_TRIPS}"))
    assert agent("close") == "ok"
    return COMMANDS / took, cpu * 1e6 / COMMANDS, median / 1e3


def main() -> None:
    with tempfile.TemporaryDirectory() as path, closing(Lab(Path(path))) as lab:
        lab.cluster("tally")
        agents = {it: Agent(it, is_checked=False) for it in [*LANGUAGES, "aeron"]}
        # The first round warms up.
        rounds = [{it: measure(agents[it]) for it in agents} for _ in range(1 + ROUNDS)][1:]
        print("| client | commands a second | CPU time for each | median round trip |")
        for language, agent in agents.items():
            columns = zip(*(it[language] for it in rounds), strict=True)
            rate, cpu, median = map(statistics.median, columns)
            print(f"| {language} | {rate:,.0f} | {cpu:.2f} us | {median:.0f} us |")
            agent.finish()


if __name__ == "__main__":
    main()
