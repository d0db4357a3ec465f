"""Replaces the scheduler, the kubelet, volumes and DNS. As a program, it is `kubectl exec`."""

import argparse
import base64
import os
import shutil
import subprocess
import tempfile
import threading
import time
import traceback
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import Any
from urllib.request import urlopen

import sandbox
from control_plane import DIRECTORY, ControlPlane
from sandbox import Container, Spec, eventually

KINDS = ("pods", "services", "secrets", "configmaps", "persistentvolumeclaims")
DNS_ANNOTATION = "external-dns.alpha.kubernetes.io/hostname"


class Kubelet:
    def __init__(self, api: ControlPlane, layers: dict[str, list[str]], is_ipv6: bool) -> None:
        """`layers` has the names of the images that exist, and what each adds to Polyarch's."""
        self.api = api
        self.layers = layers
        self.is_ipv6 = is_ipv6
        self.objects: dict[str, list[Any]] = {}
        self.workers: dict[str, Pod] = {}
        # What a real kubelet would answer with a restart, and errors of this file.
        self.failures: list[str] = []
        self.is_running = True
        self.thread = self.in_background(self.run)

    def in_background(self, work: Callable[[], None]) -> threading.Thread:
        def guarded() -> None:
            try:
                work()
            except BaseException:
                self.failures.append(traceback.format_exc())
                raise

        thread = threading.Thread(target=guarded, daemon=True)
        thread.start()
        return thread

    def stop(self) -> None:
        self.is_running = False
        for thread in [self.thread, *(pod.thread for pod in self.workers.values())]:
            thread.join()

    def run(self) -> None:
        while self.is_running:
            self.objects = {kind: self.list(kind) for kind in KINDS}
            for pod in self.objects["pods"]:
                uid = pod["metadata"]["uid"]
                if uid not in self.workers and self.has_claims(pod):
                    self.workers[uid] = Pod(self, pod)
            sandbox.set_names("kubernetes", self.records())
            time.sleep(0.5)

    def list(self, kind: str) -> Any:
        query = "?fieldSelector=type=Opaque" if kind == "secrets" else ""
        return self.api.call("GET", f"/api/v1/{kind}{query}")["items"]

    def find(self, kind: str, namespace: str, name: str) -> Any:
        for found in self.objects[kind]:
            if (found["metadata"]["namespace"], found["metadata"]["name"]) == (
                namespace,
                name,
            ):
                return found
        return None

    def has_claims(self, pod: Any) -> bool:
        for volume in pod["spec"]["volumes"]:
            if claim := volume.get("persistentVolumeClaim"):
                namespace = pod["metadata"]["namespace"]
                found = self.find("persistentvolumeclaims", namespace, claim["claimName"])
                if not found or "deletionTimestamp" in found["metadata"]:
                    return False
        return True

    def records(self) -> dict[str, str]:
        """A Service with an address resolves to its first endpoint."""
        records: dict[str, str] = {}
        for service in self.objects["services"]:
            meta, spec = service["metadata"], service["spec"]
            domain = f"{meta['name']}.{meta['namespace']}.svc"
            for pod in filter(
                lambda pod, service=service: is_endpoint(pod, service),
                self.objects["pods"],
            ):
                names = [domain]
                if spec["clusterIP"] == "None" and pod["spec"].get("subdomain") == meta["name"]:
                    names.append(f"{pod['spec']['hostname']}.{domain}")
                names += [f"{name}.cluster.local" for name in names]
                if spec["type"] == "LoadBalancer":
                    names.append(meta["annotations"][DNS_ANNOTATION])
                for name in names:
                    records.setdefault(name, pod["status"]["podIP"])
        return records


def is_endpoint(pod: Any, service: Any) -> bool:
    meta, spec = pod["metadata"], service["spec"]
    if meta["namespace"] != service["metadata"]["namespace"] or "podIP" not in pod["status"]:
        return False
    if "selector" not in spec or not spec["selector"].items() <= meta["labels"].items():
        return False
    ports = {(port["containerPort"], port["protocol"]) for port in pod["spec"]["containers"][0]["ports"]}
    for port in spec["ports"]:
        assert port["port"] == port["targetPort"] and (port["port"], port["protocol"]) in ports
    is_ready = any(it["type"] == "Ready" and it["status"] == "True" for it in pod["status"]["conditions"])
    return spec.get("publishNotReadyAddresses") or (is_ready and "deletionTimestamp" not in meta)


class Pod:
    def __init__(self, kubelet: Kubelet, pod: Any) -> None:
        self.kubelet = kubelet
        self.meta, self.spec = pod["metadata"], pod["spec"]
        self.namespace, self.name = self.meta["namespace"], self.meta["name"]
        self.path = f"/api/v1/namespaces/{self.namespace}/pods/{self.name}"
        self.group = self.spec["securityContext"]["fsGroup"]
        self.address = ""
        self.volumes: dict[str, Path] = {}
        self.projected: dict[str, dict[str, bytes]] = {}
        self.thread = kubelet.in_background(self.run)

    def run(self) -> None:
        call = self.kubelet.api.call
        binding = {"metadata": {"name": self.name}, "target": {"name": "machine"}}
        call("POST", f"{self.path}/binding", binding)
        self.volumes = {it["name"]: self.create_volume(it) for it in self.spec["volumes"]}
        eventually("the Secrets of a pod", self.update_volumes)
        with ExitStack() as stack:
            network = sandbox.network(is_ipv6=self.kubelet.is_ipv6)
            namespace, self.address = stack.enter_context(network)
            (main,) = self.spec["containers"]
            for container in [*self.spec.get("initContainers", []), main]:
                if container.get("restartPolicy") == "Always":
                    stack.enter_context(self.sidecar(container, namespace))
                else:
                    self.run_container(container, namespace)
        self.report("Succeeded", is_ready=False)
        eventually("the deletion of a pod", self.is_ending, seconds=3_600)
        if self.kubelet.is_running:
            call(
                "DELETE",
                self.path,
                {"gracePeriodSeconds": 0, "preconditions": {"uid": self.meta["uid"]}},
            )

    def is_ending(self) -> bool:
        pod = self.kubelet.find("pods", self.namespace, self.name)
        return not self.kubelet.is_running or "deletionTimestamp" in pod["metadata"]

    @contextmanager
    def sidecar(self, definition: Any, namespace: str) -> Iterator[None]:
        """The next container starts when the startup probe passes. The sidecar ends after all others."""
        container = Container(f"{self.namespace}.{self.name}.{definition['name']}")
        process = container.start(self.container_spec(definition), namespace)
        probe = container.entering(definition["startupProbe"]["exec"]["command"])
        eventually(f"the start of {container.name}", lambda: subprocess.call(probe) == 0)
        yield
        assert process.poll() is None, f"{container.name} ended by itself"
        container.stop(self.spec["terminationGracePeriodSeconds"])
        assert process.wait() == 0

    def run_container(self, definition: Any, namespace: str) -> None:
        container = Container(f"{self.namespace}.{self.name}")
        process = container.start(self.container_spec(definition), namespace)
        probes = {kind: Probe(definition, kind, self.address) for kind in ("startup", "liveness", "readiness")}
        reported = None
        while process.poll() is None and not self.is_ending():
            self.update_volumes()
            is_ready = False
            if probes["startup"].is_passing or probes["startup"].poll():
                probes["liveness"].poll()
                is_ready = probes["readiness"].poll()
            assert not probes["startup"].has_failed() and not probes["liveness"].has_failed(), self.name
            if is_ready != reported:
                self.report("Running", is_ready)
                reported = is_ready
            with suppress(subprocess.TimeoutExpired):
                process.wait(0.3)
        is_expected = self.is_ending() or self.spec["restartPolicy"] == "Never"
        container.stop(self.spec["terminationGracePeriodSeconds"])
        status = process.wait()
        assert is_expected and status in (0, 143), f"{self.name} ended with status {status}"

    def container_spec(self, definition: Any) -> Spec:
        image, security = sandbox.image_config(), self.spec["securityContext"]
        assert definition["securityContext"]["readOnlyRootFilesystem"]
        assert not self.spec["enableServiceLinks"]
        environment = dict(pair.split("=", 1) for pair in image["Env"])
        for source in definition.get("envFrom", []):
            secret = self.kubelet.find("secrets", self.namespace, source["secretRef"]["name"])
            environment |= {name: base64.b64decode(text).decode() for name, text in secret["data"].items()}
        for variable in definition.get("env", []):
            environment[variable["name"]] = variable.get("value", "")
            if "valueFrom" in variable:
                assert variable["valueFrom"]["fieldRef"]["fieldPath"] == "status.podIP"
                environment[variable["name"]] = self.address
        arguments = definition.get("args", [] if "command" in definition else image["Cmd"])
        return Spec(
            command=definition.get("command", image["Entrypoint"]) + arguments,
            environment=environment,
            hostname=self.spec.get("hostname", self.name),
            user=f"{security['runAsUser']}:{security['runAsGroup']}",
            groups=[self.group],
            mounts=[
                (
                    str(self.volumes[it["name"]]),
                    it["mountPath"],
                    it.get("readOnly", False),
                )
                for it in definition["volumeMounts"]
            ],
            layers=self.kubelet.layers[definition["image"]],
        )

    def create_volume(self, volume: Any) -> Path:
        """A volume belongs to root and the `fsGroup`. A claim has a `lost+found`, as a new ext4 does."""
        if claim := volume.get("persistentVolumeClaim"):
            found = self.kubelet.find("persistentvolumeclaims", self.namespace, claim["claimName"])
            path = DIRECTORY / found["metadata"]["uid"]
            (path / "lost+found").mkdir(mode=0o700, parents=True, exist_ok=True)
            claims = f"/api/v1/namespaces/{self.namespace}/persistentvolumeclaims"
            bound = {"status": {"phase": "Bound"}}
            self.kubelet.api.call("PATCH", f"{claims}/{claim['claimName']}/status", bound)
        else:
            path = Path(tempfile.mkdtemp(dir=DIRECTORY))
        os.chown(path, 0, self.group)
        path.chmod(0o2775 if claim else 0o2777)
        return path

    def update_volumes(self) -> bool:
        """False while an object or a key is missing. Its volume then keeps the previous files."""
        is_complete = True
        for volume in self.spec["volumes"]:
            source = volume.get("projected") or volume.get("secret") or volume.get("configMap")
            if not source:
                continue
            files: dict[str, bytes] = {}
            try:
                for part in source.get("sources", [volume]):
                    files |= self.files_of(part)
            except LookupError:
                is_complete = False
                continue
            if self.projected.get(volume["name"]) != files:
                self.projected[volume["name"]] = files
                project(self.volumes[volume["name"]], files, source["defaultMode"])
        return is_complete

    def files_of(self, part: Any) -> dict[str, bytes]:
        source = part.get("secret") or part["configMap"]
        kind = "secrets" if "secret" in part else "configmaps"
        name = source.get("secretName") or source["name"]
        data = (self.kubelet.find(kind, self.namespace, name) or {})["data"]
        decode = base64.b64decode if "secret" in part else str.encode
        items = source.get("items", [{"key": key, "path": key} for key in data])
        if source.get("optional"):
            items = [it for it in items if it["key"] in data]
        return {it["path"]: decode(data[it["key"]]) for it in items}

    def report(self, phase: str, is_ready: bool) -> None:
        now = datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
        ready = {"type": "Ready", "status": str(is_ready), "lastTransitionTime": now}
        status = {"phase": phase, "conditions": [ready], "podIP": self.address}
        self.kubelet.api.call("PATCH", f"{self.path}/status", {"status": status})


def project(volume: Path, files: dict[str, bytes], mode: int) -> None:
    """Writes files as the kubelet does: each is a link into `..data`, a link that is replaced atomically."""
    current, link = volume / f"..{time.time_ns()}", volume / "..data"
    previous = link.resolve() if link.exists() else None
    current.mkdir()
    for name, content in files.items():
        (current / name).parent.mkdir(exist_ok=True)
        (current / name).write_bytes(content)
        (current / name).chmod(mode | 0o440)
    (volume / "..data_tmp").symlink_to(current.name)
    (volume / "..data_tmp").replace(link)
    for name in os.listdir(current):
        with suppress(FileExistsError):
            (volume / name).symlink_to(f"..data/{name}")
    if previous:
        shutil.rmtree(previous)


class Probe:
    def __init__(self, container: Any, kind: str, address: str) -> None:
        self.definition = container.get(f"{kind}Probe")
        self.is_passing = self.definition is None
        self.failures = 0
        self.due = 0.0
        if self.definition:
            get = self.definition["httpGet"]
            (port,) = (it for it in container["ports"] if it["name"] == get["port"])
            host = f"[{address}]" if ":" in address else address
            self.url = f"http://{host}:{port['containerPort']}{get['path']}"

    def poll(self) -> bool:
        if self.definition and time.monotonic() >= self.due:
            self.due = time.monotonic() + self.definition["periodSeconds"]
            try:
                urlopen(self.url, timeout=self.definition["timeoutSeconds"]).close()
                self.failures, self.is_passing = 0, True
            except OSError:
                self.failures += 1
                self.is_passing &= not self.has_failed()
        return self.is_passing

    def has_failed(self) -> bool:
        return bool(self.definition) and self.failures >= self.definition["failureThreshold"]


def running_pod(namespace: str, deployment: str) -> str:
    directories = sandbox.CONTAINERS.glob(f"{namespace}.{deployment}-*")
    (name,) = (path.name for path in directories if Container(path.name).pid())
    return name.removeprefix(f"{namespace}.")


if __name__ == "__main__":
    parser = argparse.ArgumentParser("kubectl")
    parser.add_argument("--context", default="default")
    command = parser.add_subparsers(required=True).add_parser("exec")
    command.add_argument("-i", action="store_true")
    command.add_argument("pod")
    command.add_argument("command", nargs="+")
    options = parser.parse_args()
    if options.pod.startswith("deploy/"):
        options.pod = running_pod(options.context, options.pod.removeprefix("deploy/"))
    Container(f"{options.context}.{options.pod}").execute(options.command, options.i)
