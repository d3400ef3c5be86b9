"""Checks the systemd unit. No systemd runs it: a trace shows that a node keeps to its limits."""

import re
import shutil
import signal
from pathlib import Path

from containers import Container, Host, make_image, mount_memory
from tools import BIN, ROOT, attempt, run, until

UNIT = ROOT / "docs/deployment/orders.service"


def setting(name: str) -> list[str]:
    return UNIT.read_text().split(f"\n{name}=")[1].split("\n")[0].split()


def system_calls(name: str) -> set[str]:
    if not name.startswith("@"):
        return {name}
    lines = run("systemd-analyze", "syscall-filter", name).splitlines()[1:]
    names = [it.strip() for it in lines if it.strip() and "#" not in it]
    return {call for it in names for call in system_calls(it)}


def test_the_unit_is_valid_and_exposes_little(tmp_path: Path) -> None:
    copy = tmp_path / UNIT.name
    copy.write_text(UNIT.read_text().replace("/usr/local/bin", str(BIN)))
    done = attempt("systemd-analyze", "verify", copy)
    assert done.returncode == 0 and UNIT.name not in done.stderr, done.stderr
    report = run("systemd-analyze", "security", "--offline=true", "--threshold=25", copy)
    print(report.splitlines()[-1])


def test_a_node_needs_nothing_that_the_unit_forbids(project: Path, tmp_path: Path) -> None:
    state, configuration = tmp_path / "state", tmp_path / "configuration"
    state.mkdir()
    configuration.mkdir()
    shutil.copy(project / "keys/member-0.key", configuration / "orders.key")
    run("chown", "--recursive", 10001, state, configuration)
    host = Host(tmp_path)
    host.set_names({"alpha": host.address})
    options = 'directory = "/var/lib/orders"\nmember_id = 0\nhosts = ["alpha"]\ngateway = 8080\n'
    (configuration / "orders.toml").write_text(options)
    mounts = {"/var/lib/orders": (state, False), "/etc/coracle": (configuration, True)}
    mounts["/dev/shm"] = (mount_memory(tmp_path / "memory", 512 << 20), False)
    node = Container(host, make_image(tmp_path / "image"), tmp_path / "log", mounts)
    node.start(["strace", "-f", "-qq", "-o", "/var/lib/orders/trace", *setting("ExecStart")])
    try:
        check = node.entering("coracle", "describe", "/var/lib/orders", "--check")
        until(lambda: attempt(*check).returncode == 0)
        for command in ["snapshot", "shutdown"]:
            run(*node.entering("coracle", command, "/var/lib/orders"))
        assert node.process.wait(60) == 0
    finally:
        node.signal(signal.SIGKILL)
        print(node.log.read_text())
    trace = (state / "trace").read_text()
    used = set(re.findall(r"^\d+ +(\w+)\(", trace, re.MULTILINE))
    assert "fdatasync" in used and used <= system_calls(*setting("SystemCallFilter"))
    families = set(re.findall(r"socket(?:pair)?\((\w+)", trace))
    assert families <= set(setting("RestrictAddressFamilies"))
    assert not re.search(r"PROT_WRITE\|PROT_EXEC|mprotect\(.*PROT_EXEC|S_IS[UG]ID|adjtime", trace)
