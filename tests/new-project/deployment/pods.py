"""Does for one namespace what kubelets, DNS, a network plugin and a provisioner would do.

It runs the real command of each pod, and reports the results of its real probes. It enforces no
limit of CPU or memory and no seccomp profile, and its names have no cache.
"""

import base64
import os
import re
import shutil
import signal
import subprocess
import threading
import time
from pathlib import Path

import httpx
from containers import ENTRY_POINT, NODE_ADDRESS, Container, Host, mount_memory
from control_plane import ControlPlane
from tools import Json, run

# As a kubelet does, a probe accepts any certificate.
prober = httpx.Client(verify=False, trust_env=False, headers={"connection": "close"})
GROUPS = {
    "endpointslices": "apis/discovery.k8s.io",
    "networkpolicies": "apis/networking.k8s.io",
}
Objects = dict[str, Json]


class MissingError(Exception):
    """A pod needs an object or an image that does not exist."""


def timestamp() -> str:
    return time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())


def matches(selector: Json, labels: Json) -> bool:
    assert "matchExpressions" not in selector
    return bool(selector.get("matchLabels", {}).items() <= labels.items())


def publish(directory: Path, files: dict[str, bytes], mode: int, group: int) -> None:
    """Writes a Secret or a ConfigMap as a kubelet does: it swaps the symbolic link `..data`."""
    link = directory / "..data"
    if link.exists() and {it.name: it.read_bytes() for it in link.iterdir()} == files:
        return
    old, version = link.resolve(), directory / f"..{time.time_ns()}"
    version.mkdir(parents=True)
    for name, content in files.items():
        (version / name).write_bytes(content)
        (version / name).chmod(mode | 0o440)
        os.chown(version / name, 0, group)
    (directory / "..new").symlink_to(version.name)
    (directory / "..new").rename(link)
    for name in files:
        if not (directory / name).is_symlink():
            (directory / name).symlink_to(f"..data/{name}")
    if old != link:
        shutil.rmtree(old)


class Probe:
    def __init__(self, container: Json, kind: str, address: str) -> None:
        self.probe: Json | None = container.get(f"{kind}Probe")
        self.passes, self.failures, self.due = self.probe is None, 0, 0.0
        if self.probe:
            get = self.probe["httpGet"]
            port = {it["name"]: it["containerPort"] for it in container["ports"]}[get["port"]]
            self.url = f"{get['scheme'].lower()}://{address}:{port}{get['path']}"

    def has_failed(self) -> bool:
        """Probes if that is due. Returns whether the threshold of failures is reached."""
        if not self.probe or time.monotonic() < self.due:
            return False
        self.due = time.monotonic() + self.probe["periodSeconds"]
        try:
            passes = prober.get(self.url, timeout=self.probe["timeoutSeconds"]).is_success
        except httpx.TransportError:
            passes = False
        self.failures = 0 if passes else self.failures + 1
        has_failed: bool = self.failures >= self.probe["failureThreshold"]
        self.passes = passes or (self.passes and not has_failed)
        return has_failed


class Pod:
    def __init__(self, pod: Json, path: Path, token: str) -> None:
        self.token = token
        self.metadata, self.spec = pod["metadata"], pod["spec"]
        (self.definition,) = self.spec["containers"]
        self.name: str = self.metadata["name"]
        self.path = path / f"{self.name}.{self.metadata['uid'][:8]}"
        self.log = self.path / "log"
        self.host = Host(self.path)
        self.container: Container | None = None
        self.pre_stop: subprocess.Popen[bytes] | None = None
        self.exit_codes: list[int] = []
        self.starts, self.start_due, self.kill_due = 0, 0.0, 0.0
        self.is_ready = self.is_terminated = False
        self.reported: object = None
        self.memory: list[Path] = []

    def running(self) -> Container:
        assert self.container, f"{self.name} does not run"
        return self.container

    def execute(self, *command: str) -> str:
        return run(*self.running().entering(*command))

    def volume(self, volume: Json, objects: Objects) -> Path:
        path, group = self.path / str(volume["name"]), self.spec["securityContext"]["fsGroup"]
        if "persistentVolumeClaim" in volume:
            claim = objects[
                f"persistentvolumeclaims/{volume['persistentVolumeClaim']['claimName']}"
            ]
            path = self.path.parent / str(claim["spec"]["volumeName"])
            path.mkdir(exist_ok=True)
            os.chown(path, 0, group)
            path.chmod(0o2775)
        elif "emptyDir" in volume:
            if not path.exists():
                size = int(volume["emptyDir"]["sizeLimit"].removesuffix("Mi")) << 20
                self.memory.append(mount_memory(path, size))
        elif "projected" in volume:
            token, authority = volume["projected"]["sources"]
            data = objects[f"configmaps/{authority['configMap']['name']}"]["data"]
            texts = {it["path"]: data[it["key"]] for it in authority["configMap"]["items"]}
            texts[token["serviceAccountToken"]["path"]] = self.token
            publish(path, {name: it.encode() for name, it in texts.items()}, 0o440, group)
        else:
            source = volume.get("secret") or volume["configMap"]
            is_secret = "secret" in volume
            name = (
                f"secrets/{source['secretName']}" if is_secret else f"configmaps/{source['name']}"
            )
            data = objects.get(name, {}).get("data", {})
            paths = {it["key"]: it["path"] for it in source.get("items", [])}
            if not source.get("optional") and (name not in objects or paths.keys() - data.keys()):
                raise MissingError(name)
            files = {
                paths.get(key, key): base64.b64decode(text) if is_secret else text.encode()
                for key, text in data.items()
                if not paths or key in paths
            }
            publish(path, files, source["defaultMode"], group)
        return path

    def environment(self, objects: Objects) -> dict[str, str]:
        labels = self.metadata.get("labels", {}).items()
        fields = {f"metadata.labels['{name}']": value for name, value in labels}
        fields["status.podIP"] = self.host.address
        assert "envFrom" not in self.definition
        variables = {"KUBERNETES_SERVICE_HOST": NODE_ADDRESS, "KUBERNETES_SERVICE_PORT": "6443"}
        for variable in self.definition.get("env", []):
            name, source = variable["name"], variable.get("valueFrom", {})
            if entry := source.get("configMapKeyRef"):
                data = objects.get(f"configmaps/{entry['name']}", {}).get("data", {})
                if entry["key"] in data:
                    variables[name] = data[entry["key"]]
                elif not entry.get("optional"):
                    raise MissingError(entry["name"])
            elif source:
                variables[name] = fields.get(source["fieldRef"]["fieldPath"], "")
            else:
                variables[name] = variable["value"]
        return variables

    def start(self, objects: Objects, images: dict[str, Path]) -> None:
        definition, context = self.definition, self.spec["securityContext"]
        if definition["image"] not in images:
            raise MissingError(definition["image"])
        volumes = {it["name"]: self.volume(it, objects) for it in self.spec["volumes"]}
        mounts = {
            it["mountPath"]: (volumes[it["name"]], it.get("readOnly", False))
            for it in definition["volumeMounts"]
        }
        variables = self.environment(objects)
        words = definition.get("command", ENTRY_POINT) + definition.get("args", [])
        words = [re.sub(r"\$\((\w+)\)", lambda it: variables[it[1]], word) for word in words]
        image, groups = images[definition["image"]], [context["runAsGroup"], context["fsGroup"]]
        user = context["runAsUser"]
        container = Container(self.host, image, self.log, mounts, user, groups, variables)
        container.start(words)
        self.container, self.starts = container, self.starts + 1
        kinds = ["startup", "liveness", "readiness"]
        self.probes = [Probe(definition, kind, self.host.address) for kind in kinds]

    def step(self, pod: Json, objects: Objects, images: dict[str, Path]) -> None:
        is_deleted = "deletionTimestamp" in pod["metadata"]
        if self.container and (code := self.container.process.poll()) is not None:
            self.exit_codes.append(code)
            self.container, self.is_ready = None, False
            self.start_due = time.monotonic() + 2 ** len(self.exit_codes) / 2
        if not self.container:
            is_done = bool(self.exit_codes) and self.spec["restartPolicy"] == "Never"
            self.is_terminated = is_deleted or is_done
            if not self.is_terminated and time.monotonic() >= self.start_due:
                self.start(objects, images)
        elif is_deleted:
            self.terminate(self.container, pod["metadata"]["deletionGracePeriodSeconds"])
        else:
            startup, liveness, readiness = self.probes
            if (liveness if startup.passes else startup).has_failed():
                self.container.signal(signal.SIGKILL)
            if startup.passes:
                readiness.has_failed()
                self.is_ready = readiness.passes
            for volume in self.spec["volumes"]:
                self.volume(volume, objects)

    def terminate(self, container: Container, grace_seconds: int) -> None:
        self.is_ready = False
        if not self.kill_due:
            self.kill_due = time.monotonic() + grace_seconds
            hook = self.definition.get("lifecycle", {}).get("preStop")
            words = container.entering(*hook["exec"]["command"]) if hook else ["true"]
            self.pre_stop = subprocess.Popen(words)
        if self.pre_stop and self.pre_stop.poll() is not None:
            self.pre_stop = None
            container.signal(signal.SIGTERM)
        if time.monotonic() > self.kill_due:
            container.signal(signal.SIGKILL)

    def new_status(self) -> Json | None:
        """None if nothing has changed."""
        phase, now = "Running" if self.starts else "Pending", timestamp()
        state: Json = {"running": {"startedAt": now}} if self.container else {"waiting": {}}
        if self.is_terminated:
            code = self.exit_codes[-1] if self.exit_codes else 137
            phase = "Failed" if code else "Succeeded"
            state = {"terminated": {"exitCode": code, "finishedAt": now}}
        if self.reported == (summary := (phase, self.is_ready, self.starts, list(state))):
            return None
        self.reported = summary
        container = {"name": self.definition["name"], "image": self.definition["image"]}
        container |= {"ready": self.is_ready, "restartCount": max(self.starts - 1, 0)}
        return {
            "phase": phase,
            "podIP": self.host.address,
            "podIPs": [{"ip": self.host.address}],
            "containerStatuses": [container | {"state": state}],
            "conditions": [
                {"type": "Ready", "status": str(self.is_ready), "lastTransitionTime": now}
            ],
        }

    def close(self) -> None:
        if self.container:
            self.container.signal(signal.SIGKILL)
            self.container.process.wait()
        self.host.close()
        for path in self.memory:
            run("umount", path)


class Pods:
    def __init__(self, plane: ControlPlane, namespace: str, path: Path) -> None:
        self.plane, self.namespace, self.path = plane, namespace, path
        self.images: dict[str, Path] = {}
        # All pods that have ever been started, and those that still exist, by name.
        self.history: list[Pod] = []
        self.live: dict[str, Pod] = {}
        # The names of the ready pods in each round.
        self.readiness: list[set[str]] = []
        self.volumes: set[str] = set()
        self.is_closed = threading.Event()
        self.thread = threading.Thread(target=self.loop)
        self.thread.start()

    def url(self, kind: str) -> str:
        return f"/{GROUPS.get(kind, 'api')}/v1/namespaces/{self.namespace}/{kind}"

    def list_of(self, kind: str) -> list[Json]:
        only = {"fieldSelector": "type!=helm.sh/release.v1"} if kind == "secrets" else {}
        answer = self.plane.api.get(self.url(kind), params=only).raise_for_status()
        return list(answer.json()["items"])

    def loop(self) -> None:
        try:
            while not self.is_closed.wait(0.5):
                self.round()
        finally:
            for pod in self.live.values():
                pod.close()

    def round(self) -> None:
        scheduled = [it for it in self.list_of("pods") if "nodeName" in it["spec"]]
        kinds = ["configmaps", "secrets", "persistentvolumeclaims"]
        objects = {f"{k}/{it['metadata']['name']}": it for k in kinds for it in self.list_of(k)}
        for name, claim in objects.items():
            if name.startswith("persistentvolumeclaims/"):
                self.provision(claim)
        uids = {it["metadata"]["uid"] for it in scheduled}
        for gone in [it for it in self.live.values() if it.metadata["uid"] not in uids]:
            self.live.pop(gone.name).close()
        for it in scheduled:
            if it["metadata"]["name"] not in self.live:
                self.history.append(Pod(it, self.path, self.token(it)))
                self.live[it["metadata"]["name"]] = self.history[-1]
        self.connect()
        for it in scheduled:
            self.step(self.live[it["metadata"]["name"]], it, objects)
        self.readiness.append({name for name, it in self.live.items() if it.is_ready})

    def token(self, pod: Json) -> str:
        url = f"{self.url('serviceaccounts')}/{pod['spec']['serviceAccountName']}/token"
        return str(self.plane.api.post(url, json={"spec": {}}).json()["status"]["token"])

    def step(self, pod: Pod, current: Json, objects: Objects) -> None:
        try:
            pod.step(current, objects, self.images)
        except MissingError as error:
            pod.log.write_text(f"waiting for {error}\n")
        url, uid = f"{self.url('pods')}/{pod.name}", {"uid": pod.metadata["uid"]}
        if status := pod.new_status():
            kind = {"content-type": "application/strategic-merge-patch+json"}
            patch = {"metadata": uid, "status": status}
            answer = self.plane.api.patch(f"{url}/status", json=patch, headers=kind)
            assert answer.status_code in (200, 404), answer.text
        if pod.is_terminated and "deletionTimestamp" in current["metadata"]:
            options = {"gracePeriodSeconds": 0, "preconditions": uid}
            self.plane.api.request("DELETE", url, json=options)

    def provision(self, claim: Json) -> None:
        name, spec = f"volume-{claim['metadata']['uid']}", claim["spec"]
        if name not in self.volumes:
            self.volumes.add(name)
            volume = {"accessModes": spec["accessModes"], "capacity": spec["resources"]["requests"]}
            volume["claimRef"] = {it: claim["metadata"][it] for it in ["name", "namespace", "uid"]}
            volume["hostPath"] = {"path": str(self.path / name)}
            self.plane.create("/api/v1/persistentvolumes", {"name": name}, spec=volume)

    def connect(self) -> None:
        """Gives each pod the names that the controller has published, and its network policies."""
        names, domain = {}, f"{self.namespace}.svc.cluster.local"
        for part in self.list_of("endpointslices"):
            service = part["metadata"]["labels"]["kubernetes.io/service-name"]
            for it in part["endpoints"] or []:
                if it["conditions"]["ready"] and "hostname" in it:
                    names[f"{it['hostname']}.{service}.{domain}"] = it["addresses"][0]
        policies = [it["spec"] for it in self.list_of("networkpolicies")]
        for pod in self.live.values():
            own = f"{pod.spec.get('hostname')}.{pod.spec.get('subdomain')}.{domain}"
            pod.host.set_names(names | {own: pod.host.address})
            labels = pod.metadata.get("labels", {})
            if selected := [it for it in policies if matches(it["podSelector"], labels)]:
                rules = [rule for it in selected for rule in it["ingress"]]
                pod.host.admit_only([match for it in rules for match in self.admitted(it)])

    def admitted(self, rule: Json) -> list[str]:
        def is_peer(peer: Json, pod: Pod) -> bool:
            namespace = {"kubernetes.io/metadata.name": self.namespace}
            is_near = matches(peer.get("namespaceSelector", {}), namespace)
            return is_near and matches(peer.get("podSelector", {}), pod.metadata.get("labels", {}))

        pods = [
            it for it in self.live.values() if any(is_peer(p, it) for p in rule.get("from", []))
        ]
        sources = [f"ip saddr {it.host.address}" for it in pods] if "from" in rule else [""]
        ports = [f"{it['protocol'].lower()} dport {it.get('port', '> 0')}" for it in rule["ports"]]
        return [f"{source} {port}" for source in sources for port in ports]

    def close(self) -> None:
        self.is_closed.set()
        self.thread.join()
