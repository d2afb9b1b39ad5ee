"""What the chart renders. scripts/statefulset.py runs it."""

import json
import re
import subprocess
import tempfile
import textwrap
import unittest
from pathlib import Path

CHART = Path(__file__).resolve().parent.parent / "gramme"
EVERYTHING = "backup.location=s3://a/b,backup.restorePoints.location=s3://a/c,monitoring.enabled=true,monitoring.tokenSecret=prometheus"


def helm(*words):
    return subprocess.run(["helm", *words], check=False, capture_output=True, text=True)


def render(values, *flags):
    done = helm("template", "shop", CHART, "--set", values, *flags)
    assert done.returncode == 0, done.stderr
    return done.stdout


class Chart(unittest.TestCase):
    def test_it_passes_the_linter(self):
        done = helm("lint", "--strict", CHART, "--set", EVERYTHING)
        self.assertEqual(done.returncode, 0, done.stdout)

    def test_no_tool_can_replace_the_secret_or_remove_a_pod(self):
        manifest = render(EVERYTHING)
        self.assertNotRegex(manifest, r"(?m)^kind: (Secret|Job)$|helm.sh/hook")
        self.assertNotIn(" replicas:", render(EVERYTHING, "--show-only", "templates/nodes.yaml"))

    def test_values_with_which_a_pod_would_fail_are_refused(self):
        points = "backup.restorePoints"
        settings = ("settings.tls.clients=off", "settings.storage.engine=rocks", "settings.server.shards=500", "settings.storage.memory_mb=lots")
        for value in (*settings, f"{points}.every=2d", f"{points}.every=25h", f"{points}.keepFor=0d", "storage.size=20GB"):
            with self.subTest(value):
                self.assertIn(value.partition("=")[0].replace(".", "/"), helm("template", CHART, "--set", value).stderr)

    def test_the_schema_has_the_settings_of_the_manual(self):
        sections = json.loads((CHART / "values.schema.json").read_text())["properties"]["settings"]["properties"]
        documented = re.findall(r"(?m)^\| `(\w+)\.(\w+)` \|", (CHART.parents[2] / "docs/settings.md").read_text())
        known = {(section, key) for section, keys in sections.items() for key in keys["properties"]}
        self.assertEqual(known, {(section, key) for section, key in documented if section in sections})

    def test_the_values_of_a_platform_take_effect(self):
        for value, text in {
            "enabled=true": "kind: StatefulSet",
            "image.tag=20270105": '"gramme:20270105"',
            f"image.digest=sha256:{64 * 'a'}": f'@sha256:{64 * "a"}"',
            "fullnameOverride=db": "serviceName: db-peers\n",
            "clusterDomain=k8s.example": '"shop-gramme.default.svc.k8s.example"',
            "certificate.issuerRef.name=ca,extraHosts={10.0.0.1}": '"shop-gramme.default.svc.cluster.local"]\n  ipAddresses: ["127.0.0.1","10.0.0.1"]',
            f"certificate.secret=own,{EVERYTHING}": 'ca: { secret: {"key":"ca.crt","name":"own"} }',
            "service.type=LoadBalancer": 'type: "LoadBalancer"',
            "podSecurityContext.runAsUser=null": '"runAsNonRoot":true,"seccompProfile"',
            "affinity.nodeAffinity.a=b": 'nodeAffinity: {"a":"b"}\n        podAntiAffinity:',
            "extraVolumes[0].name=more": '- {"name":"more"}',
            "podLabels.app=other,podLabels.team=a": '{"app":"shop-gramme","app.kubernetes.io/instance":"shop","app.kubernetes.io/name":"gramme","team":"a"}',
        }.items():
            with self.subTest(value):
                self.assertIn(text, render(value))

    def test_releases_in_two_namespaces_are_two_clusters_to_the_alerts(self):
        jobs = {re.search(r"targetLabel: job.*", render(EVERYTHING, "--namespace", namespace))[0] for namespace in ("live", "staging")}
        self.assertEqual(len(jobs), 2)

    def test_failing_backups_alert(self):
        rules = render(EVERYTHING, "--show-only", "templates/monitoring.yaml").split("kind: PrometheusRule")[1].split("\n---")[0]
        job = '{namespace="default",cronjob="shop-gramme-backup"}'
        scheduled = {f"kube_cronjob_created{job}": "1x30", f"kube_cronjob_status_last_schedule_time{job}": "100x30"}
        restarts = 'kube_pod_container_status_restarts_total{namespace="default",pod="shop-gramme-backup-follow-1"}'
        cases = [
            (scheduled, ["GrammeBackupFails"]),
            (scheduled | {f"kube_cronjob_status_last_successful_time{job}": "50x30"}, ["GrammeBackupFails"]),
            (scheduled | {f"kube_cronjob_status_last_successful_time{job}": "150x30"}, []),
            (scheduled | {f"kube_cronjob_status_active{job}": "1x30"}, []),
            ({restarts: "0+1x30"}, ["GrammeFollowerRestarts"]),
            ({restarts: "9x30"}, []),
        ]
        firing = 'count by (alertname) (ALERTS{alertstate="firing",alertname!="GrammeNotSeen"})'
        tests = [
            {
                "interval": "1m",
                "input_series": [{"series": name, "values": values} for name, values in series.items()],
                "promql_expr_test": [{"expr": firing, "eval_time": "25m", "exp_samples": [{"labels": f'{{alertname="{name}"}}', "value": 1} for name in alerts]}],
            }
            for series, alerts in cases
        ]
        with tempfile.TemporaryDirectory() as directory:
            Path(directory, "rules.yml").write_text(textwrap.dedent(rules.split("\nspec:\n")[1]))
            Path(directory, "test.yml").write_text(json.dumps({"rule_files": ["rules.yml"], "tests": tests}))
            done = subprocess.run(["promtool", "test", "rules", "test.yml"], cwd=directory, check=False, capture_output=True, text=True)
        self.assertEqual(done.returncode, 0, done.stdout + done.stderr)
