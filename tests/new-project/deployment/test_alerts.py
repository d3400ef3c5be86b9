"""Gives the rules of two releases to a real Prometheus."""

import functools
import subprocess
import threading
from http.server import HTTPServer, SimpleHTTPRequestHandler
from pathlib import Path

import yaml
from tools import Json, http, render, until

API = "http://127.0.0.1:9090/api/v1"


def test_a_sound_cluster_neither_hides_nor_repeats_the_alert_of_another(project: Path) -> None:
    groups, jobs = [], []
    for namespace, leaders in [("sound", 1), ("broken", 0)]:
        objects = render(project, "--namespace", namespace, "--set=monitoring.enabled=true")
        groups += [objects["PrometheusRule/ledger"]["spec"]["groups"][0] | {"name": namespace}]
        sample = f'coracle_member_is_leader{{cluster_id="0"}} {leaders}\n'
        (project / f"{namespace}.txt").write_text(sample)
        (endpoint,) = objects["PodMonitor/ledger-member"]["spec"]["podMetricsEndpoints"]
        # The Prometheus Operator adds the namespace, and applies the relabelings.
        labels = {it["targetLabel"]: it.get("replacement", "pod") for it in endpoint["relabelings"]}
        target = {"targets": ["127.0.0.1:9880"], "labels": labels | {"namespace": namespace}}
        job: Json = {"job_name": namespace, "metrics_path": f"/{namespace}.txt"}
        jobs += [job | {"static_configs": [target]}]
    (project / "rules.yml").write_text(yaml.safe_dump({"groups": groups}))
    intervals = {"scrape_interval": "1s", "evaluation_interval": "1s"}
    options = {"global": intervals, "rule_files": ["rules.yml"], "scrape_configs": jobs}
    (project / "prometheus.yml").write_text(yaml.safe_dump(options))
    handler = functools.partial(SimpleHTTPRequestHandler, directory=str(project))
    threading.Thread(
        target=HTTPServer(("127.0.0.1", 9880), handler).serve_forever, daemon=True
    ).start()
    prometheus = subprocess.Popen(
        ["prometheus", "--web.listen-address=127.0.0.1:9090"], cwd=project
    )
    try:
        until(lambda: http.get(f"{API}/query?query=count(up)").text.endswith('"2"]}]}}'), 30)
        until(lambda: http.get(f"{API}/alerts").json()["data"]["alerts"], 30)
        (alert,) = http.get(f"{API}/alerts").json()["data"]["alerts"]
        expected = {"alertname": "CoracleNoLeader", "namespace": "broken", "release": "ledger"}
        assert expected.items() <= alert["labels"].items()
    finally:
        prometheus.kill()
