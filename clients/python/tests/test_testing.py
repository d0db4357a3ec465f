"""`polyarch.testing`. tests/deployment/server_packages.py runs the example of its page."""

import os
import signal
import subprocess
import sys
import tempfile

import pytest
from cluster import DEADLINE_SECONDS, eventually

from polyarch.testing import TestCluster


@pytest.fixture(autouse=True)
def leftovers(tmp_path, monkeypatch):
    """Lists the files and processes of the test's clusters. None may remain after the test."""
    directory = tmp_path / "with space"
    directory.mkdir()
    monkeypatch.setenv("TMPDIR", str(directory))
    monkeypatch.setattr(tempfile, "tempdir", None)

    def leftovers():
        processes = subprocess.check_output(["ps", "-Awwo", "args"], text=True).splitlines()
        return [*directory.iterdir(), *(line for line in processes if str(directory) in line)]

    yield leftovers
    assert leftovers() == []


def test_a_healed_node_exchanges_writes_only_with_nodes_that_are_not_cut_off():
    with TestCluster(2) as cluster:
        clients = [cluster.client(node, timeout=DEADLINE_SECONDS) for node in (1, 2)]
        clients[0].create_keyspace("visits", "counter")
        sites = [client.counters("visits") for client in clients]
        cluster.cut(1)
        cluster.cut(2)
        for site, amount in zip(sites, (1, 10), strict=True):
            site.add("home", amount)
        cluster.heal(1)
        assert [site.get("home") for site in sites] == [1, 10]
        cluster.heal(2)
        assert [site.get("home") for site in sites] == [11, 11]
        with pytest.raises(ValueError, match="server ids 1 to 2, and not 0"):
            cluster.client(0)
    cluster.stop()
    with pytest.raises(RuntimeError, match="has stopped"):
        cluster.sync()


def test_ports_in_use_and_the_settings_of_another_cluster_are_avoided(monkeypatch):
    monkeypatch.setenv("POLYARCH_PROFILE", "missing.toml")
    monkeypatch.setenv("POLYARCH_DATA_DIR", "/dev/null")
    with TestCluster(1) as first, TestCluster(1) as second:
        assert first.urls != second.urls


def test_an_invalid_schema_is_reported(tmp_path):
    schema = tmp_path / "schema.toml"
    schema.write_text('[keyspaces.orders]\nkind = "table"\n')
    with pytest.raises(RuntimeError, match=r"(?s)did not start.*schema\.toml, line 2: `kind` must be"):
        TestCluster(schema=schema)


def test_a_missing_server_is_reported(monkeypatch):
    monkeypatch.setenv("POLYARCH_BINARY", "/missing")
    with pytest.raises(FileNotFoundError, match="`/missing` is missing.*install the wheel"):
        TestCluster()


@pytest.mark.parametrize("is_ready", [False, True])
def test_a_killed_test_leaves_nothing(leftovers, is_ready):
    program = "from polyarch.testing import TestCluster; cluster = TestCluster(1); input('ready\\n')"
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with subprocess.Popen([sys.executable, "-c", program], start_new_session=True, **pipes) as test:
        eventually(leftovers)
        if is_ready:
            assert test.stdout.readline() == b"ready\n"
        os.killpg(test.pid, signal.SIGKILL)
    eventually(lambda: not leftovers())
