import json
import uuid

import pytest
from cluster import Cluster, Proxy, eventually, get_json
from openapi import Contract

from polyarch._core import streams, views
from polyarch._http import blocking


@pytest.fixture(scope="session")
def dev(tmp_path_factory):
    """The cluster of `polyarch dev`."""
    with Cluster(tmp_path_factory.mktemp("dev")).running() as cluster:
        cluster.run("keyspace", "create", "bank", "--kind", "doc", "--certified", "--write-concern", "all")
        yield cluster


@pytest.fixture(scope="session")
def secure(tmp_path_factory):
    """A cluster with TLS and without anonymous access. Nodes 2 and 3 may hold the placement `shop`."""
    cluster = Cluster(tmp_path_factory.mktemp("secure"))
    directory = ["--dir", cluster.directory]
    try:
        files = json.loads(cluster.run("certs", "dev", "--base-port=0", "--json", *directory).stdout)
        cluster.base_port = files["base_port"]
        cluster.urls = [f"https://127.0.0.1:{cluster.base_port + node}" for node in (1, 2, 3)]
        cluster.run("certs", "gateway", "--host", "127.0.0.1", "--name", "web", *directory)
        for node, url in enumerate(cluster.urls, 1):
            config = cluster.directory / f"node-{node}.toml"
            settings = f'listen = "{url.removeprefix("https://")}"\ntls = true\n'
            settings += 'cert = "gateway-web.pem"\nkey = "gateway-web.key"\n'
            config.write_text(f"{config.read_text()}\n[http]\n{settings}")
            if node > 1:
                cluster.run("certs", "node", "--server-id", str(node), "--placement", "shop", "--overwrite", *directory)
        cluster.start(1, 2, 3)
        eventually(lambda: cluster.run("node", "list", check=False).stdout.count("active") == 3)
        cluster.admin_token = cluster.token("owner", "--role", "admin")
        cluster.options |= {"token": cluster.admin_token, "tls": cluster.directory / "ca.pem"}
        yield cluster
    finally:
        cluster.stop()


@pytest.fixture(scope="session")
def openapi_document(dev):
    return get_json(f"{dev.urls[0]}/v1/openapi.json")


@pytest.fixture(autouse=True)
def contract(dev, openapi_document, monkeypatch):
    """Checks all requests, responses and events of each test against the OpenAPI document."""
    contract = Contract(openapi_document)
    send = blocking.Pool.send

    def checked_send(pool, request):
        operation = contract.check_request(request)
        response, stream = send(pool, request)
        contract.check_response(operation, response)
        return response, stream

    def checked(on_event):
        def checked_on_event(follower, name, cursor, data):
            contract.check_event(data)
            return on_event(follower, name, cursor, data)

        return checked_on_event

    monkeypatch.setattr(blocking.Pool, "send", checked_send)
    for follower in (streams.Watch, views.LiveView):
        monkeypatch.setattr(follower, "on_event", checked(follower.on_event))
    yield contract
    dev.close_clients()
    assert contract.violations == []


@pytest.fixture
def db(dev):
    return dev.connect()


@pytest.fixture
def admin(dev):
    return dev.connect(token=dev.admin_token)


@pytest.fixture
def proxy(dev):
    proxy = Proxy(dev.urls[0])
    yield proxy
    proxy.close()


@pytest.fixture
def key():
    return f"test/{uuid.uuid4()}"


@pytest.fixture
def uncompressed(monkeypatch):
    """Lets a proxy see the text of events."""
    for module in ("blocking", "asynchronous"):
        monkeypatch.setattr(f"polyarch._http.{module}.headers_of", lambda request: request.headers)
