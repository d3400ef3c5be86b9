"""Runs the services of the compose file as Compose has read them, without a Docker engine."""

import json
import os
import signal
from pathlib import Path

from containers import ENTRY_POINT, Container, Host, make_image, mount_memory
from tools import ROOT, Json, attempt, http, new_project, run, until


def services(project: Path) -> dict[str, Json]:
    text = run("docker-compose", "config", "--format=json", cwd=project)
    return dict(json.loads(text)["services"])


def create(name: str, service: Json, project: Path) -> Container:
    path = project.parent
    mounts = {"/etc/ledger": (path / "options", True)}
    mounts["/dev/shm"] = (mount_memory(path / name / "shm", int(service.get("shm_size", 1))), False)
    for volume in service["volumes"]:
        source = path / volume["source"]
        if not source.exists():
            # A new volume takes its owner from the image, which has only /data.
            source.mkdir()
            os.chown(source, 10001 if volume["target"] == "/data" else 0, 0)
        mounts[volume["target"]] = (source, volume.get("read_only", False))
    user = int(service.get("user", "10001").split(":")[0])
    return Container(Host(path / name), path / "image", path / name / "log", mounts, user, [user])


def test_three_members_answer_through_the_gateway(project: Path, tmp_path: Path) -> None:
    make_image(tmp_path / "image")
    run("install", "-D", "--target-directory", tmp_path / "options", *project.glob("member*.toml"))
    defined = services(project)
    assert defined["keys"]["build"]["additional_contexts"] == {"coracle": str(ROOT)}
    containers = {name: create(name, it, project) for name, it in defined.items()}
    names = {name: it.host.address for name, it in containers.items()}
    try:
        for name in sorted(defined, key=lambda it: "depends_on" in defined[it]):
            containers[name].host.set_names(names)
            entry_point = defined[name].get("entrypoint") or ENTRY_POINT
            containers[name].start(entry_point + defined[name]["command"])
            assert name != "keys" or containers[name].process.wait(10) == 0
        for name in ["member-0", "member-1", "member-2"]:
            check = containers[name].entering(*defined[name]["healthcheck"]["test"][1:])
            until(lambda check=check: attempt(*check).returncode == 0)  # type: ignore[misc]
            assert "encryption required" in run(*check)
            assert http.get(
                f"http://{names[name]}:{defined[name]['ports'][0]['target']}"
            ).is_success
        url = f"http://{names['gateway']}:{defined['gateway']['ports'][0]['target']}"
        until(lambda: http.get(f"{url}/health").is_success)
        answer = run("curl", f"{url}/request", "-d", '{"Deposit": ["ann", 100]}')
        assert json.loads(answer) == {"Ok": 100}
    finally:
        for container in [it for it in containers.values() if it.log.exists()]:
            container.signal(signal.SIGKILL)
            print(container.log.read_text())


def test_a_project_from_git_has_no_further_context(tmp_path: Path) -> None:
    project = new_project(tmp_path, "--git", "https://example.com/coracle.git")
    assert "additional_contexts" not in services(project)["keys"]["build"]
