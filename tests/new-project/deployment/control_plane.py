"""A real etcd, API server, controller manager and scheduler in this namespace, with six nodes."""

import json
import os
import secrets
import ssl
import subprocess
from pathlib import Path

import httpx
from containers import NODE_ADDRESS
from tools import Json, run, until

SERVER = f"https://{NODE_ADDRESS}:6443"
# Not the controller of nodes, which would miss the heartbeats of kubelets.
CONTROLLERS = """deployment disruption endpointslice garbage-collector job persistentvolume-binder
    persistentvolume-protection persistentvolumeclaim-protection replicaset serviceaccount
    statefulset root-ca-certificate-publisher"""
# Zone a has most nodes, so that members do not spread by chance.
ZONES = "aaaabc"


class ControlPlane:
    def __init__(self, path: Path) -> None:
        self.path = path
        self.processes: list[subprocess.Popen[bytes]] = []

    def start(self) -> None:
        path, token = self.path, secrets.token_hex()
        (path / "tokens").write_text(f"{token},admin,admin,system:masters\n")
        run("openssl", "genrsa", "-out", path / "accounts.key", 2048)
        # Pods reach the API server here, once their bridge has the same address.
        run("ip", "address", "replace", f"{NODE_ADDRESS}/32", "dev", "lo")
        etcd = "http://127.0.0.1:2379"
        self.launch(f"""etcd --data-dir=etcd --listen-client-urls={etcd}
            --advertise-client-urls={etcd} --listen-peer-urls=http://127.0.0.1:2380""")
        self.launch(f"""kube-apiserver --etcd-servers={etcd} --bind-address={NODE_ADDRESS}
            --advertise-address={NODE_ADDRESS} --endpoint-reconciler-type=none --cert-dir=.
            --token-auth-file=tokens --authorization-mode=RBAC
            --service-account-issuer={SERVER} --service-account-key-file=accounts.key
            --service-account-signing-key-file=accounts.key --service-cluster-ip-range=10.78.0.0/16
            --disable-admission-plugins=TaintNodesByCondition""")
        until((path / "apiserver.key").exists)
        authority = str(path / "apiserver.crt")
        self.api = httpx.Client(
            base_url=SERVER,
            headers={"authorization": f"Bearer {token}"},
            verify=ssl.create_default_context(cafile=authority),
            trust_env=False,
            timeout=30,
        )
        until(lambda: self.api.get("/readyz").is_success)
        cluster = {"server": SERVER, "certificate-authority": authority}
        configuration = {
            "clusters": [{"name": "test", "cluster": cluster}],
            "users": [{"name": "test", "user": {"token": token}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
            "current-context": "test",
        }
        (path / "kubeconfig").touch(0o600)
        (path / "kubeconfig").write_text(json.dumps(configuration))
        os.environ["KUBECONFIG"] = str(path / "kubeconfig")
        flags = "--kubeconfig=kubeconfig --secure-port=0 --leader-elect=false"
        controllers = ",".join(f"{it}-controller" for it in CONTROLLERS.split())
        self.launch(f"""kube-controller-manager {flags} --controllers={controllers}
            --flex-volume-plugin-dir=plugins --root-ca-file=apiserver.crt""")
        self.launch(f"kube-scheduler {flags}")
        for number, zone in enumerate(ZONES):
            name, room = f"{zone}{number}", {"cpu": "1000", "memory": "1000Gi", "pods": "1000"}
            labels = {"kubernetes.io/hostname": name, "topology.kubernetes.io/zone": zone}
            status = {"capacity": room, "conditions": [{"type": "Ready", "status": "True"}]}
            self.create("/api/v1/nodes", {"name": name, "labels": labels}, status=status)

    def launch(self, line: str) -> None:
        words = line.split()
        with (self.path / f"{words[0]}.log").open("ab") as log:
            self.processes.append(subprocess.Popen(words, stdout=log, stderr=log, cwd=self.path))

    def create(self, path: str, metadata: Json, **parts: Json) -> None:
        answer = self.api.post(path, json={"metadata": metadata, **parts})
        assert answer.is_success, answer.text

    def close(self) -> None:
        for process in self.processes:
            process.kill()
            process.wait()
