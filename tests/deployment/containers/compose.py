"""Replaces `docker` for the commands of the manual. The real `docker-compose config` renders the files."""

import argparse
import json
import re
import shutil
import subprocess
import sys
import tempfile
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import sandbox
from sandbox import Container, Spec, eventually

VOLUMES = Path("/run/volumes")
SERVICES = Path("/run/services")
# A key that is not listed would be ignored, and so be untested.
KNOWN_KEYS = {
    *("build", "cap_drop", "command", "depends_on", "entrypoint", "environment"),
    *("healthcheck", "hostname", "image", "network_mode", "networks", "ports"),
    *(
        "profiles",
        "pull_policy",
        "read_only",
        "restart",
        "security_opt",
        "stop_grace_period",
    ),
    *("logging", "ulimits", "volumes"),
}


class Project:
    def __init__(self) -> None:
        text = subprocess.check_output(["docker-compose", "--profile", "*", "config", "--format", "json"])
        config = json.loads(text.replace(b"$$", b"$"))
        self.services: dict[str, Any] = config["services"]
        self.volumes: dict[str, Any] = config["volumes"]
        for directory in (VOLUMES, SERVICES):
            directory.mkdir(exist_ok=True)

    def spec(self, name: str) -> Spec:
        service, image = self.services[name], sandbox.image_config()
        assert set(service) <= KNOWN_KEYS, set(service) - KNOWN_KEYS
        assert service["read_only"] and service["cap_drop"] == ["ALL"]
        if build := service.get("build"):
            dockerfile = Path(build["context"], build["dockerfile"])
            assert dockerfile == Path.cwd().parent / "Dockerfile"
        entrypoint = service["entrypoint"] or image["Entrypoint"]
        default_command = [] if service["entrypoint"] else image["Cmd"]
        is_release = Path.cwd().is_relative_to(sandbox.RELEASE)
        return Spec(
            command=entrypoint + (service["command"] or default_command),
            environment=sandbox.image_environment() | service["environment"],
            hostname=service.get("hostname", "0123456789ab"),
            user=image["User"],
            mounts=[self.mount(volume) for volume in service["volumes"]],
            layers=[str(sandbox.RELEASE_LAYER)] if is_release else [],
        )

    def mount(self, volume: dict[str, Any]) -> tuple[str, str, bool]:
        """A new volume gets the owner and mode of its mount point in the image."""
        assert volume["type"] == "volume"
        if "source" in volume:
            path = VOLUMES / self.volumes[volume["source"]]["name"]
        else:
            path = Path(tempfile.mkdtemp(dir=VOLUMES), "anonymous")
        if not path.exists():
            sandbox.sh(f"cp -a {sandbox.IMAGE_FILES}{volume['target']} {path}")
        return str(path), volume["target"], volume.get("read_only", False)

    def run(self, name: str, spec: Spec, is_service: bool) -> int:
        """Runs a container to its end. A service also has a DNS name and published ports."""
        service = self.services[name]
        with ExitStack() as stack:
            is_connected = service.get("network_mode") != "none"
            namespace, address = stack.enter_context(sandbox.network(is_connected))
            if not is_service:
                return Container(f"{name}-run").start(spec, namespace, True).wait()
            sandbox.set_names(name, {name: address})
            stack.callback(sandbox.set_names, name, {})
            for port in service.get("ports", []):
                listen = f"TCP4-LISTEN:{port['published']},bind={port['host_ip']},fork,reuseaddr"
                target = f"TCP4:{address}:{port['target']}"
                proxy = stack.enter_context(subprocess.Popen(["socat", listen, target]))
                stack.callback(proxy.terminate)
            return Container(name).start(spec, namespace).wait()

    def run_dependencies(self, names: list[str]) -> None:
        dependencies = {}
        for name in names:
            dependencies |= self.services[name].get("depends_on", {})
        for name, dependency in dependencies.items():
            assert dependency["condition"] == "service_completed_successfully"
            status = self.run(name, self.spec(name), is_service=True)
            assert status == 0, Container(name).log.read_text()

    def up(self, names: list[str], should_wait: bool) -> None:
        names = names or [
            name for name, service in self.services.items() if "restart" in service and "profiles" not in service
        ]
        self.run_dependencies(names)
        for name in names:
            state, wanted = SERVICES / name, json.dumps(self.services[name])
            if Container(name).pid() and state.read_text() == wanted:
                continue
            self.remove(name)
            state.write_text(wanted)
            supervisor = [sys.executable, __file__, "compose", "supervise", name]
            quiet = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.DEVNULL)
            subprocess.Popen(supervisor, **quiet)
            eventually(f"the start of {name}", Container(name).pid)
        for name in names if should_wait else []:
            eventually(f"{name} to be healthy", lambda name=name: self.is_healthy(name))

    def supervise(self, name: str) -> None:
        status = self.run(name, self.spec(name), is_service=True)
        (SERVICES / f"{name}.status").write_text(str(status))

    def is_healthy(self, name: str) -> bool:
        check = self.services[name]["healthcheck"]
        assert check["test"][0] == "CMD"
        command = Container(name).entering(check["test"][1:])
        return subprocess.run(command, capture_output=True, check=False).returncode == 0

    def remove(self, name: str) -> None:
        if not (SERVICES / name).exists():
            return
        Container(name).stop(seconds_of(self.services[name]["stop_grace_period"]))
        path = SERVICES / f"{name}.status"
        status = eventually("an exit status", lambda: path.exists() and path.read_text())
        assert status in ("0", "143"), f"{name} ended with status {status}"
        path.unlink()
        (SERVICES / name).unlink()

    def run_once(self, name: str, entrypoint: str | None, command: list[str]) -> int:
        self.run_dependencies([name])
        if entrypoint:
            self.services[name]["entrypoint"] = [entrypoint]
        if command:
            self.services[name]["command"] = command
        return self.run(name, self.spec(name), is_service=False)


def seconds_of(duration: str) -> int:
    parts = re.findall(r"(\d+)([ms])", duration)
    return sum(int(number) * {"m": 60, "s": 1}[unit] for number, unit in parts)


def parse(arguments: list[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser("docker compose")
    commands = parser.add_subparsers(dest="verb", required=True)
    for verb, flags in {
        "up": ["--wait", "--detach"],
        "down": ["--volumes"],
        "rm": ["--stop", "--force"],
        "exec": ["-T"],
        "run": ["--rm", "-T"],
        "cp": [],
        "supervise": [],
    }.items():
        command = commands.add_parser(verb)
        for flag in flags:
            command.add_argument(flag, action="store_true")
        if verb == "run":
            command.add_argument("--entrypoint")
        command.add_argument("words", nargs=argparse.REMAINDER)
    return parser.parse_args(arguments)


def compose(options: argparse.Namespace) -> None:
    project, words = Project(), options.words
    match options.verb:
        case "up":
            project.up(words, options.wait)
        case "supervise":
            project.supervise(words[0])
        case "exec":
            Container(words[0]).execute(words[1:], has_input=True)
        case "run":
            sys.exit(project.run_once(words[0], options.entrypoint, words[1:]))
        case "cp":
            name, path = words[0].split(":")
            shutil.copy(Path("/proc", str(Container(name).pid()), "root", path[1:]), words[1])
        case "rm" | "down":
            for name in words or project.services:
                project.remove(name)
            if options.verb == "down" and options.volumes:
                shutil.rmtree(VOLUMES)


if __name__ == "__main__":
    match sys.argv[1:]:
        case ["compose", "config", *arguments]:
            sys.exit(subprocess.call(["docker-compose", "config", *arguments]))
        case ["compose", "build"]:
            # The image exists, and the directory selects its release.
            pass
        case ["compose", *arguments]:
            compose(parse(arguments))
        case ["volume", "rm", "--force", *names] | ["volume", "rm", *names]:
            for name in names:
                shutil.rmtree(VOLUMES / name)
        case other:
            sys.exit(f"not supported: docker {' '.join(other)}")
