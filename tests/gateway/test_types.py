"""The types of a service in `/openapi.json`, and clients that generators make of them."""

import shutil
import sys

import pytest
from lab import ROOT, Lab, http, run
from test_calls import bearer, write_tokens
from test_feed import pay

TYPESCRIPT = """
import createClient from "openapi-fetch";
import type { paths } from "./ledger.js";

const ledger = createClient<paths>({ baseUrl: process.argv[2] });
await ledger.POST("/request", { body: { op: "open", first: 500, count: 1 } });
const { data } = await ledger.POST("/query", { body: { op: "balance", account: 500 } });
console.log(data?.is === "balance" ? `balance ${data.balance}` : data);
"""
PYTHON = """
import sys

from ledger import Client
from ledger.api.default import query
from ledger.models import AnswerBalance, ReadBalance, ReadBalanceOp

client = Client(sys.argv[1], httpx_args={"trust_env": False})
answer = query.sync(client=client, body=ReadBalance(op=ReadBalanceOp.BALANCE, account=1))
assert isinstance(answer, AnswerBalance)
print("balance", answer.balance)
"""


def describe_ledger(lab: Lab) -> str:
    lab.cluster("payments")
    url = lab.gateway()
    (lab.path / "ledger.json").write_text(http.get(f"{url}/openapi.json").text)
    return url


def test_a_generated_client_in_typescript_calls_and_refuses_a_misspelt_field(lab: Lab) -> None:
    url, tools = describe_ledger(lab), ROOT / "target/gateway/typescript"
    (lab.path / "node_modules").symlink_to(tools / "node_modules")
    for name in ["package.json", "tsconfig.json"]:
        shutil.copy(tools / name, lab.path)

    def tool(name: str, *words: str) -> str:
        return run(tools / "node_modules/.bin" / name, *words, cwd=lab.path)

    tool("openapi-typescript", "ledger.json", "--output", "ledger.d.ts")
    (lab.path / "main.ts").write_text(TYPESCRIPT)
    tool("tsc")
    assert tool("tsx", "main.ts", url) == "balance 0\n"
    (lab.path / "main.ts").write_text(TYPESCRIPT.replace("count: 1", "cuont: 1"))
    with pytest.raises(AssertionError, match="cuont"):
        tool("tsc")


def test_a_generated_client_in_python_calls_and_refuses_a_misspelt_field(lab: Lab) -> None:
    url, flags = describe_ledger(lab), ["--path=ledger.json", "--meta=none", "--output-path=ledger"]
    pay(1, 1)
    run("openapi-python-client", "generate", *flags, "--fail-on-warning", cwd=lab.path)
    (lab.path / "main.py").write_text(PYTHON)
    run("mypy", "--follow-imports=silent", "main.py", cwd=lab.path)
    assert run(sys.executable, "main.py", url, cwd=lab.path) == "balance 0\n"
    (lab.path / "main.py").write_text(PYTHON.replace("account=", "acount="))
    with pytest.raises(AssertionError, match="acount"):
        run("mypy", "--follow-imports=silent", "main.py", cwd=lab.path)


def test_the_ledger_answers_as_described(lab: Lab) -> None:
    url = describe_ledger(lab)
    # JSON Schema takes 1.0 for an integer and serde does not, so not all valid data is accepted.
    checks = "--checks=not_a_server_error,response_schema_conformance"
    flags = ["--include-path-regex=/(query|request)", "--mode=positive", checks, "--seed=1", "-n40"]
    print(run("schemathesis", "run", f"{url}/openapi.json", *flags, cwd=lab.path))


def test_only_callers_see_the_types(lab: Lab) -> None:
    lab.cluster("market")
    write_tokens(lab, "ann")
    url = lab.gateway("--token-file=tokens") + "/openapi.json"
    assert "quantity" not in http.get(url).raise_for_status().text
    description = http.get(url, headers=bearer("ann"))
    stream = description.json()["paths"]["/feed"]["get"]["responses"]["200"]["content"]
    assert "quantity" in description.text and "$ref" in stream["text/event-stream"]["schema"]
