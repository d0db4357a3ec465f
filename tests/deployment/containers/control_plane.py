"""A real Kubernetes API server with its controllers, on the loopback of the test's network namespace."""

import json
import secrets
import shutil
import ssl
import subprocess
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any
from urllib.request import Request, urlopen

from sandbox import eventually, sh

DIRECTORY = Path("/run/kubernetes")
SERVER = "https://127.0.0.1:6443"
# Without `cronjob`, because the hourly backup of the manual would run between the jobs that the tests start.
CONTROLLERS = "statefulset,deployment,replicaset,job,disruption,serviceaccount,garbagecollector,pvc-protection"
# Each namespace has a context of the same name, and stands for a region.
NAMESPACES = ("default", "us")
STORAGE_CLASS = {
    "metadata": {
        "name": "standard",
        "annotations": {"storageclass.kubernetes.io/is-default-class": "true"},
    },
    "provisioner": "example.com/directories",
    "allowVolumeExpansion": True,
}


class ControlPlane:
    def __init__(self, stack: ExitStack) -> None:
        self.stack = stack
        self.token = secrets.token_hex()
        self.write_credentials()
        self.tls = ssl.create_default_context(cafile=DIRECTORY / "tls.pem")
        self.spawn("etcd --data-dir etcd --unsafe-no-fsync")
        self.spawn("""kube-apiserver --etcd-servers http://127.0.0.1:2379 --bind-address 127.0.0.1
            --advertise-address 10.88.0.1 --tls-cert-file tls.pem --tls-private-key-file tls.key --cert-dir .
            --token-auth-file tokens --service-account-issuer test --service-account-key-file tls.pem
            --service-account-signing-key-file tls.key --service-cluster-ip-range 10.96.0.0/24""")
        eventually("the API server", lambda: self.exists("/api/v1/namespaces/default"))
        self.spawn(f"""kube-controller-manager --kubeconfig {Path.home()}/.kube/config --leader-elect=false
            --secure-port 0 --controllers {CONTROLLERS}""")
        sh("kubectl create namespace us")
        self.call("POST", "/apis/storage.k8s.io/v1/storageclasses", STORAGE_CLASS)
        for namespace in NAMESPACES:
            sh(f"kubectl label namespace {namespace} pod-security.kubernetes.io/enforce=restricted")
            account = f"/api/v1/namespaces/{namespace}/serviceaccounts/default"
            eventually("the controllers", lambda account=account: self.exists(account))

    def write_credentials(self) -> None:
        DIRECTORY.mkdir()
        self.stack.callback(shutil.rmtree, DIRECTORY)
        (DIRECTORY / "tokens").write_text(f"{self.token},admin,admin,system:masters\n")
        sh(f"""cd {DIRECTORY}
            exec > /dev/null
            openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=test -addext subjectAltName=IP:127.0.0.1 \
                -keyout tls.key -out tls.pem 2>&1
            kubectl config set-cluster test --server {SERVER} --certificate-authority $PWD/tls.pem
            kubectl config set-credentials admin --token {self.token}
            for name in {" ".join(NAMESPACES)}; do
                kubectl config set-context $name --cluster test --user admin --namespace $name
            done
            kubectl config use-context default""")

    def spawn(self, line: str) -> None:
        command = line.split()
        with (DIRECTORY / f"{command[0]}.log").open("wb") as log:
            process = subprocess.Popen(command, cwd=DIRECTORY, stdout=log, stderr=log)
        self.stack.enter_context(process)
        self.stack.callback(process.kill)

    def call(self, method: str, path: str, body: object = None) -> Any:
        kind = "merge-patch+json" if method == "PATCH" else "json"
        headers = {
            "Authorization": f"Bearer {self.token}",
            "Content-Type": f"application/{kind}",
        }
        data = None if body is None else json.dumps(body).encode()
        request = Request(SERVER + path, data, headers, method=method)
        with urlopen(request, context=self.tls, timeout=60) as response:
            return json.load(response)

    def exists(self, path: str) -> bool:
        with suppress(OSError):
            return bool(self.call("GET", path))
        return False
