"""Runs three shops on this machine, each with a node and a service, until Ctrl-C. The data is then deleted."""

import argparse
import json
import logging
import secrets
import shutil
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from datetime import timedelta
from pathlib import Path
from tempfile import TemporaryDirectory

import polyarch
from flask import Flask, request
from flask.typing import ResponseReturnValue
from werkzeug.middleware.dispatcher import DispatcherMiddleware
from werkzeug.security import generate_password_hash
from werkzeug.serving import make_server

from model import Account, Database, Product
from service import AUDIENCE, ISSUER, Issuer, Shop, create_app

SERVER_IDS = {"north": 1, "centre": 2, "south": 3}
PASSWORD = "open-the-shop"
PRODUCTS = {
    "coffee": Product(name="Coffee", price=890, available=40),
    "honey": Product(name="Honey", price=650, available=25),
    "teapot": Product(name="Teapot", price=2400, available=3),
}
JWT_SETTINGS = f"""
[http.jwt]
issuer = "{ISSUER}"
audience = "{AUDIENCE}"
secret = "jwt.secret"
groups_claim = "groups"
read = ["order-history:{{shop}}/"]
write = ["stock", "orders:{{shop}}/"]
"""


@dataclass
class Cluster:
    binary: str
    directory: Path
    base_port: int
    urls: list[str] = field(default_factory=list)

    @contextmanager
    def running(self) -> Iterator[None]:
        command = [self.binary, "dev", "--json", "--dir", str(self.directory), "--base-port", str(self.base_port)]
        command += ["--schema", str(Path(__file__).with_name("schema.toml"))]
        # In a session of its own, the cluster gets one signal from this process, and none from the terminal.
        with subprocess.Popen(command, stdout=subprocess.PIPE, text=True, start_new_session=True) as dev:
            try:
                line = dev.stdout and dev.stdout.readline()
                self.urls = [node["http_url"] for node in json.loads(line)["nodes"]] if line else []
                if not self.urls or not all(self.urls):
                    sys.exit("error: the cluster did not start; to choose other ports for this example, use --port")
                yield
            finally:
                dev.terminate()
                dev.communicate()

    def create(self, jwt_secret: str) -> None:
        """Lets `polyarch dev` write the configurations, and replaces its anonymous access with JWTs."""
        with self.running():
            (self.directory / "jwt.secret").write_text(jwt_secret)
        for path in self.directory.glob("node-*.toml"):
            path.write_text(path.read_text().replace('anonymous_role = "write"\n', "") + JWT_SETTINGS)

    def url(self, shop: str) -> str:
        return self.urls[SERVER_IDS[shop] - 1]

    def create_token(self, user: str, *permissions: str) -> str:
        command = [self.binary, "--profile", str(self.directory / "client.toml"), "user"]
        subprocess.check_output([*command, "add", user, *permissions])
        return str(json.loads(subprocess.check_output([*command, "token", user, "--json"]))["secret"])


def add_sample_data(admin: Database) -> None:
    everywhere = admin.with_options(write_concern="all")
    everywhere.documents("stock", Product).put_many(PRODUCTS)
    for name in SERVER_IDS:
        account = Account(shop=name, password_hash=generate_password_hash(PASSWORD))
        everywhere.documents("accounts", Account).put(f"{name}@example.com", account)
        manager = Account(shop=name, password_hash=generate_password_hash(PASSWORD), groups=["managers"])
        everywhere.documents("accounts", Account).put(f"manager@{name}.example.com", manager)


def create_front(cluster: Cluster, admins: dict[str, Database]) -> Flask:
    """Serves the page, and cuts links for it. A real application has no such route."""
    app = Flask(__name__, static_folder="page", static_url_path="")
    app.config["TRUSTED_HOSTS"] = ["127.0.0.1", "localhost"]
    is_cut = dict.fromkeys(admins, False)

    @app.get("/")
    def show_page() -> ResponseReturnValue:
        return app.send_static_file("index.html")

    @app.get("/shops")
    def list_shops() -> ResponseReturnValue:
        return [
            {"name": name, "url": cluster.url(name), "isCut": is_cut[name], "password": PASSWORD} for name in admins
        ]

    @app.route(f"/cuts/<any({', '.join(admins)}):name>", methods=["PUT", "DELETE"])
    def set_links(name: str) -> ResponseReturnValue:
        should_cut = request.method == "PUT"
        change_link = admins[name].cut_link if should_cut else admins[name].heal_link
        for other, server_id in SERVER_IDS.items():
            if other != name:
                change_link(server_id)
        is_cut[name] = should_cut
        return {}

    return app


def serve(cluster: Cluster, port: int, issuer: Issuer) -> None:
    admin_token = cluster.create_token("demo", "--role=admin")
    admins = {name: polyarch.connect(cluster.url(name), token=admin_token) for name in SERVER_IDS}
    add_sample_data(admins["north"])

    app = DispatcherMiddleware(create_front(cluster, admins))
    for name in SERVER_IDS:
        token = cluster.create_token(name, "--read=stock", "--write=accounts")
        shop = Shop(name, cluster.url(name), polyarch.connect(cluster.url(name), token=token))
        app.mounts[f"/{name}"] = create_app(shop, issuer)
    server = make_server("127.0.0.1", port, app, threaded=True)
    print(f"For commands in another terminal: export POLYARCH_PROFILE={cluster.directory / 'client.toml'}")
    print(f"Open http://127.0.0.1:{server.port}/ and press Ctrl-C when you are done.", flush=True)
    server.serve_forever()


def main() -> None:
    parser = argparse.ArgumentParser(prog="run", description=__doc__)
    parser.add_argument("binary", nargs="?", default="polyarch", help="the `polyarch` command (default: on PATH)")
    ports = "of the page; the nodes use the next 7, and 0 picks free ports (default: 7600)"
    parser.add_argument("--port", type=int, default=7600, help=ports)
    parser.add_argument("--token-seconds", type=int, default=300, help="the lifetime of a JWT (default: 300)")
    options = parser.parse_args()
    if not shutil.which(options.binary):
        parser.error(f"cannot find {options.binary}; give the path of a polyarch binary")
    logging.getLogger("werkzeug").setLevel(logging.WARNING)
    for stop in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(stop, signal.default_int_handler)
    issuer = Issuer(secrets.token_hex(32), timedelta(seconds=options.token_seconds))
    with suppress(KeyboardInterrupt), TemporaryDirectory(prefix="polyarch-retail-") as directory:
        print("Starting three nodes", flush=True)
        cluster = Cluster(options.binary, Path(directory), options.port + 1 if options.port else 0)
        cluster.create(issuer.secret)
        with cluster.running():
            serve(cluster, options.port, issuer)


if __name__ == "__main__":
    main()
