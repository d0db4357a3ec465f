"""Schemathesis hooks for .ci/http.

Random names and tokens are rejected early. These hooks create data, and point three of
four generated requests at it.
"""

import os
import random
from typing import Any

import requests
import schemathesis

KINDS = ["lww", "mv", "doc", "set", "counter"]
# Their effects would make later requests to the prepared keyspaces fail.
DISRUPTIVE = {
    "drop_keyspace",
    "rename_keyspace",
    "truncate_keyspace",
    "set_ranges",
    "move_range",
}


def call(method: str, path: str, body: object = None) -> Any:
    headers = {"Authorization": f"Bearer {os.environ['API_TOKEN']}"}
    url = os.environ["API_URL"] + path
    return requests.request(method, url, json=body, headers=headers, timeout=90).json()


def make_conflict(keyspace: str) -> str:
    """Writes two concurrent values, and returns the id of their conflict."""
    key = f"/keyspaces/{keyspace}/keys/k"
    call("PUT", key, {"a": 0})
    context = call("GET", key)["context"]
    for value in ['{"a":1}', '{"a":2}']:
        call("POST", key + "/edit", {"value": value, "context": context})
    return call("GET", f"/conflicts?keyspace={keyspace}&key=k")["items"][0]["id"]


def aim(case: schemathesis.Case, operation: str, choices: random.Random) -> None:
    path = case.path_parameters
    known = {"keyspace": choices.choice(KINDS), "key": "k", "user": "ada"}
    if operation in DISRUPTIVE:
        known["keyspace"] = "scratch"
        call("PUT", "/keyspaces/scratch", {"kind": "lww"})
    elif operation == "create_keyspace":
        known["keyspace"] = f"new-{choices.randrange(50)}"
    elif "user" in path:
        call("PUT", "/users/ada")
    elif "conflict" in path:
        known["conflict"] = make_conflict(choices.choice(["mv", "doc"]))
        shown = call("GET", f"/conflicts/{known['conflict']}")
        known.update(context=shown["context"], gtid=shown["siblings"][0]["gtid"])
    for part in [path, case.query, case.body]:
        replace(part, known)
    case.query.pop("after", None)
    for name in list(case.headers):
        if name.startswith(("Polyarch-", "If-", "Idempotency-", "Last-")):
            del case.headers[name]


def replace(part: object, known: dict[str, str]) -> None:
    if isinstance(part, dict):
        part.update({name: known[name] for name in known if name in part})
        part = list(part.values())
    if isinstance(part, list):
        for item in part:
            replace(item, known)


@schemathesis.hook
def before_call(context: schemathesis.HookContext, case: schemathesis.Case, kwargs: object) -> None:
    operation = case.operation.definition.raw["operationId"]
    path = case.path_parameters
    body = case.body if isinstance(case.body, dict) else None
    choices = random.Random(ascii([operation, path, case.query, case.headers, body]))
    # Schemathesis also reuses names from responses.
    is_protected = path.get("keyspace") and operation in DISRUPTIVE
    if choices.randrange(4) or is_protected or path.get("user") == "schema-tester":
        aim(case, operation, choices)
    if operation == "watch_changes":
        case.query["seconds"] = 0
    # The node would rightly respond with 503 after a drain or a very short timeout.
    if operation.endswith("_member") and str(path["server_id"]).lstrip("+0") == "1":
        path["server_id"] = 2
    if str(case.headers.get("Polyarch-Timeout-Ms", "1")).strip(" +").isdigit():
        case.headers["Polyarch-Timeout-Ms"] = "60000"


for kind in KINDS:
    call("PUT", f"/keyspaces/{kind}", {"kind": kind})
    for key in ["k", "%ff"]:
        assert call("PUT", f"/keyspaces/{kind}/keys/{key}", 1)["gtid"]
make_conflict("doc")
