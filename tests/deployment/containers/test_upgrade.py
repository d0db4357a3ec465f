"""Installs a cluster with the chart, the manual and the binary of 0.4.0, and follows deploy/helm/UPGRADE.md."""

from sandbox import RELEASE, RELEASE_LAYER, eventually
from scenario import CLONE, Scenario, prefixes

THREE = [1, 2, 3]
# The image of 0.4.0 did not have this variable.
LAUNCHER = """#!/bin/sh
unset POLYARCH_BOOTSTRAP_STATE_BACKEND
exec /opt/polyarch "$@"
"""


def setUpModule() -> None:
    assert RELEASE.exists(), "set POLYARCH_OLD_BINARY to the binary of 0.4.0"
    launcher = RELEASE_LAYER / "usr/local/bin/polyarch"
    launcher.parent.mkdir(parents=True)
    launcher.write_text(LAUNCHER)
    launcher.chmod(0o755)


class Chart(Scenario):
    def test_a_cluster_of_the_released_chart_keeps_its_data(self) -> None:
        pods = prefixes(3)
        with self.kubernetes():
            install = self.commands("Install", RELEASE)
            self.shell(f"cd {RELEASE}\n{install.replace('--cluster orders', '--cluster orders --placement eu')}")
            self.shell(f"mv certs/orders {CLONE}/certs; cd {CLONE}")
            self.add_users(RELEASE)
            self.admin = f"{pods[0]} polyarch"
            self.assertIn("0.4.0", self.shell(f"{self.admin} --version"))
            # In that release, `certify voters` does not wait for the holders.
            self.shell(f"{self.admin} placement create eu")
            holders = f"{self.admin} node list --placement eu"
            eventually("the holders", lambda: self.shell(holders).count("active") == 3)
            self.shell(self.commands("Add a placement").replace("deploy/polyarch-admin", "polyarch-0"))
            self.fill_databases(size=10)
            cluster = self.check_cluster(pods, THREE, THREE)

            del self.admin
            with self.certified_writes():
                self.follow("Upgrade from 0.4.0")
            self.check_databases(3)
            self.check_backends("sled", 3)
            self.assertEqual(self.check_cluster(pods, THREE, THREE), cluster)
            for prefix, server_id in zip(pods, THREE, strict=True):
                self.check_confinement(prefix, server_id)
            self.assertNotIn("client-admin", self.shell("kubectl describe secret polyarch-certs"))
