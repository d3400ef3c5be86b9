"""Hosts in network namespaces, and processes that see only an image and their volumes.

An image is a directory of programs. It is mounted at /usr/local/bin, over this machine's /usr.
"""

import contextlib
import itertools
import json
import os
import shutil
import subprocess
from dataclasses import dataclass, field
from pathlib import Path

from tools import BIN, attempt, run

NODE_ADDRESS = "10.77.0.1"
ENTRY_POINT = ["/usr/local/bin/ledger"]
PATH = "/usr/local/bin:/usr/bin:/bin"
NUMBERS = itertools.count(2)


def make_image(directory: Path, build: str = "") -> Path:
    """Images with another `build` have another executable, as after a compilation."""
    directory.mkdir()
    shutil.copy(BIN / "coracle", directory)
    shutil.copy(BIN / "new-project-client", directory / "client")
    shutil.copy(BIN / "new-project-node", directory / "ledger")
    with (directory / "ledger").open("a") as program:
        program.write(build)
    return directory


def mount_memory(directory: Path, size_bytes: int) -> Path:
    directory.mkdir(parents=True)
    run("mount", "--types", "tmpfs", "--options", f"size={size_bytes}", "tmpfs", directory)
    return directory


class Host:
    """A network namespace with a new address on a bridge, and its /etc."""

    def __init__(self, directory: Path) -> None:
        number = next(NUMBERS)
        self.name, self.address = f"host{number}", f"10.77.{number // 250}.{number % 250 + 1}"
        self.enter = ["nsenter", f"--net=/run/netns/{self.name}"]
        if attempt("ip", "link", "show", "hosts").returncode != 0:
            run("ip", "link", "add", "name", "hosts", "up", "type", "bridge")
            run("ip", "address", "add", f"{NODE_ADDRESS}/16", "dev", "hosts")
            # Otherwise the bridge takes the address of a port, which changes with the ports.
            run("ip", "link", "set", "hosts", "address", "02:00:00:00:00:01")
        outside = f"netns add {self.name}\n"
        outside += f"link add {self.name} up master hosts type veth peer eth0 netns {self.name}"
        run("ip", "-batch", "-", input=outside)
        inside = f"link set lo up\nlink set eth0 up\naddress add {self.address}/16 dev eth0"
        run(*self.enter, "ip", "-batch", "-", input=inside)
        self.etc = directory / "etc"
        self.etc.mkdir(parents=True)
        (self.etc / "nsswitch.conf").write_text("hosts: files\n")
        (self.etc / "hosts").touch()
        self.names: dict[str, str] = {}
        self.rules = ""

    def set_names(self, names: dict[str, str]) -> None:
        if names != self.names:
            self.names = names
            text = "".join(f"{address} {name}\n" for name, address in names.items())
            # The file is mounted, so it cannot be replaced.
            with (self.etc / "hosts").open("r+") as file:
                file.write(text.ljust(4096, "\n"))

    def admit_only(self, rules: list[str]) -> None:
        """Each rule is a match of nftables. Answers and the node itself always pass."""
        rules = ["iif lo", "ct state established,related", f"ip saddr {NODE_ADDRESS}", *rules]
        text = "flush ruleset\ntable ip pod {\nchain peers {\n"
        text += "type filter hook input priority 0; policy drop;\n"
        text += "".join(f"{it} accept\n" for it in rules) + "}\n}\n"
        if text != self.rules:
            self.rules = text
            run(*self.enter, "nft", "--file", "-", input=text)

    def close(self) -> None:
        run("ip", "-batch", "-", input=f"link delete {self.name}\nnetns delete {self.name}")


@dataclass
class Container:
    """Runs its command as process 1, with a read-only root."""

    host: Host
    image: Path
    log: Path
    # For each path in the container, the source and whether it is read-only.
    mounts: dict[str, tuple[Path, bool]]
    user: int = 10001
    groups: list[int] = field(default_factory=lambda: [10001])
    environment: dict[str, str] = field(default_factory=dict)

    def start(self, command: list[str]) -> None:
        words = ["--ro-bind", "/usr", "/usr", "--ro-bind", str(self.image), "/usr/local/bin"]
        for name in ["bin", "lib", "lib64"]:
            words += ["--symlink", f"usr/{name}", f"/{name}"]
        words += ["--dev", "/dev", "--proc", "/proc"]
        files = {f"/etc/{it.name}": (it, True) for it in self.host.etc.iterdir()}
        for target, (source, is_read_only) in (files | self.mounts).items():
            words += ["--dir", str(Path(target).parent)]
            words += ["--ro-bind" if is_read_only else "--bind", str(source), target]
        reader, writer = os.pipe()
        words += ["--remount-ro", "/", "--chdir", "/", "--unshare-pid", "--as-pid-1"]
        words += ["--info-fd", str(writer), *self.as_user(command)]
        with self.log.open("ab") as log:
            self.process = subprocess.Popen(
                [*self.host.enter, "bwrap", *words], stdout=log, stderr=log, pass_fds=[writer]
            )
        os.close(writer)
        with os.fdopen(reader) as information:
            self.pid: int = json.load(information)["child-pid"]

    def as_user(self, command: list[str]) -> list[str]:
        words = ["setpriv", f"--reuid={self.user}", f"--regid={self.groups[0]}", "--no-new-privs"]
        words += ["--groups", ",".join(map(str, self.groups))]
        words += ["--bounding-set=-all"] if self.user else []
        variables = [f"{name}={value}" for name, value in self.environment.items()]
        return [*words, "env", "-i", f"PATH={PATH}", *variables, *command]

    def entering(self, *command: str) -> list[str]:
        """The words that run a further command in the container."""
        words = ["nsenter", f"--target={self.pid}", "--mount", "--net", "--pid"]
        return words + self.as_user(list(command))

    def signal(self, number: int) -> None:
        if self.process.poll() is None:
            with contextlib.suppress(ProcessLookupError):
                os.kill(self.pid, number)
