"""What is particular to one library, and the examples as projects outside this repository."""

import asyncio
import os
import shutil
import sys
from collections.abc import Callable
from pathlib import Path

import pytest
from agents import BUILT, JAR, JAVA, Agent
from lab import BIN, MEMBERS, ROOT, Lab, http, run
from test_scenarios import FILES

import coracle.aio


def test_c_and_python_with_a_service_on_bytes(lab: Lab) -> None:
    lab.cluster("coracle node", FILES + 'term_length = "1m"')
    assert run(BUILT / "hello", MEMBERS) == "hello\n"
    run(BUILT / "calls", MEMBERS)
    assert run(sys.executable, ROOT / "examples/python/hello.py", MEMBERS) == "hello\none\ntwo\n"
    for name in ["test_connection", "test_aio"]:
        script = ROOT / f"crates/python/tests/{name}.py"
        run(sys.executable, script, env={**os.environ, "MEMBERS": MEMBERS})


def test_asyncio_has_keys_and_subscriptions(lab: Lab) -> None:
    async def call() -> None:
        async with await coracle.aio.connect(MEMBERS) as cluster:
            events, command = await cluster.subscribe(["added"]), b'{"amount":4,"recipient":1}'
            assert await events.read(0.01) == []
            answers = await asyncio.gather(*(cluster.request(command, key="k") for _ in range(3)))
            assert answers == [b'{"count":1,"sum":4}'] * 3
            number = await cluster.send(command, key=b"k")
            assert await cluster.receive() == coracle.Answer(number, answers[0])
            [event] = await events.read()
            assert (event.payload, event.place) == (b'{"amount":4}', events.place)
            assert await cluster.key_wait() == 0
            assert events.filled_count == 0

    lab.cluster("tally", FILES)
    asyncio.run(call())


def test_java_survives_misuse_and_polls_without_garbage(
    lab: Lab, start: Callable[[str], Agent]
) -> None:
    lab.cluster("tally", FILES)
    agent = start("java")
    assert [agent.connect(), agent("pipeline 1000").isdigit()] == ["ok", True]
    assert int(agent("pipeline 100000")) < 100_000
    assert [agent.connect("recipient=1"), agent("misuse")] == ["ok", "ok"]


@pytest.mark.skipif(BIN.name != "debug", reason="only a debug build panics on request")
def test_a_panic_in_java_is_an_exception(lab: Lab, start: Callable[[str], Agent]) -> None:
    lab.cluster("tally", FILES)
    agent = start("java")
    assert [agent.connect(), agent("panic"), agent("add - 1")] == ["ok", "Failed", "1"]


def test_the_own_codec_is_chosen_by_an_option(lab: Lab) -> None:
    lab.cluster("tally", FILES)
    five = (5).to_bytes(4, "little")
    with coracle.connect(MEMBERS, own_codec=True) as own, coracle.connect(MEMBERS) as usual:
        answers = [own.request(five, key="k"), own.request(five, key="k"), own.request(five)]
        assert [int.from_bytes(it, "little") for it in answers] == [5, 5, 10]
        assert [own.request(b'{"amount":1}'), usual.request(five)] == [b"error: invalid"] * 2
        assert own.query(b"null") == b'{"count":2,"sum":10}'


def test_a_maven_project_needs_only_the_jar_and_generates_its_types(lab: Lab) -> None:
    lab.cluster("tally", FILES)
    project = shutil.copytree(ROOT / "examples/java-client", lab.path / "project")
    (project / "openapi.json").write_text(http.get(f"{lab.gateway()}/openapi.json").text)
    # Fetched by `.ci/clients`, because this test has no network.
    maven = ["mvn", "--batch-mode", "--quiet", "--offline"]
    run(*maven, "compile", "dependency:copy-dependencies", cwd=project)
    only_jar = run(JAVA, "-cp", f"{JAR}:target/classes", "Hello", MEMBERS, cwd=project)
    assert only_jar == '{"count":1,"sum":5}\n'
    classes = "target/dependency/*:target/classes"
    typed = run("java", "-cp", classes, "TypedTally", MEMBERS, cwd=project)
    assert typed == "sum 8\nreceipt 3\nevent 3\n"


def test_a_cmake_project_needs_only_the_installed_library(lab: Lab, tmp_path: Path) -> None:
    lab.cluster("tally", FILES)
    prefix = tmp_path / "prefix"
    shutil.copytree(ROOT / "crates/c/include", prefix / "include")
    (prefix / "lib/cmake/coracle_client").mkdir(parents=True)
    shutil.copy(ROOT / "crates/c/coracle_client-config.cmake", prefix / "lib/cmake/coracle_client")
    shutil.copy(BIN / "libcoracle_client.so", prefix / "lib")
    project = shutil.copytree(ROOT / "examples/cpp", tmp_path / "project")
    settings = [f"-DCMAKE_PREFIX_PATH={prefix}", "-DCMAKE_CXX_STANDARD=17"]
    run("cmake", "-B", "build", *settings, "-DCMAKE_CXX_FLAGS=-Wall -Wextra -Werror", cwd=project)
    run("cmake", "--build", "build", cwd=project)
    assert run(project / "build/hello", MEMBERS) == '{"count":1,"sum":5}\n'
