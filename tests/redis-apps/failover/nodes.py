"""Three voters with default settings, the user `app` and the certified database 1."""

import json
import os
import signal
import subprocess
from contextlib import ExitStack
from pathlib import Path

from redis import Redis, RedisError
from servers import wait_for

SERVER_IDS = (1, 2, 3)


class Nodes:
    """Each fault hits node 1, which the clients list first."""

    def __init__(self, binary: str, setup: str, directory: Path, cleanup: ExitStack) -> None:
        self.binary = binary
        self.setup = setup
        self.directory = directory
        self.cleanup = cleanup
        self.processes: dict[int, subprocess.Popen[bytes]] = {}
        files = json.loads(self.run("certs dev --base-port 0 --json --dir ."))
        # The nodes' UDP ports are followed by those of their gateways.
        self.base_port = files["base_port"]
        self.ports = [self.base_port + 2 + server_id for server_id in SERVER_IDS]
        self.sentinel_ports = self.ports
        if setup == "sentinel-port":
            # The numbers of the UDP ports are also free for TCP.
            self.sentinel_ports = [port - len(SERVER_IDS) for port in self.ports]
        self.ca = None
        if setup == "tls":
            self.run("certs gateway --dir . --host localhost")
            self.ca = str(directory / "ca.pem")
        for server_id in SERVER_IDS:
            with (directory / f"node-{server_id}.toml").open("a") as config:
                config.write(self.gateway_settings(server_id))
        self.serve(*SERVER_IDS)
        self.until_accepted(1, "certify voters 1,2,3")
        self.until_accepted(1, "keyspace certify redis-1")
        self.ask(1, "user add app --write *")
        self.token = self.ask(1, "user token app").strip()
        wait_for("the token at every node", self.have_equal_users)

    def gateway_settings(self, server_id: int) -> str:
        port = self.ports[server_id - 1]
        settings = f'\n[redis]\nlisten = "127.0.0.1:{port}"\n'
        if self.setup == "sentinel-port":
            sentinel_port = self.sentinel_ports[server_id - 1]
            settings += f'sentinel_listen = "127.0.0.1:{sentinel_port}"\n'
        if self.setup == "tls":
            settings += 'tls = true\ncert = "gateway.pem"\nkey = "gateway.key"\n'
            settings += f'announce = "localhost:{port}"\n'
        return settings

    def run(self, line: str) -> str:
        command = [self.binary, *line.split()]
        return subprocess.check_output(command, cwd=self.directory, text=True)

    def ask(self, server_id: int, line: str) -> str:
        node = f"127.0.0.1:{self.base_port + server_id - 1}"
        return self.run(f"{line} --profile client.toml --node {node}")

    def have_equal_users(self) -> bool:
        return len({self.ask(it, "user list --json") for it in SERVER_IDS}) == 1

    def until_accepted(self, server_id: int, line: str) -> None:
        """For a command that is rejected while the cluster is still forming."""

        def is_accepted() -> bool:
            try:
                self.ask(server_id, line)
            except subprocess.CalledProcessError:
                return False
            return True

        wait_for(line, is_accepted)

    def serve(self, *server_ids: int) -> None:
        """The nodes of a new cluster must start together."""
        for process in [self.launch(server_id) for server_id in server_ids]:
            assert process.stdout and process.stdout.readline().startswith(b"listening on")

    def launch(self, server_id: int) -> subprocess.Popen[bytes]:
        command = [self.binary, "start", "--config", f"node-{server_id}.toml"]
        # `start` rejects a `POLYARCH_` variable that is no setting.
        env = {key: value for key, value in os.environ.items() if not key.startswith("POLYARCH_")}
        with (self.directory / f"node-{server_id}.log").open("a") as log:
            process = subprocess.Popen(command, cwd=self.directory, env=env, stdout=subprocess.PIPE, stderr=log)
        self.cleanup.enter_context(process)
        self.cleanup.callback(process.kill)
        self.processes[server_id] = process
        return process

    def fail(self, fault: str) -> None:
        if fault == "kill":
            self.processes[1].kill()
            self.processes[1].wait()
        elif fault == "pause":
            self.processes[1].send_signal(signal.SIGSTOP)
        elif fault == "drain":
            self.until_accepted(2, "certify voters 2,3")
            self.until_accepted(2, "node drain 1")
        else:
            self.ask(1, "link cut 2")
            self.ask(1, "link cut 3")

    def recover(self, fault: str) -> None:
        if fault == "kill":
            self.serve(1)
        elif fault == "pause":
            self.processes[1].send_signal(signal.SIGCONT)
        elif fault == "drain":
            self.ask(2, "node rejoin 1")
        else:
            self.ask(1, "link heal 2")
            self.ask(1, "link heal 3")

    def serves_again(self) -> bool:
        tls = {"ssl": True, "ssl_ca_certs": self.ca} if self.ca else {}
        try:
            with Redis("localhost", self.ports[0], 1, self.token, **tls) as client:
                return bool(client.set("serves", "again"))
        except RedisError:
            return False
