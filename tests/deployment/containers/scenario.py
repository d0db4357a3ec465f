"""What the tests share: Kubernetes, a terminal, the manual's commands, and clients."""

import json
import os
import shlex
import shutil
import socket
import ssl
import subprocess
import tempfile
import threading
import time
import tomllib
import unittest
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from http.client import HTTPException
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from itertools import pairwise, product
from pathlib import Path
from typing import Any
from urllib.request import Request, urlopen

import redis
import sandbox
from control_plane import ControlPlane
from kubelet import Kubelet
from sandbox import eventually

from page import read_blocks

CLONE = Path("/run/clone")
VERSION = tomllib.loads((CLONE / "Cargo.toml").read_text())["workspace"]["package"]["version"]
# A heading selects commands from any of these pages.
PAGES = ("docs/deployment/kubernetes.md", "deploy/helm/README.md")
# The origin that the manual allows, and another one.
ALLOWED_PORT, FOREIGN_PORT = 5173, 5174
PAGE = """<body><script>
const headers = {Authorization: 'Bearer %s'};
const url = '%s/v1/keyspaces/accounts/keys/browser';
fetch(url, {method: 'PUT', body: 'hello', headers})
    .then(() => fetch(url, {headers}))
    .then(async (r) => `read ${(await r.json()).siblings[0].value} ${r.headers.has('Polyarch-Token')}`, () => 'blocked')
    .then((text) => document.body.replaceChildren(text));
</script>"""

# The host and the port of a Redis gateway.
Gateway = tuple[str, int]


def prefixes(count: int, context: str = "default") -> list[str]:
    return [f"kubectl --context {context} exec polyarch-{ordinal} --" for ordinal in range(count)]


def urls(count: int) -> list[str]:
    return [f"https://polyarch-{ordinal}.polyarch-nodes.default.svc:7480" for ordinal in range(count)]


def gateways(count: int) -> list[Gateway]:
    return [(f"polyarch-{ordinal}.polyarch-nodes.default.svc", 6379) for ordinal in range(count)]


class Scenario(unittest.TestCase):
    ca = CLONE / "certs/orders/ca.pem"
    admin = "kubectl exec deploy/polyarch-admin -- polyarch"

    def setUp(self) -> None:
        sandbox.create_bridge()
        self.state = Path(tempfile.mkstemp(dir="/run")[1])
        self.state.write_text(f"cd {CLONE}")
        self.token = ""
        self.acknowledged: list[str] = []
        # The keys of each Redis database, by a token and the database's number.
        self.databases: dict[tuple[str, int], dict[bytes, bytes]] = {}
        for log in sandbox.LOGS.iterdir():
            log.unlink()

    @contextmanager
    def kubernetes(self, is_ipv6: bool = False) -> Iterator[ExitStack]:
        with ExitStack() as stack:
            stack.callback(shutil.rmtree, self.ca.parent, ignore_errors=True)
            self.api = ControlPlane(stack)
            self.kubelet = Kubelet(self.api, images(), is_ipv6)
            stack.callback(self.kubelet.stop)
            try:
                yield stack
            except BaseException:
                for log in sorted(sandbox.LOGS.iterdir()):
                    print(f"--- {log.name}", *log.read_text().splitlines()[-25:], sep="\n")
                raise
        self.assertEqual(self.kubelet.failures, [])

    def shell(self, script: str) -> str:
        """Runs commands as in one terminal: the directory and the variables persist."""
        save = f"{{ export -p; echo cd $PWD; }} > {self.state}"
        lines = f". {self.state}\nset -a\n{script}\n{save}"
        command = ["timeout", "600", "bash", "-euo", "pipefail", "-c", lines]
        ended = subprocess.run(command, input="", capture_output=True, text=True, check=False)
        self.assertEqual(ended.returncode, 0, f"{script}\n{ended.stdout}{ended.stderr}")
        return ended.stdout

    def commands(self, heading: str) -> str:
        blocks = [block for page in PAGES for block in read_blocks(CLONE / page)]
        commands = "".join(block.text for block in blocks if block.section == heading and block.language == "sh")
        self.assertTrue(commands, heading)
        return commands

    def follow(self, heading: str, variables: str = "") -> str:
        """Runs the commands of a section of the manual."""
        started = time.monotonic()
        output = self.shell(f"{variables}\n{self.commands(heading)}")
        print(f"{heading} {variables}: {time.monotonic() - started:.0f} s")
        return output

    def add_users(self) -> None:
        self.shell(self.commands("Add users"))
        self.token = self.shell("echo $TOKEN").strip()

    def fill_databases(self, size: int = 200_000) -> None:
        """Fills an active-active and a certified database, in the root and in the placement `eu`."""
        self.shell(f"{self.admin} keyspace certify redis-1")
        for token in (self.token, self.shell("echo $EU_TOKEN").strip()):
            # By default, enough data that fetching it takes longer than starting a node.
            self.write_keys(gateways(1)[0], (token, 0), count=100, size=size)
            self.write_keys(gateways(1)[0], (token, 1), count=20, size=10)
        self.check_databases(3)

    def write_keys(self, gateway: Gateway, database: tuple[str, int], count: int, size: int) -> None:
        keys = {os.urandom(8): os.urandom(size) for _ in range(count)}
        with self.redis_client(gateway, *database) as client:
            for key, value in keys.items():
                client.set(key, value)
        self.databases.setdefault(database, {}).update(keys)

    def check_databases(self, count: int) -> None:
        """Every node has every key."""

        def is_complete(gateway: Gateway, database: tuple[str, int]) -> bool:
            keys = self.databases[database]
            with (
                suppress(redis.RedisError),
                self.redis_client(gateway, *database) as client,
            ):
                return all(client.get(key) == value for key, value in keys.items())
            return False

        for gateway, database in product(gateways(count), self.databases):
            eventually(
                f"the keys of database {database[1]} at {gateway}",
                partial(is_complete, gateway, database),
            )

    def redis_client(self, gateway: Gateway, token: str, number: int) -> redis.Redis:
        return redis.Redis(
            *gateway,
            db=number,
            password=token,
            ssl=True,
            ssl_ca_certs=str(self.ca),
            socket_timeout=60,
            retry=None,
        )

    def announced(self, gateway: Gateway) -> Gateway:
        """The address that a Sentinel client is sent to."""
        with self.redis_client(gateway, self.token, 0) as client:
            host, port = client.execute_command("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "polyarch")
        return host.decode(), int(port)

    def check_backends(self, backend: str, count: int) -> None:
        lines = self.shell(f"{self.admin} status --all --json").splitlines()
        backends = [json.loads(line)["disk"]["backend"] for line in lines]
        self.assertEqual(backends, [backend] * count)

    def restore_all_nodes(self) -> None:
        """Restores from monday.tar, after an attempt with a truncated copy."""
        commands = shlex.quote(self.commands("Restore all nodes"))
        output = self.shell(f"""mv monday.tar whole.tar
            head -c 2000 whole.tar > monday.tar
            bash -c {commands} 2>&1 || mv whole.tar monday.tar""")
        self.assertIn("standard input", output.splitlines()[-1])
        self.check_acknowledged(3)
        self.http("PUT", f"{urls(3)[-1]}/v1/keyspaces/accounts/keys/later", b"1")
        self.follow("Restore all nodes")
        self.check_acknowledged(3)
        self.assertNotIn("later", eventually("a listing", partial(self.keys, urls(3)[-1])))

    def http(self, method: str, url: str, body: bytes | None = None, seconds: int = 30) -> Any:
        request = Request(url, body, {"Authorization": f"Bearer {self.token}"}, method=method)
        tls = ssl.create_default_context(cafile=self.ca)
        with urlopen(request, context=tls, timeout=seconds) as response:
            return json.load(response)

    @contextmanager
    def certified_writes(self) -> Iterator[None]:
        """Writes to three nodes in turn meanwhile. Afterwards, each must have every acknowledged write."""
        is_done, times = threading.Event(), [time.monotonic()]

        def write() -> None:
            for attempt in range(100_000):
                if is_done.wait(0.05):
                    return
                key, url = str(time.time_ns()), urls(3)[attempt % 3]
                with suppress(OSError, HTTPException):
                    # The address of a removed container is silent, and delays the next write by this timeout.
                    self.http(
                        "PUT",
                        f"{url}/v1/keyspaces/accounts/keys/{key}",
                        b"1",
                        seconds=3,
                    )
                    self.acknowledged.append(key)
                    times.append(time.monotonic())

        writer = threading.Thread(target=write)
        writer.start()
        try:
            eventually("the first write", lambda: len(times) > 1)
            yield
            count = len(times)
            eventually("further writes", lambda: len(times) > count + 3)
        finally:
            is_done.set()
            writer.join()
        pause = max(later - earlier for earlier, later in pairwise(times))
        print(f"  {len(times) - 1} certified writes, longest pause {pause:.1f} s")
        self.check_acknowledged(3)

    def check_acknowledged(self, count: int) -> None:
        for url in urls(count):
            keys = eventually(f"a listing of {url}", partial(self.keys, url))
            self.assertEqual(set(self.acknowledged) - keys, set(), url)

    def keys(self, url: str) -> set[str] | None:
        """A linearizable listing; `None` while the node has no leader."""
        keys, after = set(), ""
        with suppress(OSError):
            while after is not None:
                page = self.http("GET", f"{url}/v1/keyspaces/accounts/keys?limit=1000&after={after}")
                keys |= {item["key"] for item in page["items"]}
                after = page["next"]
            return keys
        return None

    def check_cluster(self, prefixes: list[str], members: list[int], voters: list[int]) -> str:
        """Returns the id of the one cluster. Each prefix runs a command in a node's container."""
        ids = set()
        for prefix in prefixes:
            identity = self.shell(f"{prefix} cat /var/lib/polyarch/identity.toml")
            ids.add(tomllib.loads(identity)["cluster_id"])
        self.assertEqual(len(ids), 1, ids)
        lines = self.shell(f"{self.admin} node list --json").splitlines()
        self.assertEqual([json.loads(line)["server_id"] for line in lines], members)
        status = json.loads(self.shell(f"{self.admin} certify status --json"))
        self.assertEqual(status["voters"], voters)
        return ids.pop()

    def check_confinement(self, prefix: str, server_id: int) -> None:
        """The node has no privileges, and no secret but its own."""
        status = self.shell(f"{prefix} cat /proc/1/status /proc/1/mounts")
        for line in (
            "Name:\tpolyarch",
            "Uid:\t10001",
            "CapEff:\t0000000000000000",
            "overlay / overlay ro",
        ):
            self.assertIn(line, status)
        files = self.shell(f"{prefix} find /etc/polyarch /tmp -type f -size +0")
        expected = {"ca.pem", "gateway.pem", "gateway.key"}
        expected |= {f"node-{server_id}.pem", f"node-{server_id}.key"}
        names = {Path(file).name for file in files.split()}
        if server_id == 1:
            names.discard("admin-password")
        self.assertEqual(names, expected)

    def check_secrets(self, prefix: str, password: str) -> None:
        """No log and no `config check` shows the password, the token or a private key."""
        key = self.shell(f"{prefix} cat /etc/polyarch/certs/gateway.key").splitlines()[1]
        texts = [log.read_text() for log in sandbox.LOGS.iterdir()]
        texts.append(self.shell(f"{prefix} polyarch config check 2>&1"))
        for secret in (password.strip(), key, self.token):
            self.assertFalse(any(secret in text for text in texts))
        self.assertFalse(any("panicked" in text for text in texts))

    def check_clients(self, host: str, redis_port: int, http_port: int, password: str) -> None:
        """Each client accepts the gateway under its name, and rejects it under another."""
        sandbox.set_names("other", {"other.test": socket.gethostbyname(host)})
        connect = partial(
            redis.Redis,
            port=redis_port,
            ssl=True,
            ssl_ca_certs=str(self.ca),
            ssl_check_hostname=True,
            retry=None,
        )
        for login in (
            {"password": self.token},
            {"username": "admin", "password": password},
        ):
            with connect(host, **login) as client:
                self.assertEqual(client.pipeline().set("k", "v").get("k").execute(), [True, b"v"])
        with (
            connect("other.test") as client,
            self.assertRaisesRegex(redis.ConnectionError, "Hostname mismatch"),
        ):
            client.ping()

        url, other_url = (f"https://{name}:{http_port}" for name in (host, "other.test"))
        curl = f"curl -sS --cacert {self.ca} -H 'Authorization: Bearer {self.token}'"
        self.assertEqual(json.loads(self.shell(f"{curl} {url}/v1/me"))["name"], "shop")
        self.assertEqual(self.shell(f"{curl} {other_url}/v1/me || echo $?"), "60\n")

        with tempfile.TemporaryDirectory(dir="/run") as home:
            database = f"{home}/.pki/nssdb"
            self.shell(f"""mkdir -p {database}
                certutil -d sql:{database} -N --empty-password
                certutil -d sql:{database} -A -t C,, -n cluster -i {self.ca}""")
            self.assertIn("Log in to Polyarch", self.browse(home, url))
            self.assertIn("ERR_CERT_COMMON_NAME_INVALID", self.browse(home, other_url))
            Path(home, "index.html").write_text(PAGE % (self.token, url))
            for port, expected in (
                (ALLOWED_PORT, "read hello true"),
                (FOREIGN_PORT, "blocked"),
            ):
                with web_server(home, port):
                    self.assertIn(
                        f"<body>{expected}",
                        self.browse(home, f"http://localhost:{port}/"),
                    )

    def browse(self, home: str, url: str) -> str:
        # The test runs as root, for which Chromium has no sandbox.
        return self.shell(f"""HOME={home} timeout 120 chromium --headless --no-sandbox --disable-gpu --disable-quic \
            --no-first-run --disable-background-networking --disable-component-update --disable-sync \
            --user-data-dir=$(mktemp -d -p {home}) --virtual-time-budget=10000 --dump-dom {shlex.quote(url)} 2>&1""")

    def served_certificate(self, host: str, port: int) -> bytes:
        tls = ssl.create_default_context(cafile=self.ca)
        with (
            socket.create_connection((host, port), 10) as plain,
            tls.wrap_socket(plain, server_hostname=host) as stream,
        ):
            return stream.getpeercert(binary_form=True)

    def renew_certificates(self, host: str, port: int) -> None:
        before = self.served_certificate(host, port)
        self.follow("Renew certificates")
        eventually("the new certificate", lambda: self.served_certificate(host, port) != before)


@contextmanager
def web_server(directory: str, port: int) -> Iterator[None]:
    handler = partial(SimpleHTTPRequestHandler, directory=directory)
    with ThreadingHTTPServer(("127.0.0.1", port), handler) as server:
        threading.Thread(target=server.serve_forever).start()
        try:
            yield
        finally:
            server.shutdown()


def images() -> dict[str, list[str]]:
    """The images of the manual. That of rclone is Polyarch's with one more program."""
    programs = Path("/run/rclone/usr/local/bin")
    programs.mkdir(parents=True, exist_ok=True)
    shutil.copy(shutil.which("rclone"), programs)
    return {
        f"registry.example.com/polyarch:{VERSION}": [],
        "docker.io/rclone/rclone:1": ["/run/rclone"],
    }
