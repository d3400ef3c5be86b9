"""Checks what Helm renders, without an API server."""

import base64
import re
from pathlib import Path

import pytest
import yaml
from tools import BIN, ROOT, VALUES, Json, failure, render, run, settings

ALL = settings("gateway.enabled=true", "backup.enabled=true", "monitoring.enabled=true")
ALL += settings("monitoring.gatewayEndpoint.authorization.credentials.name=token")
LASTING = ["StatefulSet/ledger", "StatefulSet/ledger-backup", "Deployment/ledger-gateway"]


def templates(objects: dict[str, Json]) -> list[Json]:
    return [objects[it]["spec"]["template"] for it in LASTING]


def test_a_new_project_has_the_whole_chart_and_helm_accepts_it(project: Path) -> None:
    run("diff", "--recursive", ROOT / "crates/cli/template/chart", project / "chart")
    run("helm", "lint", "--strict", "./chart", *VALUES, *ALL, cwd=project)


def test_two_renderings_are_equal_also_for_an_upgrade(project: Path) -> None:
    assert render(project, *ALL) == render(project, *ALL, "--is-upgrade")
    text = "".join(it.read_text() for it in (project / "chart/templates").iterdir())
    assert not re.search(r"\{\{[^}]*\b(lookup|rand\w+|now|IsInstall|IsUpgrade)\b", text)


def test_other_replicas_and_keys_change_no_pod_but_other_options_do(project: Path) -> None:
    three = templates(render(project, *ALL))
    run(BIN / "coracle", "keys", "helm", "--members", 7, cwd=project)
    assert templates(render(project, *ALL, "--set=replicas=7")) == three
    assert templates(render(project, *ALL, "--set=member.configuration.idle=spin"))[0] != three[0]


def test_the_version_of_the_chart_is_in_no_object(project: Path) -> None:
    before, chart = render(project, *ALL), project / "chart/Chart.yaml"
    chart.write_text(yaml.safe_dump(yaml.safe_load(chart.read_text()) | {"version": "9.0.0"}))
    assert render(project, *ALL) == before


def test_members_start_together_and_do_nothing_when_they_stop(project: Path) -> None:
    members = render(project, "--set=member.sharedMemoryMiB=1024")["StatefulSet/ledger"]["spec"]
    (container,) = members["template"]["spec"]["containers"]
    assert members["podManagementPolicy"] == "Parallel" and "lifecycle" not in container
    assert container["resources"]["limits"] == {"memory": f"{1536 + 1024}Mi"}


def test_secrets_have_the_present_keys_of_pods_and_no_others(project: Path) -> None:
    for command in ["issue alice --role operator", "renew", "revoke member-4"]:
        run(BIN / "coracle", "keys", *command.split(), cwd=project)
    objects = render(project)
    files = objects["Secret/ledger-member-keys"]["data"] | objects["Secret/ledger-keys"]["data"]
    names = ["member-0", "member-1", "member-2", "member-3", "backup", "gateway", "operator"]
    assert list(files) == [f"{it}.key" for it in names]
    for name, text in files.items():
        assert base64.b64decode(text) == (project / "keys" / name).read_bytes()


def test_a_node_accepts_the_configuration(project: Path) -> None:
    properties = {"aeron.cluster.max.sessions": 1000000, "coracle.cluster.is.new": False}
    member = {"configuration": {"keep_snapshots": 7, "snapshot_interval": None}}
    (project / "more.yaml").write_text(
        yaml.safe_dump({"member": member | {"properties": properties}})
    )
    text = render(project, "--values=more.yaml")["ConfigMap/ledger"]["data"]["member.toml"]
    (project / "member.toml").write_text(text)
    flags = ["--member-id=0", "--hosts=localhost", "--strict", "--print-configuration"]
    printed = run(BIN / "new-project-node", "member.toml", *flags, cwd=project)
    assert "sessions=1000000" in printed and "keep.snapshots=7" in printed


def test_a_backup_gets_the_options_of_its_store(project: Path) -> None:
    store = "to=s3://b/p endpoint=http://s3:80 region=r keep=30d credentialsSecret=aws".split()
    objects = render(project, *ALL, *settings(*[f"backup.s3.{it}" for it in store]))
    (container,) = templates(objects)[1]["spec"]["containers"]
    flags = ["--keep=30d", "--s3-endpoint=http://s3:80", "--s3-region=r", "--to=s3://b/p"]
    assert container["args"][-4:] == flags
    assert container["envFrom"] == [{"secretRef": {"name": "aws"}}]


def test_a_backup_has_no_limit_of_its_own_unless_the_values_give_one(project: Path) -> None:
    def limits(*pairs: str) -> list[str]:
        (container,) = templates(render(project, *ALL, *settings(*pairs)))[1]["spec"]["containers"]
        return [it for it in container["args"] if "keep" in it]

    assert limits() == [] and limits("backup.keepSnapshots=0") == ["--keep-snapshots=0"]
    assert limits("backup.keep=all") == ["--property=coracle.cluster.backup.keep=all"]


def test_the_page_has_valid_values(project: Path) -> None:
    page = (ROOT / "docs/operating/kubernetes.md").read_text()
    examples = re.findall(r"```yaml\n(.*?)```", page, re.DOTALL)
    for number, example in enumerate(examples):
        (project / f"{number}.yaml").write_text(example)
    assert examples and render(project, *[f"--values={it}.yaml" for it in range(len(examples))])


@pytest.mark.parametrize(
    ("pairs", "message"),
    [
        ("image=", "image is empty"),
        ("replicas=0", "replicas"),
        ("replicas=7", "coracle keys helm --members 7"),
        ("replica=5", "'replica' not allowed"),
        ("keys.existing=true", "choose one"),
        ("keys.files.authority=x", "authority"),
        ("member.configuration.hosts={a}", "the chart has its own values"),
        ("gateway.enabled=true,gateway.tokenSecret=", "would admit no caller"),
        ("gateway.enabled=true,monitoring.enabled=true", "need a token"),
        ("backup.s3.to=s3://bucket", "no backup would run"),
        ("backup.enabled=true,backup.s3.keep=1d", "nothing would be uploaded"),
    ],
)
def test_wrong_values_are_explained(project: Path, pairs: str, message: str) -> None:
    words = ["helm", "template", "ledger", "./chart", *VALUES, f"--set={pairs}"]
    assert message in failure(*words, cwd=project)
