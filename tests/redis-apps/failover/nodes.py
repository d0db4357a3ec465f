"""Three voters with default settings, the user `app` and the certified database 1."""

import signal
import subprocess
from contextlib import ExitStack
from pathlib import Path

from redis import Redis, RedisError
from servers import free_ports, wait_for

SERVER_IDS = (1, 2, 3)


class Nodes:
    """Each fault hits node 1, which the clients list first."""

    def __init__(self, binary: str, directory: Path, cleanup: ExitStack) -> None:
        self.binary = binary
        self.directory = directory
        self.cleanup = cleanup
        self.processes: dict[int, subprocess.Popen[bytes]] = {}
        # The nodes' UDP ports are followed by those of their gateways.
        self.base_port = free_ports()
        self.ports = [self.base_port + 2 + server_id for server_id in SERVER_IDS]
        self.run(f"certs dev --nodes 3 --base-port {self.base_port} --dir .")
        for server_id, port in zip(SERVER_IDS, self.ports, strict=True):
            with (directory / f"node-{server_id}.toml").open("a") as config:
                config.write(f'\n[redis]\nlisten = "127.0.0.1:{port}"\n')
            verb = "init" if server_id == 1 else "join"
            self.run(f"{verb} --config node-{server_id}.toml")
            self.serve(server_id)
        self.until_accepted(1, "certify voters 1,2,3")
        self.until_accepted(1, "keyspace certify redis-1")
        self.ask(1, "user add app --write *")
        self.token = self.ask(1, "user token app").strip()
        wait_for("the token at every node", self.have_equal_users)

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

    def serve(self, server_id: int) -> None:
        command = [self.binary, "serve", "--config", f"node-{server_id}.toml"]
        with (self.directory / f"node-{server_id}.log").open("a") as log:
            process = subprocess.Popen(
                command, cwd=self.directory, stdout=subprocess.PIPE, stderr=log
            )
        self.cleanup.enter_context(process)
        self.cleanup.callback(process.kill)
        self.processes[server_id] = process
        assert process.stdout and process.stdout.readline().startswith(b"listening on")

    def fail(self, fault: str) -> None:
        if fault == "kill":
            self.processes[1].kill()
            self.processes[1].wait()
        elif fault == "pause":
            self.processes[1].send_signal(signal.SIGSTOP)
        else:
            self.ask(1, "link cut 2")
            self.ask(1, "link cut 3")

    def recover(self, fault: str) -> None:
        if fault == "kill":
            self.serve(1)
        elif fault == "pause":
            self.processes[1].send_signal(signal.SIGCONT)
        else:
            self.ask(1, "link heal 2")
            self.ask(1, "link heal 3")

    def serves_again(self) -> bool:
        try:
            with Redis("127.0.0.1", self.ports[0], 1, self.token) as client:
                return client.dbsize() > 0
        except RedisError:
            return False
