"""Tests backups to a real S3 server: trial.py DIRECTORY_OF_PROGRAMS WEED NEW_DIRECTORY [SEED]

The programs are `payments`, `history`, and `coracle` with the feature s3. The trial needs root,
because it runs in a network namespace of its own, which has only the loopback interface.
"""

import json
import os
import random
import re
import shutil
import subprocess
import sys
import time
from collections import Counter
from pathlib import Path
from typing import Any

import server
from ledger import CONSENSUS, INGRESS, MEMBERS, SEGMENTS, Ledger, State
from processes import Processes, Variables, request, until
from server import ENDPOINT, KEYS, PROXY, Proxy, Server, objects, signed

PREFIX, MONITOR_PORT = "prod/ledger", 9880
ADDRESS = f"s3://{server.BUCKET}/{PREFIX}"
BACKUP = [
    *f"--members {CONSENSUS} --host 127.0.0.1 --base-port 28000 --interval 1s".split(),
    *f"--aeron-directory driver-backup --to {ADDRESS} --s3-endpoint {ENDPOINT}".split(),
    *["--s3-region", "us-east-1", SEGMENTS],
]


def metric(name: str) -> float:
    text = request(MONITOR_PORT, "GET", "/metrics")[1].decode()
    found = re.search(f"^coracle_backup_{name} (.*)", text, re.MULTILINE)
    return float(found[1]) if found else float("nan")


class Trial:
    def __init__(self, processes: Processes, programs: Path, weed: Path, seed: int) -> None:
        self.processes, self.programs, self.root = processes, programs, processes.root
        self.coracle, self.random = programs / "coracle", random.Random(seed)
        self.server = Server(processes, weed)
        self.ledger = Ledger(processes, programs)

    def backup(self, *words: object, variables: Variables = KEYS, code: int = 0) -> str:
        """The variable names a closed port, so each command also shows that its flag wins."""
        endpoint = [] if "--s3-endpoint" in words else ["--s3-endpoint", ENDPOINT]
        variables = {"AWS_ENDPOINT_URL_S3": "http://127.0.0.1:1", **variables}
        command = [self.coracle, "backup", *words, *endpoint]
        return self.processes.run(*command, variables=variables, code=code)

    def logs(self) -> Any:
        return json.loads(self.backup("list", ADDRESS, "--json"))["logs"]

    def start_backup(self, *flags: object, common: list[str] = BACKUP) -> None:
        own = ["--directory", "copy", "--monitor", MONITOR_PORT, "--upload-interval", "200ms"]
        self.processes.start(
            "backup", self.coracle, "backup", *common, *own, *flags, variables=KEYS
        )

    def await_upload(self) -> None:
        """Returns once the store has all that is committed now."""
        began = time.monotonic()

        def is_fresh() -> bool:
            waited = time.monotonic() - began
            return metric("upload_age_seconds") < waited and metric("upload_ready") == 1

        until("an upload", is_fresh)

    def restore_all(self, *flags: object) -> None:
        for member in MEMBERS:
            self.backup("restore", ADDRESS, f"{member}.toml", *flags)
        self.ledger.start()

    def check_refusals(self) -> None:
        assert "no complete backup" in self.backup("verify", ADDRESS, code=1)
        assert "no complete backup" in self.backup("restore", ADDRESS, "nowhere", code=1)
        assert not (self.root / "nowhere").exists()
        assert "403" in self.backup(
            "list", ADDRESS, variables={**KEYS, "AWS_SECRET_ACCESS_KEY": "x"}, code=1
        )
        assert "NoSuchBucket" in self.backup("verify", "s3://missing", code=2)

    def kill_uploader(self) -> None:
        self.processes.kill("backup")
        self.backup("verify", ADDRESS)
        self.start_backup()

    def kill_server(self) -> None:
        errors = metric("upload_errors_total")
        self.processes.kill("server")
        until("an error", lambda: metric("upload_errors_total") > errors)
        until("a growing age", lambda: metric("upload_age_seconds") > 2 > metric("age_seconds"))
        assert "errors, the last one" in self.processes.run(self.coracle, "describe", "copy")
        self.server.start()

    def kill_both(self) -> None:
        self.processes.kill("server", "backup")
        self.start_backup()
        text = b"has not completed an upload"
        until("not ready", lambda: text in request(MONITOR_PORT, "GET", "/ready")[1])
        assert request(MONITOR_PORT, "GET", "/health")[0] == 200
        self.server.start()

    def back_up_with_kills(self, counts: dict[str, int]) -> None:
        faults = {
            "uploader": self.kill_uploader,
            "server": self.kill_server,
            "both": self.kill_both,
            "leader": self.ledger.restart_leader,
        }
        order = list(Counter(counts).elements())
        self.random.shuffle(order)
        with self.ledger.load():
            for name in order:
                self.await_upload()
                time.sleep(self.random.uniform(0.5, 3))
                faults[name]()
            self.await_upload()
        print("killed under load:", counts, flush=True)

    def restore_in_three_ways(self) -> None:
        """With keys after a killed attempt, with a profile, and through TLS with a web identity."""
        server.start_proxy(self.processes)
        slow = ["restore", ADDRESS, "0.toml", "--s3-endpoint", PROXY]
        assert "certificate" in self.backup(*slow, code=1)
        trusting = {"AWS_CA_BUNDLE": "proxy.pem"}
        self.processes.start(
            "restore", self.coracle, "backup", *slow, variables={**KEYS, **trusting}
        )
        until("a download", (self.root / "0/coracle-download/copy/archive").exists)
        self.processes.kill("restore")
        assert "is not complete" in self.processes.run(self.programs / "payments", "0.toml", code=1)
        self.backup("restore", ADDRESS, "0.toml")
        assert "already restored" in self.backup("restore", ADDRESS, "0.toml")
        assert not (self.root / "0/coracle-download").exists()

        keys = "".join(f"{name.lower()} = {value}\n" for name, value in KEYS.items())
        (self.root / "credentials").write_text(f"[trial]\n{keys}")
        profile = {"AWS_PROFILE": "trial", "AWS_SHARED_CREDENTIALS_FILE": "credentials"}
        self.backup("restore", ADDRESS, "1.toml", variables=profile)

        identity = {"AWS_ROLE_ARN": "role", "AWS_WEB_IDENTITY_TOKEN_FILE": "token"}
        identity |= {"AWS_ENDPOINT_URL_STS": PROXY, **trusting}
        slow[2] = "2.toml"
        (self.root / "token").write_text("a-wrong-token")
        assert "a-wrong-token" not in self.backup(*slow, variables=identity, code=1)
        (self.root / "token").write_text(server.TOKEN)
        self.backup(*slow, variables=identity)
        assert Proxy.cut_count > 0
        self.ledger.start()
        assert "is not empty" in self.backup("restore", ADDRESS, "0.toml", code=1)

    def lose_all_and_restore(self) -> None:
        """Also loses the local copy."""
        with self.ledger.load():
            until("1,100 objects", lambda: len(objects(PREFIX)) > 1_100, 600, pause=2)
        state = self.ledger.state()
        self.await_upload()
        self.processes.kill("backup")
        self.ledger.lose_all()
        shutil.rmtree(self.root / "copy")
        print(self.backup("verify", ADDRESS), self.backup("list", ADDRESS), sep="", end="")
        (log,) = self.logs()
        assert [it["start"]["position"] for it in log["ranges"]] == [0]
        self.restore_in_three_ways()
        assert list((self.root / "0").rglob("*.events"))
        self.ledger.expect(state)
        stored = objects(PREFIX)
        print(
            f"restored {state.command_count} commands and {len(state.events)} events "
            f"from {len(stored)} objects of {sum(stored.values())} bytes",
            flush=True,
        )

    def restore_while_pruning(self) -> None:
        """The restored cluster has a new history, which goes to the same address."""
        self.start_backup("--keep", "20s", "--grace", "30s", "--keep-snapshots", 3)
        count = 0
        with self.ledger.load():
            self.await_upload()
            first, deadline = self.logs()[-1]["ranges"][0]["start"], time.monotonic() + 300
            restore = ["restore", ADDRESS, "spare", "--log", self.logs()[-1]["log_id"]]
            time.sleep(20)
            while self.processes.log("backup").count("deleted ") < 3:
                assert time.monotonic() < deadline, "nothing is deleted"
                # Nearly the oldest time that the retention has to keep.
                self.backup(*restore, "--time", int(time.time() - 17) * 1000)
                shutil.rmtree(self.root / "spare")
                count += 1
                time.sleep(1)
        assert self.logs()[-1]["ranges"][0]["start"]["position"] > first["position"]
        assert "no backup has" in self.backup(*restore, "--position", first["position"], code=1)
        self.await_upload()
        errors = metric("upload_errors_total")
        print(f"{count} restores during the retention, which had {errors:.0f} errors")
        self.processes.stop("backup")

    def copy_once_and_restore(self) -> None:
        """Runs from cron, each with an empty directory."""
        with self.ledger.load():
            time.sleep(1)
        state, added = self.ledger.state(), []
        leader = f"{self.ledger.leader()}.toml"
        self.processes.run(self.coracle, "snapshot", leader)
        self.processes.run(self.coracle, "suspend", leader)
        for directory in ("once", "twice"):
            before = objects(PREFIX)
            self.backup("--once", "--directory", directory, *BACKUP)
            added.append(sum(it for name, it in objects(PREFIX).items() if name not in before))
        print("two runs with --once have sent", added, "bytes", flush=True)
        assert added[1] < added[0] / 4
        self.processes.run(self.coracle, "resume", leader)
        self.backup("--once", "--directory", "twice", *BACKUP)
        self.ledger.lose_all()
        self.restore_all("--log", self.logs()[-1]["log_id"])
        self.ledger.expect(state)

    def restore_to_time(self, log_id: str, time_ms: int, state: State) -> None:
        self.ledger.lose_all()
        assert "--log" in self.backup("restore", ADDRESS, "0.toml", "--time", time_ms, code=1)
        self.restore_all("--log", log_id, "--time", time_ms)
        self.ledger.expect(state)
        print(f"restored the first log to a time, with {state.command_count} commands")

    def find_damage(self, log_id: str) -> None:
        """Changes a bit of an object that only the oldest backups have."""
        manifest = min(objects(f"{PREFIX}/{log_id}/manifests/"))
        index = json.loads(signed("GET", manifest)[1])["index"]["object"]
        newest = json.loads(signed("GET", max(objects(f"{PREFIX}/{log_id}/manifests/")))[1])
        assert index != newest["index"]["object"]
        for name, verdict in [(index, "is damaged, but"), (newest["index"]["object"], "would not")]:
            content = signed("GET", f"{PREFIX}/{log_id}/objects/{name}")[1]
            signed(
                "PUT",
                f"{PREFIX}/{log_id}/objects/{name}",
                body=bytes([content[0] ^ 1]) + content[1:],
            )
            text = self.backup("verify", ADDRESS, "--log", log_id, code=1)
            assert name in text and verdict in text, text

    def start_history(self) -> None:
        """The example `history` has tables on disk, and here the default length of segments."""
        for member in MEMBERS:
            path = self.root / f"{member}.toml"
            path.write_text(path.read_text().split("term_length")[0])
            variables = {"HISTORY_BUFFER": str(1 << 20)}
            self.processes.start(member, self.programs / "history", path, variables=variables)
        for member in MEMBERS:
            self.processes.run(self.coracle, "describe", f"{member}.toml", "--wait", 180)

    def lose_cluster_while_store_is_down(self) -> None:
        """A restarted backup uploads the rest of its copy, but nothing after damage."""
        self.ledger.lose_all()
        shutil.rmtree(self.root / "copy")
        self.start_history()
        history, address = self.programs / "history", f"s3://{server.BUCKET}"
        flags = [address if it == ADDRESS else it for it in BACKUP if it != SEGMENTS]
        self.start_backup(common=flags)
        self.processes.run(history, "load", INGRESS, "random", 0, 30_000)
        self.processes.run(self.coracle, "snapshot", f"{self.ledger.leader()}.toml")
        until("a snapshot", lambda: metric("snapshots_total") > 0)
        self.await_upload()
        uploaded = int(metric("position_bytes"))
        self.processes.kill("server")
        self.processes.run(history, "load", INGRESS, "random", 30_000, 40_000)
        began = time.monotonic()
        until("a copy", lambda: time.monotonic() - began > 1 > metric("age_seconds"))
        end = int(metric("position_bytes"))
        self.processes.kill("backup", *MEMBERS)
        self.server.start()

        def stored_end() -> int:
            return int(json.loads(self.backup("verify", address, "--json"))["end"]["position"])

        def flip_bits() -> None:
            with (self.root / "copy/archive/0-0.rec").open("r+b") as file:
                old = os.pread(file.fileno(), 64, (uploaded + end) // 2)
                os.pwrite(file.fileno(), bytes(it ^ 1 for it in old), (uploaded + end) // 2)

        flip_bits()
        self.start_backup(common=flags)
        until("an error", lambda: "the copy is damaged after" in self.processes.log("backup"))
        assert uploaded < stored_end() <= (uploaded + end) // 2
        self.processes.kill("backup")
        flip_bits()
        self.start_backup(common=flags)
        until("the rest", lambda: stored_end() == end, pause=1)
        self.processes.stop("backup")
        for member in MEMBERS:
            shutil.rmtree(self.root / member)
            self.backup("restore", address, f"{member}.toml")
        tables = list((self.root / "0").rglob("*.table"))
        self.start_history()
        self.processes.run(history, "audit", INGRESS, "random", 0, 40_000)
        assert tables
        print(f"restored 40000 transfers with {len(tables)} files of tables")

    def run(self) -> None:
        self.check_refusals()
        self.start_backup()
        self.back_up_with_kills({"uploader": 3, "server": 1, "leader": 1})
        early, early_ms = self.ledger.state(), self.ledger.mark_time()
        self.back_up_with_kills({"uploader": 3, "server": 1, "both": 1})
        self.lose_all_and_restore()
        first = self.logs()[0]["log_id"]
        stored = objects(f"{PREFIX}/{first}/")
        self.restore_while_pruning()
        self.copy_once_and_restore()
        assert objects(f"{PREFIX}/{first}/") == stored
        print(self.backup("list", ADDRESS), end="")
        self.restore_to_time(first, early_ms, early)
        self.find_damage(first)
        self.lose_cluster_while_store_is_down()


def main() -> None:
    if "TRIAL_IS_ISOLATED" not in os.environ:
        command = ["unshare", "--net", sys.executable, "-B", *sys.argv]
        os.execvpe("unshare", command, {**os.environ, "TRIAL_IS_ISOLATED": "1"})
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    assert subprocess.check_output(["ip", "route"]) == b"", "this is not a new network namespace"
    programs, weed, root = (Path(it).resolve() for it in sys.argv[1:4])
    seed = int(sys.argv[4]) if len(sys.argv) > 4 else random.randrange(1 << 32)
    print("seed", seed, flush=True)
    root.mkdir(parents=True)
    processes = Processes(root)
    try:
        Trial(processes, programs, weed, seed).run()
    except BaseException:
        for log in sorted(root.glob("*.log")):
            print(f"{log.name}:", *log.read_text().splitlines()[-12:], sep="\n")
        raise
    finally:
        processes.close()
    print("state, keys and feed are whole")


if __name__ == "__main__":
    main()
