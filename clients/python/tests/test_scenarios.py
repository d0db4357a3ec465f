"""Runs the fault scenarios that all clients share."""

import asyncio
import inspect
import json
import os
import signal
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from urllib.parse import quote

import pytest
from cluster import DEADLINE_SECONDS, Cluster, Proxy, eventually, get_json

import polyarch

SCENARIOS = json.loads((Path(__file__).parents[2] / "scenarios.json").read_text())["scenarios"]
OURS = [one for one in SCENARIOS if "python" in one["clients"]]
NEED_PROXIES = {"slow", "lose_response", "connections"}
NODES = (1, 2, 3)
ERRORS = {
    polyarch.OutcomeUnknown: "outcome-unknown",
    polyarch.Unavailable: "unavailable",
    polyarch.SessionBehind: "session-behind",
}


@pytest.fixture(scope="module")
def clusters(tmp_path_factory):
    """One for each form, so that both wait for their timeouts concurrently."""
    clusters = [Cluster(tmp_path_factory.mktemp("scenarios")) for _ in range(2)]
    with clusters[0].running(), clusters[1].running():
        for cluster in clusters:
            cluster.separate()
        yield clusters


@pytest.fixture
def contract():
    """The other tests check the requests. Without that, these need no third cluster."""


class Run:
    """One scenario with one form of the client. Each step is a method."""

    def __init__(self, cluster, scenario, connect, key):
        self.cluster = cluster
        self.scenario = scenario
        self.key = key
        self.proxies = []
        self.cuts = []
        self.runner = asyncio.Runner()
        urls = [cluster.urls[node - 1] for node in scenario["nodes"]]
        if NEED_PROXIES & {step["do"] for step in scenario["steps"]}:
            self.proxies = [Proxy(url) for url in urls]
            urls = [proxy.url for proxy in self.proxies]
        self.db = connect(urls, timeout=scenario["timeout_ms"] / 1000)
        self.is_async = connect is polyarch.connect_async
        self.counters = self.db.counters("counter")
        self.values = self.db.values("lww")

    def perform(self):
        try:
            for node in set(NODES) - self.cluster.processes.keys():
                self.start(node)
            for node in NODES:
                self.wait_for_links(node, 2)
            for step in self.scenario["steps"]:
                self.step(**step)
        finally:
            self.wait(self.db.close())
            self.runner.close()
            self.undo_faults()

    def step(self, do, error=None, **arguments):
        if error is None:
            return getattr(self, do)(**arguments)
        with pytest.raises(polyarch.Error) as raised:
            getattr(self, do)(**arguments)
        self.failure = raised.value
        assert ERRORS.get(type(self.failure)) in error

    def undo_faults(self):
        for proxy in self.proxies:
            proxy.close()
        for process in self.cluster.processes.values():
            process.send_signal(signal.SIGCONT)
        for node in self.cuts:
            if node not in self.cluster.processes:
                self.start(node)
            for other in set(NODES) - {node}:
                self.admin(node).heal_link(other)
        self.cluster.close_clients()

    def wait(self, result):
        return self.runner.run(result) if inspect.iscoroutine(result) else result

    def admin(self, node):
        return self.cluster.connect(self.cluster.urls[node - 1], token=self.cluster.admin_token)

    def wait_for_links(self, node, count):
        url = f"{self.cluster.urls[node - 1]}/v1/status"
        eventually(lambda: sum(peer["linked"] for peer in get_json(url)["peers"]) == count)

    def increment(self, times=1):
        async def in_tasks():
            await asyncio.gather(*(self.counters.add(self.key) for _ in range(times)))

        if self.is_async:
            return self.wait(in_tasks())
        with ThreadPoolExecutor(min(times, 200)) as pool:
            list(pool.map(self.counters.add, [self.key] * times))

    def put(self, bytes):
        self.wait(self.values.put(self.key, b"x" * bytes))

    def count(self, value=None):
        assert self.wait(self.counters.get(self.key)) == value

    def retry(self):
        def is_done():
            try:
                if isinstance(self.failure, polyarch.OutcomeUnknown):
                    self.wait(self.failure.retry_async() if self.is_async else self.failure.retry())
                else:
                    self.increment()
            except (polyarch.OutcomeUnknown, polyarch.Unavailable) as error:
                self.failure = error
                return False
            return True

        eventually(is_done)

    def reset_session(self):
        self.db.reset_session()

    def served_by(self, node):
        url = f"{self.cluster.urls[node - 1]}/v1/keyspaces/lww/keys/{quote(self.key, safe='')}"

        def writer():
            self.put(1)
            headers = {"Polyarch-Token": self.db.session_token, "Polyarch-Timeout-Ms": "60000"}
            return get_json(url, headers)["siblings"][0]["server_id"]

        eventually(lambda: writer() == node)

    def replicated(self):
        for node in self.cluster.processes:
            reader = self.cluster.connect(self.cluster.urls[node - 1], session=self.db.session_token)
            reader.counters("counter").get(self.key)

    def connections(self, max):
        assert 0 < sum(proxy.accepted for proxy in self.proxies) <= max

    def idle(self, ms):
        self.runner.run(asyncio.sleep(ms / 1000))

    def kill(self, node):
        self.cluster.kill(node)

    def start(self, node):
        self.cluster.start(node)

    def pause(self, node):
        process = self.cluster.processes[node]
        process.send_signal(signal.SIGSTOP)
        # The threads of a process run until one of them has received the signal.
        os.waitpid(process.pid, os.WUNTRACED)

    def resume(self, node):
        self.cluster.processes[node].send_signal(signal.SIGCONT)

    def cut(self, node):
        self.cluster.confirm()
        self.cuts.append(node)
        for other in set(NODES) - {node}:
            self.admin(node).cut_link(other)
        self.wait_for_links(node, 0)

    def slow(self, bytes_per_second):
        for proxy in self.proxies:
            proxy.bytes_per_second = bytes_per_second

    def lose_response(self):
        self.proxies[0].faults = ["lose response"]


@pytest.mark.parametrize("scenario", OURS, ids=lambda scenario: scenario["name"])
def test_a_shared_scenario_holds_in_both_forms(clusters, scenario, key):
    forms = zip(clusters, (polyarch.connect, polyarch.connect_async), strict=True)
    runs = [Run(cluster, scenario, connect, key) for cluster, connect in forms]
    with ThreadPoolExecutor() as pool:
        list(pool.map(Run.perform, runs, timeout=4 * DEADLINE_SECONDS))
    assert not any(proxy.faults for run in runs for proxy in run.proxies)
