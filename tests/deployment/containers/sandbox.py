"""Containers as processes in namespaces. Their state is in /run, so the tests and bin/kubectl share it."""

import itertools
import json
import os
import shlex
import shutil
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Any

IMAGE_FILES = Path("/run/image/files")
CONTAINERS = Path("/run/containers")
LOGS = Path("/run/logs")
HOSTS = Path("/run/hosts")
BRIDGE_ADDRESS = "10.88.0.1"

network_lock = threading.Lock()
network_numbers = itertools.count(2)
records_by_owner: dict[str, str] = {}


def sh(line: str) -> None:
    subprocess.run(["sh", "-ec", line], check=True)


def eventually(what: str, attempt: Callable[[], Any], seconds: int = 180) -> Any:
    deadline = time.monotonic() + seconds
    while not (result := attempt()):
        if time.monotonic() > deadline:
            raise TimeoutError(f"waited {seconds} s for {what}")
        time.sleep(0.2)
    return result


def image_config() -> dict[str, Any]:
    return json.loads(Path("/run/image/inspect.json").read_text())["OCIv1"]["config"]


def create_bridge() -> None:
    """Prepares the test's own namespaces, once."""
    if HOSTS.exists():
        return
    for directory in (CONTAINERS, LOGS):
        directory.mkdir()
    HOSTS.touch()
    set_names("localhost", {"localhost": "127.0.0.1"})
    sh(f"""ip link set lo up
        ip link add lan address 02:00:00:00:00:01 type bridge
        ip address add {BRIDGE_ADDRESS}/16 dev lan
        ip address add fd88::1/64 dev lan nodad
        ip link set lan up
        ip route add default dev lan
        mount --bind {HOSTS} /etc/hosts
        mount --bind /dev/null /etc/resolv.conf""")


def set_names(owner: str, addresses: dict[str, str]) -> None:
    """Replaces the DNS records of an owner."""
    with network_lock, HOSTS.open("r+b", buffering=0) as hosts:
        records_by_owner[owner] = "".join(f"{address} {name}\n" for name, address in addresses.items())
        text = "".join(records_by_owner.values())
        # One write of a fixed size, because the file is mounted and is read meanwhile.
        hosts.write(text.ljust(8192, "\n").encode())


@contextmanager
def network(is_ipv6: bool) -> Iterator[tuple[str, str]]:
    """The name of a new network namespace, and its address, which was never used before."""
    with network_lock:
        number = next(network_numbers)
        name, address = f"net{number}", f"10.88.{number // 256}.{number % 256}"
        sh(f"ip netns add {name}; ip -n {name} link set lo up")
    assignment = f"{address}/16"
    if is_ipv6:
        address = f"fd88::{number:x}"
        assignment = f"{address}/64 nodad"
    sh(f"""ip link add {name} type veth peer name eth0 netns {name}
        ip link set {name} master lan up
        ip -n {name} address add dev eth0 {assignment}
        ip -n {name} link set eth0 up""")
    try:
        yield name, address
    finally:
        sh(f"ip netns delete {name}")


@dataclass
class Spec:
    command: list[str]
    environment: dict[str, str]
    hostname: str
    user: str
    # The source, the target, and whether the mount is read-only.
    mounts: list[tuple[str, str, bool]]
    groups: list[int]
    # Directories that are laid over the image's files.
    layers: list[str]

    def unprivileged(self, command: list[str]) -> list[str]:
        user, group = self.user.split(":")
        assert user != "0", "the container runs as root"
        groups = ",".join([group, *map(str, self.groups)])
        variables = [f"{name}={value}" for name, value in self.environment.items()]
        limits = ["--no-new-privs", "--bounding-set=-all", "--inh-caps=-all"]
        identity = [f"--reuid={user}", f"--regid={group}", f"--groups={groups}"]
        return ["setpriv", *identity, *limits, "env", "-i", *variables, *command]


class Container:
    def __init__(self, name: str) -> None:
        self.name = name
        self.directory = CONTAINERS / name
        self.log = LOGS / name

    def start(self, spec: Spec, namespace: str) -> subprocess.Popen[bytes]:
        """Starts the command as process 1, with a read-only root."""
        shutil.rmtree(self.directory, ignore_errors=True)
        for part in ("upper", "work", "merged"):
            (self.directory / part).mkdir(parents=True)
        (self.directory / "spec.json").write_text(json.dumps(asdict(spec)))
        enter = f"nsenter --net=/run/netns/{namespace} unshare --mount --pid --uts --ipc --fork"
        command = [*enter.split(), "sh", "-ec", self.setup_script(spec)]
        with self.log.open("ab") as log:
            process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

        def has_started() -> bool:
            found = [
                "pgrep",
                "--parent",
                str(process.pid),
                "--uid",
                spec.user.split(":")[0],
            ]
            if pid := subprocess.run(found, capture_output=True, check=False).stdout:
                (self.directory / "pid.new").write_bytes(pid)
                (self.directory / "pid.new").rename(self.directory / "pid")
            return bool(pid) or process.poll() is not None

        eventually(f"the start of {self.name}", has_started)
        return process

    def setup_script(self, spec: Spec) -> str:
        lower = ":".join([*spec.layers, str(IMAGE_FILES)])
        lines = [
            f"cd {self.directory}",
            f"hostname {spec.hostname}",
            f"mount -t overlay overlay -o lowerdir={lower},upperdir=upper,workdir=work merged",
            "mount -t proc proc merged/proc",
            "touch merged/etc/hosts; : > merged/etc/resolv.conf",
            f"mount --bind -o ro {HOSTS} merged/etc/hosts",
            "mount -t tmpfs -o mode=755 tmpfs merged/dev",
            "for name in null urandom; do touch merged/dev/$name; mount --bind /dev/$name merged/dev/$name; done",
        ]
        for source, target, is_read_only in spec.mounts:
            lines.append(f"mkdir -p merged{target}")
            mode = "ro" if is_read_only else "rw"
            lines.append(f"mount --bind -o {mode} {source} merged{target}")
        lines.append("mount -o remount,bind,ro merged")
        lines.append(f"exec chroot merged {shlex.join(spec.unprivileged(spec.command))}")
        return "\n".join(lines)

    def pid(self) -> int | None:
        """The id of process 1, while it runs."""
        with suppress(FileNotFoundError):
            pid = int((self.directory / "pid").read_text())
            if Path(f"/proc/{pid}").exists():
                return pid
        return None

    def spec(self) -> Spec:
        return Spec(**json.loads((self.directory / "spec.json").read_text()))

    def entering(self, command: list[str]) -> list[str]:
        """The command line that runs a command in the container."""
        if not (pid := self.pid()):
            raise ProcessLookupError(f"{self.name} does not run")
        enter = f"nsenter --target {pid} --mount --net --pid --uts --ipc --root --wd"
        return [*enter.split(), *self.spec().unprivileged(command)]

    def execute(self, command: list[str], has_input: bool) -> None:
        stdin = None if has_input else subprocess.DEVNULL
        sys.exit(subprocess.call(self.entering(command), stdin=stdin))

    def stop(self, seconds: int) -> None:
        """An engine would send SIGKILL after the grace period. Here that is a failure."""
        if pid := self.pid():
            os.kill(pid, signal.SIGTERM)
            eventually(f"the end of {self.name}", lambda: not self.pid(), seconds)
