"""Follows docs/deployment/compose.md."""

from itertools import permutations

from sandbox import Container, eventually
from scenario import CLONE, Gateway, Scenario

THREE = [1, 2, 3]


def prefixes(ids: list[int]) -> list[str]:
    return [f"docker compose exec -T node-{id}" for id in ids]


def urls(ids: list[int]) -> list[str]:
    return [f"https://localhost:748{id}" for id in ids]


def gateways(ids: list[int]) -> list[Gateway]:
    return [("localhost", 6380 + id) for id in ids]


class ComposeScenario(Scenario):
    page = "compose.md"
    ca = CLONE / "deploy/compose/ca.pem"
    admin = "docker compose run --rm -T admin"

    def tearDown(self) -> None:
        self.shell(f"""cd {CLONE}/deploy/compose
            docker compose down --volumes
            rm -f .env polyarch.env compose.override.yaml""")


class Compose(ComposeScenario):
    def test_a_placement_survives_new_disks_a_renewal_and_a_restore(self) -> None:
        with self.logs_on_failure():
            self.follow("Start")
            cluster = self.check_cluster(prefixes(THREE), THREE, THREE)
            self.check_backends("fjall", 3)
            self.add_users()
            self.follow("Add a placement")
            self.fill_databases(gateways(THREE))
            # The renewal must keep the placement by itself. The new disks then need it in the certificates.
            self.shell("rm .env")
            self.renew_certificates("localhost", 7483)
            with self.certified_writes(urls(THREE)):
                for id in THREE:
                    self.follow("Replace a disk", f"NODE=node-{id}")
            self.check_databases(gateways(THREE))
            self.follow("Back up")
            self.restore_all_nodes(urls(THREE))
            self.check_databases(gateways(THREE))
            self.assertEqual(self.check_cluster(prefixes(THREE), THREE, THREE), cluster)

    def test_the_nodes_start_in_any_order(self) -> None:
        self.shell("cd deploy/compose")
        for order in permutations(THREE):
            with self.logs_on_failure():
                for id in order[:2]:
                    self.start_and_see_it_wait(f"node-{id}")
                self.shell("docker compose up --wait")
                self.check_cluster(prefixes(THREE), THREE, THREE)
                self.shell("docker compose down --volumes")

    def test_the_first_node_with_an_empty_disk_waits_for_the_stopped_ones(self) -> None:
        with self.logs_on_failure():
            self.shell("cd deploy/compose; docker compose up --wait")
            cluster = self.check_cluster(prefixes(THREE), THREE, THREE)
            # Without the CA's volume, the nodes must keep their certificates.
            certificates = "cat /run/volumes/polyarch_certs*/*.pem"
            before = self.shell(certificates)
            self.shell("docker compose down; docker volume rm polyarch_{ca,node-1,node-2}")
            self.start_and_see_it_wait("node-1")
            self.start_and_see_it_wait("node-2")
            self.shell("docker compose up --wait")
            ids = self.shell("grep -h cluster_id /run/volumes/polyarch_node-?/identity.toml")
            self.assertEqual(ids.count(cluster), 3, ids)
            self.assertEqual(self.shell(certificates), before)

    def test_a_misspelled_setting_is_named(self) -> None:
        self.shell("cd deploy/compose; echo POLYARCH_HTTP_ALOWED_ORIGINS=x > polyarch.env")
        output = self.shell("docker compose run --rm node-1 2>&1 || echo status $?")
        self.assertIn("POLYARCH_HTTP_ALOWED_ORIGINS", output)
        self.assertIn("status 78", output)

    def start_and_see_it_wait(self, name: str) -> None:
        log = Container(name).log
        log.write_text("")
        self.shell(f"docker compose up --detach {name}")
        eventually(f"{name} to wait", lambda: "waiting" in log.read_text())
        self.shell(f"docker compose exec {name} polyarch probe live")
        self.assertIn(
            "status 1",
            self.shell(f"docker compose exec {name} polyarch probe ready || echo status $?"),
        )
