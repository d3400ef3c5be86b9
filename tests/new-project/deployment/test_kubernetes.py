"""Runs the chart against a real API server, controllers and scheduler. pods.py runs the pods."""

import contextlib
import itertools
import json
import signal
import ssl
import threading
import time
from collections.abc import Iterator
from itertools import pairwise
from pathlib import Path

import httpx
import pytest
import trustme
import yaml
from containers import make_image
from control_plane import ControlPlane
from pods import Pod, Pods
from tools import BIN, IMAGE, VALUES, Json, attempt, failure, http, render, run, settings, until

NEW_IMAGE = "registry.example.com/ledger:2"
GATEWAY = ["gateway.enabled=true", "gateway.replicas=1", "gateway.tokenSecret="]
GATEWAY += ["gateway.args={--anonymous}"]
NAMESPACES = (f"shop{it}" for it in itertools.count())


class Release:
    """The release `ledger` of a project, in a namespace with the Pod Security level restricted."""

    def __init__(self, plane: ControlPlane, project: Path) -> None:
        self.project, self.namespace = project, next(NAMESPACES)
        levels = {f"pod-security.kubernetes.io/{it}": "restricted" for it in ["enforce", "warn"]}
        plane.create("/api/v1/namespaces", {"name": self.namespace, "labels": levels})
        self.pods = Pods(plane, self.namespace, project.parent)
        self.deposits = 0

    def kubectl(self, *words: object, text: str = "") -> str:
        words = ("kubectl", "--namespace", self.namespace, *words)
        return run(*words, input=text, cwd=self.project, timeout=130)

    def helm(self, *words: object) -> None:
        began = time.monotonic()
        flags = ["--namespace", self.namespace, "--wait", "--timeout=3m"]
        done = attempt("helm", *words, *flags, cwd=self.project)
        # Helm's library logs each watch that it opens again, as it must with a busy API server.
        warnings = [it for it in done.stderr.splitlines() if "watch ended with error" not in it]
        assert (done.returncode, warnings) == (0, [])
        print(f"helm {words[0]} {words[-1]}: {time.monotonic() - began:.0f} s")

    def install(self, *pairs: str) -> None:
        self.helm("install", "ledger", "./chart", *VALUES, *settings(*pairs))

    def upgrade(self, *pairs: str) -> None:
        self.helm("upgrade", "ledger", "./chart", *VALUES, *settings(*pairs))

    def failed_upgrade(self, *words: str) -> str:
        words = ("upgrade", "ledger", "./chart", *VALUES, "--wait", *words)
        return failure("helm", "--namespace", self.namespace, *words, cwd=self.project)

    def member(self, number: int) -> Pod:
        return self.pods.live[f"ledger-{number}"]

    def of(self, component: str) -> list[Pod]:
        label = ("app.kubernetes.io/component", component)
        pods = list(self.pods.live.values())
        return [it for it in pods if label in it.metadata.get("labels", {}).items()]

    def await_members(self, count: int) -> None:
        until(lambda: [it.is_ready for it in self.of("member")] == [True] * count)
        until(lambda: all(metric(it, "cluster_members") == count for it in self.of("member")))
        until(lambda: all(metric(it, "cluster_sound_members") == count for it in self.of("member")))

    def leader(self) -> Pod:
        return next(it for it in self.of("member") if metric(it, "member_is_leader"))

    def least_ready(self, since: int) -> int:
        members = {f"ledger-{it}" for it in range(9)}
        return min(len(members & it) for it in self.pods.readiness[since:])

    def run_pod(self, name: str, labels: Json, *command: str) -> tuple[int, str]:
        """Runs a pod that has the key of a client. Returns its exit code and its output."""
        spec = render(self.project)["Job/ledger-grow-1"]["spec"]["template"]["spec"]
        key = self.kubectl(
            "create", "secret", "generic", name, "--from-file=keys/client.key", "--output=name"
        )
        spec["volumes"][-1]["secret"] = {"secretName": key.strip().removeprefix("secret/")}
        hosts = {"configMapKeyRef": {"name": "ledger", "key": "hosts"}}
        variables: list[Json] = [{"name": "MEMBERS", "valueFrom": hosts}]
        variables += [{"name": "CORACLE_KEY_FILE", "value": "/etc/coracle-keys/client.key"}]
        spec["containers"][0] |= {"command": command, "args": [], "env": variables}
        self.pods.plane.create(self.pods.url("pods"), {"name": name, "labels": labels}, spec=spec)
        return self.result(name)

    def result(self, name: str) -> tuple[int, str]:
        until(lambda: name in self.pods.live and self.pods.live[name].exit_codes)
        return self.pods.live[name].exit_codes[0], self.pods.live[name].log.read_text()

    def call(self, route: str, body: Json, key: str = "") -> httpx.Response:
        """Repeats a call until a gateway answers it."""
        headers, deadline = {"idempotency-key": key} if key else {}, time.monotonic() + 90
        while time.monotonic() < deadline:
            for gateway in [it for it in self.of("gateway") if it.is_ready][:1]:
                with contextlib.suppress(httpx.TransportError):
                    url = f"http://{gateway.host.address}:8080/{route}"
                    if (answer := http.post(url, json=body, headers=headers)).is_success:
                        return answer
            time.sleep(0.05)
        raise TimeoutError

    @contextlib.contextmanager
    def load(self, title: str) -> Iterator[None]:
        """Deposits 1 again and again. Each answer must be the number of deposits so far."""
        is_over, times, first = threading.Event(), [time.monotonic()], self.deposits

        def deposit() -> None:
            self.deposits += 1
            answer = self.call("request", {"Deposit": ["ann", 1]}, str(self.deposits))
            assert answer.json() == {"Ok": self.deposits}
            times.append(time.monotonic())

        def loop() -> None:
            while not is_over.wait(0.05):
                deposit()

        thread = threading.Thread(target=loop)
        thread.start()
        try:
            yield
        finally:
            is_over.set()
            thread.join()
        deposit()
        assert len(times) - 1 == self.deposits - first
        assert self.call("query", {"Balance": "ann"}).json() == {"Ok": self.deposits}
        gap = max(later - earlier for earlier, later in pairwise(times))
        print(f"{title}: {len(times) - 1} deposits, none lost, longest gap {gap:.2f} s")


def metric(pod: Pod, name: str) -> float:
    lines = http.get(f"http://{pod.host.address}:9880/metrics").text.splitlines()
    names = (f"coracle_{name} ", f"coracle_{name}{{")
    values = [float(it.split()[-1]) for it in lines if it.startswith(names)]
    return values[0] if values else 0


@pytest.fixture(scope="module")
def plane(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ControlPlane]:
    with contextlib.closing(ControlPlane(tmp_path_factory.mktemp("plane"))) as processes:
        processes.start()
        yield processes


@pytest.fixture(scope="module")
def images(tmp_path_factory: pytest.TempPathFactory) -> dict[str, Path]:
    path = tmp_path_factory.mktemp("images")
    return {IMAGE: make_image(path / "1"), NEW_IMAGE: make_image(path / "2", "2")}


@pytest.fixture
def release(plane: ControlPlane, images: dict[str, Path], project: Path) -> Iterator[Release]:
    ledger = Release(plane, project)
    ledger.pods.images = images
    yield ledger
    ledger.pods.close()
    for pod in [it for it in ledger.pods.history if it.log.exists()]:
        print(f"-- {pod.name} {pod.exit_codes}\n{pod.log.read_text()[-1500:]}")
        assert "panicked" not in pod.log.read_text()


def test_a_new_project_runs_encrypted_and_admits_only_its_clients(release: Release) -> None:
    release.install()
    release.await_members(3)
    assert {it.spec["nodeName"][0] for it in release.of("member")} == set("abc")
    deposit = ["client", "deposit", "ann", "5"]
    assert release.run_pod("friend", {"ledger-client": "true"}, *deposit) == (0, "balance 5\n")
    assert release.run_pod("stranger", {}, *deposit)[0] == 1
    connect = f"echo >/dev/tcp/{release.member(0).host.address}/9880"
    assert release.run_pod("reader", {}, "timeout", "2", "bash", "-c", connect)[0] == 124
    for member in release.of("member"):
        text = member.execute("coracle", "describe", "/data/node", "--check")
        assert "encryption required" in text and member.starts == 1
        assert not metric(member, "encryption_unprotected_datagrams_total")


def test_gateway_and_backup_work_with_only_their_own_keys(release: Release) -> None:
    authority, token = trustme.CA(), "0123456789abcdef0123"
    certificate = authority.issue_cert("ledger.example.com")
    certificate.cert_chain_pems[0].write_to_path(release.project / "tls.crt")
    certificate.private_key_pem.write_to_path(release.project / "tls.key")
    release.kubectl("create", "secret", "tls", "ledger-tls", "--cert=tls.crt", "--key=tls.key")
    tokens = f"--from-literal=tokens=alice {token}"
    release.kubectl("create", "secret", "generic", "ledger-tokens", tokens)
    release.install("gateway.enabled=true", "gateway.tlsSecret=ledger-tls", "backup.enabled=true")
    until(lambda: [it.is_ready for it in release.of("gateway")] == [True, True])
    (gateway, _), (backup,) = release.of("gateway"), release.of("backup")
    context = ssl.create_default_context(cadata=authority.cert_pem.bytes().decode())
    with httpx.Client(verify=context, trust_env=False) as client:
        url, name = f"https://{gateway.host.address}:8080", {"sni_hostname": "ledger.example.com"}
        for headers, status in [({}, 401), ({"authorization": f"Bearer {token}"}, 200)]:
            body = {"Deposit": ["ann", 1]}
            answer = client.post(f"{url}/request", json=body, headers=headers, extensions=name)
            assert answer.status_code == status
    connect = f"echo >/dev/tcp/{gateway.host.address}/8080"
    assert release.run_pod("caller", {}, "timeout", "2", "bash", "-c", connect)[0] == 0
    assert "the copy is intact" in backup.execute("coracle", "backup", "verify", "/data/copy")
    assert gateway.execute("ls", "/etc/coracle-keys") == "gateway.key\n"
    assert backup.execute("ls", "/etc/coracle-keys") == "backup.key\n"
    assert "operator" not in release.member(0).execute("ls", "/etc/coracle-keys")


def test_a_new_image_and_chart_version_restart_one_member_at_a_time(release: Release) -> None:
    release.install(*GATEWAY, "backup.enabled=true")
    old, since = release.of("member"), len(release.pods.readiness)
    chart = release.project / "chart/Chart.yaml"
    chart.write_text(yaml.safe_dump(yaml.safe_load(chart.read_text()) | {"version": "9.0.0"}))
    with release.load("new image"):
        release.upgrade(*GATEWAY, "backup.enabled=true", f"image={NEW_IMAGE}")
        release.await_members(3)
    assert {it.definition["image"] for it in release.of("member")} == {NEW_IMAGE}
    assert [it.exit_codes for it in old] == [[0]] * 3
    assert release.least_ready(since) == 2


def test_a_wrong_image_stops_no_member_and_a_wrong_option_only_one(release: Release) -> None:
    release.install()
    old = [release.member(it) for it in range(3)]
    assert "pre-upgrade" in release.failed_upgrade("--set=image=misspelt", "--timeout=5s")
    assert all(it.is_ready for it in old)
    release.failed_upgrade("--set=member.configuration.idle=never", "--timeout=15s")
    assert [it.is_ready for it in old] == [True, True, False]
    assert "never is not one of" in release.member(2).log.read_text()
    release.helm("rollback", "ledger", 1)
    release.await_members(3)
    assert [it.exit_codes for it in old] == [[], [], [0]]


def test_an_upgrade_and_a_rollback_repair_a_cluster_without_a_quorum(release: Release) -> None:
    wrong = ["--namespace", release.namespace, *VALUES, "--set=member.configuration.idle=never"]
    run("helm", "install", "ledger", "./chart", *wrong, cwd=release.project)
    assert [release.result(f"ledger-{it}")[0] for it in range(3)] == [1, 1, 1]
    release.upgrade("replicas=3")
    release.await_members(3)
    # As if a new version had ended on all members, after it had replaced them.
    run("helm", "upgrade", "ledger", "./chart", *wrong, cwd=release.project)
    release.kubectl("wait", "job/ledger-rollout-3", "--for=condition=Complete", "--timeout=120s")
    assert release.member(0).is_ready and release.member(1).is_ready
    release.kubectl("delete", "pod/ledger-0", "pod/ledger-1")
    until(lambda: [bool(it.exit_codes) for it in release.of("member")] == [True] * 3)
    release.helm("rollback", "ledger", 2)
    release.await_members(3)


def test_member_0_joins_after_the_loss_of_its_volume(release: Release) -> None:
    release.install(*GATEWAY)
    old = release.member(0)
    with release.load("lost volume"):
        until(lambda: release.deposits > 20)
        release.kubectl("delete", "persistentvolumeclaim/data-ledger-0", "pod/ledger-0")
        until(lambda: release.pods.live.get("ledger-0", old) is not old)
        release.await_members(3)
        new = release.member(0)
        assert len(release.pods.volumes) == 4 and new.host.address != old.host.address
        # Now a quorum needs the new member.
        release.kubectl("delete", "pod/ledger-1")
        release.await_members(3)


def test_a_killed_member_restarts_with_its_old_shared_memory(release: Release) -> None:
    release.install(*GATEWAY)
    member, used = release.leader(), []
    with release.load("three kills"):
        for starts in [2, 3, 4]:
            member.running().signal(signal.SIGKILL)
            until(lambda starts=starts: member.starts == starts)  # type: ignore[misc]
            release.await_members(3)
            assert sum(it.is_dir() for it in member.memory[0].iterdir()) == 1
            shared = int(run("du", "--summarize", "--block-size=1M", member.memory[0]).split()[0])
            status = Path(f"/proc/{member.running().pid}/status").read_text()
            used.append(shared + (int(status.split("VmHWM:")[1].split()[0]) >> 10))
    print(f"shared memory and peak resident memory after each kill: {used} MiB")
    assert "files are on disk" not in member.log.read_text()
    assert member.definition["resources"]["limits"] == {"memory": "2Gi"} and max(used) < 2048


def test_new_keys_reach_the_pods_without_a_restart(release: Release) -> None:
    release.install(*GATEWAY)
    pods, validity = release.of("member") + release.of("gateway"), "encryption_key_validity_seconds"
    assert release.member(0).execute("stat", "-Lc%a", "/etc/coracle-keys/member-0.key") == "440\n"
    with release.load("new authority"):
        for command in ["rotate --valid-for 10y", "retire"]:
            run(BIN / "coracle", "keys", *command.split(), cwd=release.project)
            release.upgrade(*GATEWAY)
            until(lambda: all(metric(it, validity) > 3e8 for it in release.of("member")))
            # A driver reads its file again within two seconds.
            time.sleep(3)
    assert all(it.is_ready and it.starts == 1 for it in pods)
    assert release.run_pod("new", {"ledger-client": "true"}, "client", "balance", "ann")[0] == 0


def test_the_budget_refuses_a_second_eviction(release: Release) -> None:
    release.install()
    allowed = [
        "get",
        "poddisruptionbudget/ledger",
        "--output=jsonpath={.status.disruptionsAllowed}",
    ]
    until(lambda: release.kubectl(*allowed) == "1")
    for name, status in [("ledger-0", 201), ("ledger-1", 429)]:
        eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name}}
        url = f"{release.pods.url('pods')}/{name}/eviction"
        assert release.pods.plane.api.post(url, json=eviction).status_code == status


def test_an_operator_reaches_a_volume_and_stops_the_whole_cluster(release: Release) -> None:
    release.install()
    client, deposit = {"ledger-client": "true"}, ["client", "deposit", "ann", "5"]
    assert release.run_pod("before", client, *deposit) == (0, "balance 5\n")
    words = "debug ledger-0 --copy-to repair --same-node --container member --profile restricted"
    release.kubectl(*words.split(), "--", "sleep", "3600")
    until(lambda: "repair" in release.pods.live and release.pods.live["repair"].is_ready)
    skip = release.pods.live["repair"].running().entering("coracle", "skip", "/data/node")
    assert "each handler of this member has returned" in failure(*skip)
    release.kubectl("delete", "pod/repair", "--now")
    for count in [0, 3]:
        release.kubectl("scale", "statefulset/ledger", f"--replicas={count}")
        release.await_members(count)
    assert release.run_pod("after", client, *deposit) == (0, "balance 10\n")


def test_resizing_restarts_no_member_and_takes_old_volumes_back(release: Release) -> None:
    values = [*GATEWAY, "backup.enabled=true"]
    release.install(*values)
    (backup,), staying = release.of("backup"), [release.member(0), *release.of("gateway")]
    for earlier, count in [(3, 5), (5, 3), (3, 5), (5, 1), (1, 3)]:
        if count < earlier and (leader := release.leader()) is not release.member(4):
            leader.execute("coracle", "transfer-leadership", "/data/node", "--to", "4")
        before = [release.member(it) for it in range(earlier)]
        with release.load(f"{earlier} to {count} members"):
            release.upgrade(*values, f"replicas={count}")
            release.await_members(count)
        assert [it.exit_codes for it in before] == [[0] * (it >= count) for it in range(earlier)]
        assert len({it.spec["nodeName"] for it in release.of("member")}) == count
        position = metric(release.leader(), "member_commit_position_bytes")
        until(lambda end=position: metric(backup, "backup_position_bytes") >= end)  # type: ignore[misc]
    assert all(it.starts == 1 and it.is_ready for it in [*staying, backup])
    assert len(release.pods.volumes) == 6


def test_resizing_with_a_new_image_and_back_by_a_rollback(release: Release) -> None:
    release.install(*GATEWAY)
    with release.load("3 to 5 members with a new image"):
        release.upgrade(*GATEWAY, "replicas=5", f"image={NEW_IMAGE}")
        release.await_members(5)
    with release.load("rollback to 3 members and the old image"):
        release.helm("rollback", "ledger", 1)
        release.await_members(3)
    assert {it.definition["image"] for it in release.of("member")} == {IMAGE}


def test_resizing_stops_no_pod_if_members_cannot_be_removed(release: Release) -> None:
    release.install()
    members = [release.member(it) for it in range(3)]
    for member in members[1:]:
        member.running().signal(signal.SIGSTOP)
    assert "pre-upgrade" in release.failed_upgrade("--set=replicas=1,resize.shrinkSeconds=1")
    for member in members[1:]:
        member.running().signal(signal.SIGCONT)
    assert release.kubectl("get", "statefulset/ledger", "-ojsonpath={.spec.replicas}") == "3"
    # The job may have removed a member after a failed probe had restarted the stopped ones.
    release.upgrade("replicas=3")
    release.kubectl("wait", "job/ledger-grow-3", "--for=condition=Complete", "--timeout=120s")
    release.await_members(3)
    assert [release.member(it) for it in range(3)] == members


def test_resizing_by_kubectl_changes_no_member_and_helm_takes_over_again(release: Release) -> None:
    release.install()
    release.kubectl("scale", "statefulset/ledger", "--replicas=4")
    assert release.result("ledger-3")[0] == 1
    release.kubectl("scale", "statefulset/ledger", "--replicas=3")
    release.await_members(3)
    assert "conflict" in release.failed_upgrade("--set=replicas=4")
    release.helm("upgrade", "ledger", "./chart", *VALUES, "--force-conflicts", "--set=replicas=4")
    release.await_members(4)


def test_resizing_works_from_renderings_as_under_argo_cd(release: Release) -> None:
    """Argo CD renders each sync as an installation, and runs the hooks that are marked for it."""
    words = ["--namespace", release.namespace]
    keys = render(release.project, *words, "--show-only=templates/keys.yaml")
    release.kubectl("apply", "--filename=-", text=yaml.safe_dump_all(keys.values()))
    for count in [3, 5, 1]:
        pairs = settings("keys.existing=true", f"replicas={count}")
        objects = render(release.project, *words, *pairs, values=VALUES[:2])
        hook = objects.pop("Job/ledger-shrink")
        release.kubectl("delete", "jobs", "--all")
        for phase in [[hook], list(objects.values())]:
            items = json.dumps({"apiVersion": "v1", "kind": "List", "items": phase})
            release.kubectl("apply", "--validate=strict", "--filename=-", text=items)
            release.kubectl("wait", "jobs", "--all", "--for=condition=Complete", "--timeout=120s")
        release.await_members(count)
    assert release.member(0).starts == 1
