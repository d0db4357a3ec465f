"""Follows docs/deployment/kubernetes.md."""

import secrets
import shutil
import subprocess
import tomllib
from contextlib import ExitStack
from pathlib import Path
from urllib.error import HTTPError

from control_plane import ControlPlane
from kubelet import Kubelet
from sandbox import BRIDGE_ADDRESS, eventually
from scenario import CLONE, Scenario

CHART = "deploy/helm/polyarch"
VERSION = tomllib.loads((CLONE / "Cargo.toml").read_text())["workspace"]["package"][
    "version"
]
THREE, FIVE = [1, 2, 3], [1, 2, 3, 4, 5]


def prefixes(count: int, context: str = "default") -> list[str]:
    return [
        f"kubectl --context {context} exec polyarch-{ordinal} --"
        for ordinal in range(count)
    ]


def urls(count: int) -> list[str]:
    return [
        f"https://polyarch-{ordinal}.polyarch-nodes.default.svc:7480"
        for ordinal in range(count)
    ]


class Kubernetes(Scenario):
    page = "kubernetes.md"
    ca = CLONE / "certs/orders/ca.pem"

    def test_the_chart_is_valid_and_names_wrong_values(self) -> None:
        self.shell(f"helm lint --strict {CHART} --set image.repository=polyarch")
        template = (
            f"helm template polyarch {CHART} --set image.repository=polyarch --set"
        )
        for values, expected in {
            "settings.POLYARCH_LIMITS_VALUE_BYTES_MAX=2000000": 'value: "2000000"',
            "settings.POLYARCH_HTTP_TLS=false": 'value: "false"',
            "'settings.POLYARCH_ROLES_READ={a,b}'": 'value: "a,b"',
            "image.repository=": "set image.repository",
            "replica=5": "'replica' not allowed",
            "region.firstServerId=101": "set region.peers",
            "region.loadBalancers.enabled=true": "needs region.domain",
            "backup.enabled=true": "backup.upload needs an image",
        }.items():
            self.assertIn(expected, self.shell(f"{template} {values} 2>&1 || true"))

    def test_the_manual_leads_to_five_nodes_and_a_second_region(self) -> None:
        with ExitStack() as stack, self.logs_on_failure():
            self.api = ControlPlane(stack)
            kubelet = Kubelet(self.api, images())
            stack.callback(kubelet.stop)
            self.follow("Install")
            cluster = self.check_cluster(prefixes(3), THREE, THREE)
            (first,) = prefixes(1)
            self.check_confinement(first)
            self.follow("Add users")
            self.token = self.shell("echo $TOKEN").strip()

            with self.certified_writes(urls(3)):
                self.follow("Change settings")
            self.assertEqual(len(kubelet.workers), 6, "each pod was replaced once")
            password = (CLONE / "certs/orders/admin-password").read_text()
            self.check_clients("polyarch.default.svc", 6379, 7480, password)
            with self.certified_writes(urls(3)):
                self.check_disruption_budget()
            for ordinal in range(3):
                with self.certified_writes(urls(3)):
                    self.follow("Replace a disk", f"POD=polyarch-{ordinal}")

            with self.certified_writes(urls(5)):
                self.follow("Grow to five nodes")
            self.renew_certificates("polyarch-4.polyarch-nodes.default.svc", 7480)
            self.back_up_to_object_storage(stack)
            self.restore_all_nodes(urls(5))
            self.assertEqual(self.check_cluster(prefixes(5), FIVE, FIVE), cluster)
            with self.certified_writes(urls(5)):
                members = self.follow("Link several regions")
            self.check_regions(members, cluster)
            self.check_secrets(first)
        self.assertEqual(kubelet.failures, [])

    def check_disruption_budget(self) -> None:
        def evict(pod: str) -> None:
            eviction = {
                "apiVersion": "policy/v1",
                "kind": "Eviction",
                "metadata": {"name": pod},
            }
            self.api.call(
                "POST", f"/api/v1/namespaces/default/pods/{pod}/eviction", eviction
            )

        budget = "/apis/policy/v1/namespaces/default/poddisruptionbudgets/polyarch"

        def allows_one() -> bool:
            return self.api.call("GET", budget)["status"]["disruptionsAllowed"] == 1

        eventually("the budget", allows_one)
        evict("polyarch-0")
        with self.assertRaisesRegex(HTTPError, "429"):
            evict("polyarch-1")
        eventually("the return of the pod", allows_one)

    def back_up_to_object_storage(self, stack: ExitStack) -> None:
        """Leaves the uploaded archive in monday.tar."""
        bucket, key = Path("/run/s3/backups"), secrets.token_hex()
        bucket.mkdir(parents=True)
        serve = f"rclone serve s3 --quiet --addr {BRIDGE_ADDRESS}:9000 --auth-key test,{key} {bucket.parent}"
        server = stack.enter_context(subprocess.Popen(serve.split()))
        stack.callback(server.kill)
        self.shell(f"""kubectl create secret generic backup-store --from-literal=RCLONE_S3_PROVIDER=Rclone \
            --from-literal=RCLONE_S3_ENDPOINT=http://{BRIDGE_ADDRESS}:9000 \
            --from-literal=RCLONE_S3_ACCESS_KEY_ID=test --from-literal=RCLONE_S3_SECRET_ACCESS_KEY={key}""")
        self.follow("Backups")
        (archive,) = bucket.iterdir()
        shutil.copy(archive, CLONE / "monday.tar")

    def check_regions(self, members: str, cluster: str) -> None:
        for address in (
            "polyarch-4.eu.example.com:7400",
            "polyarch-2.us.example.com:7400",
        ):
            self.assertIn(address, members)
        pods = prefixes(5) + prefixes(3, "us")
        self.assertEqual(
            self.check_cluster(pods, [*FIVE, 101, 102, 103], FIVE), cluster
        )
        self.shell(f"{pods[-1]} polyarch put accounts region us")
        self.assertEqual(
            self.shell(f"{pods[0]} polyarch get accounts region").strip(), "us"
        )


def images() -> dict[str, list[str]]:
    """The images of the manual. That of rclone is Polyarch's with one more program."""
    programs = Path("/run/rclone/usr/local/bin")
    programs.mkdir(parents=True)
    shutil.copy(shutil.which("rclone"), programs)
    return {
        f"registry.example.com/polyarch:{VERSION}": [],
        "docker.io/rclone/rclone:1": ["/run/rclone"],
    }
