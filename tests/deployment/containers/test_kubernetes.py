"""Follows docs/deployment/kubernetes.md and deploy/helm/README.md."""

import secrets
import shutil
import subprocess
from contextlib import ExitStack
from pathlib import Path
from urllib.error import HTTPError

from sandbox import BRIDGE_ADDRESS, eventually
from scenario import CLONE, Scenario, gateways, prefixes, urls

BUCKET = Path("/run/s3/backups")
CHART = "deploy/helm/polyarch"
THREE, FIVE = [1, 2, 3], [1, 2, 3, 4, 5]


class Kubernetes(Scenario):
    def test_the_chart_is_valid_and_names_wrong_values(self) -> None:
        self.shell(f"helm lint --strict {CHART} --set image.repository=polyarch")
        template = f"helm template polyarch {CHART} --set image.repository=polyarch --set"
        backup = "backup.enabled=true,backup.upload.image=i,backup.upload.args[0]=a"
        for values, expected in {
            "settings.POLYARCH_LIMITS_VALUE_BYTES_MAX=2000000": 'value: "2000000"',
            "settings.POLYARCH_HTTP_TLS=false": 'value: "false"',
            "'settings.POLYARCH_ROLES_READ={a,b}'": 'value: "a,b"',
            "replicas=3 --set-json image.tag=20261229": '"polyarch:20261229"',
            "readyNeedsQuorum=true": '"/readyz?quorum"',
            "serviceAccountName=db": 'serviceAccountName: "db"',
            "podLabels.team=7": 'team: "7"',
            "podAnnotations.port=7400": '"port":"7400"',
            "service.annotations.internal=true": '{"internal":"true"}',
            "region.domain=d,region.loadBalancers.enabled=true,region.loadBalancers.annotations.ttl=60": '"ttl":"60"',
            "nodeSelector.ssd=true": '{"ssd":"true"}',
            "service.type=LoadBalancer": "sessionAffinity: ClientIP",
            "service.sessionAffinity=None": "sessionAffinity: None",
            "settings.POLYARCH_HTTP_CERT=/etc/polyarch/certs/public.pem": "path: polyarch-2/public.pem",
            f"{backup},backup.resources.limits.cpu=3": '{"limits":{"cpu":3}}',
            f"{backup},backup.increments=1": "needs backup.positionClaim",
            "image.repository=": "set image.repository",
            "replica=5": "'replica' not allowed",
            "region.firstServerId=101": "set region.peers",
            "region.loadBalancers.enabled=true": "needs region.domain",
            "backup.enabled=true": "backup.upload needs an image",
        }.items():
            self.assertIn(expected, self.shell(f"{template} {values} 2>&1 || true"))

    def test_a_placement_survives_new_disks_a_renewal_and_a_restore(self) -> None:
        with self.kubernetes() as stack:
            self.follow("Install")
            cluster = self.check_cluster(prefixes(3), THREE, THREE)
            self.check_backends("fjall", 3)
            self.add_users()
            self.follow("Add a placement")
            self.fill_databases()
            # The new disks need the placement in the renewed certificates.
            self.renew_certificates("polyarch-2.polyarch-nodes.default.svc", 7480)
            with self.certified_writes():
                for ordinal in range(3):
                    self.follow("Replace a disk", f"POD=polyarch-{ordinal}")
            self.check_databases(3)
            self.back_up_a_chain(stack)
            self.restore_all_nodes()
            self.check_databases(3)
            self.assertEqual(self.check_cluster(prefixes(3), THREE, THREE), cluster)
            self.assertTrue(self.run_backup_job("restored").name.endswith("-0000.tar"))

    def test_the_manual_leads_to_larger_volumes_and_five_nodes_twice(self) -> None:
        with self.kubernetes():
            self.follow("Install")
            cluster = self.check_cluster(prefixes(3), THREE, THREE)
            self.add_users()
            self.follow("Add a placement")
            self.write_keys(
                gateways(1)[0],
                (self.shell("echo $EU_TOKEN").strip(), 0),
                count=10,
                size=10,
            )

            pods = len(self.kubelet.workers)
            with self.certified_writes():
                self.follow("Enlarge the volumes")
                self.follow("Change settings")
            self.assertEqual(len(self.kubelet.workers), pods + 3, "each node was replaced once")
            password = (CLONE / "certs/orders/admin-password").read_text()
            self.check_clients("polyarch.default.svc.cluster.local", 6379, 7480, password)
            with self.certified_writes():
                self.check_disruption_budget()

            with self.certified_writes():
                self.follow("Grow to five nodes")
                self.follow("Shrink to three nodes")
                self.follow("Grow to five nodes")
            self.check_acknowledged(5)
            self.check_databases(5)
            self.assertEqual(self.check_cluster(prefixes(5), FIVE, FIVE), cluster)
            sizes = self.shell("kubectl get pvc -o jsonpath='{..requests.storage}'")
            self.assertEqual(sizes.split(), ["20Gi"] * 5)
            self.check_secrets(prefixes(1)[0], password)

    def test_a_second_region_gets_no_key_and_no_data_of_the_first(self) -> None:
        with self.kubernetes() as stack:
            self.follow("Install")
            cluster = self.check_cluster(prefixes(3), THREE, THREE)
            self.add_users()
            self.follow("Add a placement")
            with self.certified_writes():
                members = self.follow("Link several regions")
            for region in ("eu", "us"):
                self.assertIn(f"polyarch-2.{region}.example.com:7400", members)
            self.renew_certificates("polyarch-0.polyarch-nodes.default.svc", 7480)
            pods, ids = prefixes(3) + prefixes(3, "us"), [*THREE, 101, 102, 103]
            self.assertEqual(self.check_cluster(pods, ids, THREE), cluster)
            for prefix, server_id in zip(pods, ids, strict=True):
                self.check_confinement(prefix, server_id)
            self.assertNotIn("node-101", self.shell("kubectl describe secret polyarch-certs"))

            us_admin = "kubectl --context us exec deploy/polyarch-admin -- polyarch"
            self.shell(f"{us_admin} put accounts region us")
            self.assertEqual(self.shell(f"{self.admin} get accounts region").strip(), "us")
            in_eu = f"{us_admin} keyspace list --placement eu --node polyarch-0.eu.example.com:7400"
            self.assertEqual(self.shell(f"{in_eu} || echo status $?"), "status 3\n")

            self.shell("kubectl config use-context us")
            self.start_object_storage(stack)
            self.follow("Backups")
            (archive,) = BUCKET.iterdir()
            listing = self.shell(f"tar -tf {archive}")
            self.assertIn("placements/us/", listing)
            self.assertNotIn("placements/eu/", listing)

    def test_pods_with_only_ipv6_form_a_cluster(self) -> None:
        with self.kubernetes(is_ipv6=True):
            self.follow("Install")
            self.add_users()
            self.write_keys(("polyarch.default.svc", 6379), (self.token, 0), count=1, size=1)
            self.check_databases(3)
            self.assertIn(self.announced(("polyarch.default.svc", 6379)), gateways(3))
            self.assertEqual(self.http("GET", f"{urls(3)[2]}/v1/me")["server_id"], 3)

    def check_disruption_budget(self) -> None:
        def evict(pod: str) -> None:
            eviction = {
                "apiVersion": "policy/v1",
                "kind": "Eviction",
                "metadata": {"name": pod},
            }
            self.api.call("POST", f"/api/v1/namespaces/default/pods/{pod}/eviction", eviction)

        budget = "/apis/policy/v1/namespaces/default/poddisruptionbudgets/polyarch"

        def allows_one() -> bool:
            return self.api.call("GET", budget)["status"]["disruptionsAllowed"] == 1

        eventually("the budget", allows_one)
        evict("polyarch-0")
        with self.assertRaisesRegex(HTTPError, "429"):
            evict("polyarch-1")
        eventually("the return of the pod", allows_one)

    def start_object_storage(self, stack: ExitStack) -> None:
        key = secrets.token_hex()
        BUCKET.mkdir(parents=True)
        stack.callback(shutil.rmtree, BUCKET)
        serve = f"rclone serve s3 --quiet --addr {BRIDGE_ADDRESS}:9000 --auth-key test,{key} {BUCKET.parent}"
        server = stack.enter_context(subprocess.Popen(serve.split()))
        stack.callback(server.kill)
        self.shell(f"""kubectl create secret generic backup-store --from-literal=RCLONE_S3_PROVIDER=Rclone \
            --from-literal=RCLONE_S3_ENDPOINT=http://{BRIDGE_ADDRESS}:9000 \
            --from-literal=RCLONE_S3_ACCESS_KEY_ID=test --from-literal=RCLONE_S3_SECRET_ACCESS_KEY={key}""")

    def back_up_a_chain(self, stack: ExitStack) -> None:
        """Leaves a full backup and an increment with further keys in monday.tar."""
        self.start_object_storage(stack)
        self.follow("Backups")
        (full,) = BUCKET.iterdir()
        for database in self.databases:
            self.write_keys(gateways(1)[0], database, count=5, size=10)
        self.check_databases(3)
        increment = self.run_backup_job("second-backup")
        self.assertEqual(increment.name, full.name.replace("-0000.tar", "-0001.tar"))
        self.assertLess(increment.stat().st_size, full.stat().st_size / 10)
        self.shell(f"cat {BUCKET}/orders-*.tar > monday.tar")

    def run_backup_job(self, name: str) -> Path:
        """Returns the uploaded archive."""
        before = set(BUCKET.iterdir())
        self.shell(f"""kubectl create job {name} --from=cronjob/polyarch-backup
            kubectl wait job/{name} --for=condition=Complete --timeout=5m""")
        (archive,) = set(BUCKET.iterdir()) - before
        return archive
