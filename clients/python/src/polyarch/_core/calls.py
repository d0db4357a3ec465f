"""Node selection and retries for one request.

| outcome of an attempt                | read      | write with a key     | other write    |
|--------------------------------------|-----------|----------------------|----------------|
| not sent, or 401, 421, 503 or 507    | next node | next node, a new key | next node      |
| response lost, or another 5xx        | next node | in doubt             | OutcomeUnknown |

A write in doubt keeps its key and its deciding member, until a node reports its outcome.
"""

import json
import random
import secrets
import time
import uuid
from contextlib import suppress
from dataclasses import dataclass, field
from email.utils import parsedate_to_datetime
from typing import Any, Literal
from urllib.parse import urlencode

import httpx

from .._errors import (
    ConditionFailed,
    Error,
    OutcomeUnknown,
    Rejected,
    SessionBehind,
    Unavailable,
    Unreplicated,
)
from .effects import Send, Sleep, Steps
from .session import Session

BODY_BYTES_MAX = 16 << 20
NODE_WAIT_SECONDS_MAX = 60.0
# The time for a response to arrive after the node has stopped waiting.
RESPONSE_SECONDS = 2.0
# A node sends an event at least every 10 s.
STREAM_SILENCE_SECONDS = 30.0
IDEMPOTENCY_KEY_SECONDS = 600.0
# The codes after which no attempt with the same idempotency key can succeed.
KEY_SPENT = ("retry-too-late", "idempotency-mismatch")
NOT_SENT = (httpx.ConnectError, httpx.ConnectTimeout, httpx.PoolTimeout)
# The statuses of a node that does not hold the placement or the key. It cannot verify a placement's token.
MISDIRECTED = (401, 421)


@dataclass
class Node:
    url: str
    server_id: int | None = None
    clock_ahead_seconds: float = 0


@dataclass
class Nodes:
    """What all sessions of one `connect` share."""

    all: list[Node]
    headers: dict[str, str] = field(repr=False)
    preferred: int = 0


@dataclass(frozen=True)
class Scope:
    """The nodes, the session and the options of a client."""

    nodes: Nodes
    session: Session
    timeout: float
    write_concern: int | str | None
    stale: bool

    def __post_init__(self) -> None:
        if not self.timeout > 0:
            raise ValueError("`timeout` must be a positive number of seconds")


@dataclass
class Call:
    """A request and the state of its attempts. `commit` is a write that accepts an idempotency key."""

    scope: Scope
    kind: Literal["read", "stream", "commit", "write"]
    method: str
    path: str
    body: object = None
    query: dict[str, str | bytes] = field(default_factory=dict)
    _idempotency: dict[str, str] = field(default_factory=dict, init=False)
    _is_key_rejected: bool = field(default=False, init=False)
    _in_doubt_since: float | None = field(default=None, init=False)

    def json(self) -> Steps[Any]:
        return (yield from self.send()).json()

    def send(self) -> Steps[httpx.Response]:
        nodes = self.scope.nodes
        first = nodes.preferred
        deadline = time.monotonic() + self.scope.timeout
        failures: dict[int, Error] = {}
        attempts = 0
        while True:
            index = (first + attempts) % len(nodes.all)
            try:
                response = yield from self._attempt(nodes.all[index], deadline)
            except Error as error:
                self._check_retry(error)
                failures[index] = error
                # The address may lead to another member next time, as behind a load balancer.
                nodes.all[index].server_id = None
            else:
                nodes.preferred = index
                return response
            attempts += 1
            if attempts < len(nodes.all):
                continue
            if time.monotonic() >= deadline or all(map(is_final_at_node, failures.values())):
                raise self._give_up(failures)
            if attempts % len(nodes.all) == 0:
                yield backoff(attempts // len(nodes.all))

    def _check_retry(self, error: Error) -> None:
        """Raises the error of the call, unless another attempt is safe and can succeed."""
        if isinstance(error, ConditionFailed | Unreplicated):
            raise error
        if error.code in KEY_SPENT:
            self._idempotency = {}
            raise self._unknown(str(error))
        if isinstance(error, Rejected) and not is_final_at_node(error):
            raise error if self._in_doubt_since is None else self._unknown(str(error))
        if isinstance(error, OutcomeUnknown):
            if not self._idempotency:
                raise self._unknown(str(error))
            if self._in_doubt_since is None:
                self._in_doubt_since = time.time()
        if self._is_key_expired():
            raise self._unknown(str(error))

    def _give_up(self, failures: dict[int, Error]) -> Error:
        causes = "; ".join(f"{self.scope.nodes.all[index].url}: {error}" for index, error in failures.items())
        if self._in_doubt_since is not None:
            return self._unknown(causes)
        error = max(failures.values(), key=relevance)
        return type(error)(f"no node served the request, so it had no effect ({causes})", error.code, error.status)

    def _is_key_expired(self) -> bool:
        return self._in_doubt_since is not None and time.time() - self._in_doubt_since > IDEMPOTENCY_KEY_SECONDS

    def _unknown(self, cause: str) -> OutcomeUnknown:
        can_retry = bool(self._idempotency) and not self._is_key_expired()
        advice = "repeat it only with `retry`" if can_retry else "read the current state before you repeat it"
        error = OutcomeUnknown(f"the write may have taken effect ({cause}); {advice}", "outcome-unknown")
        if can_retry:
            error._steps = self._retry
        return error

    def _retry(self) -> Steps[httpx.Response]:
        if not self._idempotency or self._is_key_expired():
            raise self._unknown("its idempotency key has expired")
        return (yield from self.send())

    def _attempt(self, node: Node, deadline: float) -> Steps[httpx.Response]:
        if self.kind != "commit" or self._is_key_rejected:
            return (yield from self._exchange(node, deadline, {}))
        if self._in_doubt_since is not None:
            return (yield from self._exchange(node, deadline, self._idempotency))
        # The receiving node decides, so that a site that is cut off keeps writing.
        server_id = node.server_id
        if server_id is None:
            me = yield from Call(self.scope, "read", "GET", "/v1/me")._exchange(node, deadline, {})
            server_id = node.server_id = me.json()["server_id"]
        # Nodes reject a key whose time is far from theirs, and this machine's clock can be wrong.
        key = uuid7(time.time() + node.clock_ahead_seconds)
        self._idempotency = {"Idempotency-Key": key, "Polyarch-Deciding-Member": str(server_id)}
        try:
            return (yield from self._exchange(node, deadline, self._idempotency | {"Polyarch-First-Attempt": "true"}))
        except Rejected as error:
            if error.code not in ("idempotency-unavailable", "upgrade-not-finished"):
                raise
        self._idempotency = {}
        self._is_key_rejected = True
        return (yield from self._exchange(node, deadline, {}))

    def _exchange(self, node: Node, deadline: float, headers: dict[str, str]) -> Steps[httpx.Response]:
        request = self._request(node, deadline, headers)
        is_write = self.kind in ("commit", "write")
        uncertain = OutcomeUnknown if is_write else Unavailable
        try:
            response: httpx.Response = yield Send(request, is_stream=self.kind == "stream")
        except NOT_SENT as error:
            code = "untrusted-certificate" if "CERTIFICATE_VERIFY_FAILED" in str(error) else "unreachable"
            raise Unavailable(describe(error), code) from error
        except httpx.RequestError as error:
            raise uncertain(describe(error), "unreachable") from error
        with suppress(ValueError):
            node.clock_ahead_seconds = parsedate_to_datetime(response.headers.get("Date", "")).timestamp() - time.time()
        if token := response.headers.get("Polyarch-Token"):
            carried = request.headers["Polyarch-Token"] if response.is_success else None
            self.scope.session.record(token, carried)
        if response.is_success and (response.status_code == 204 or media_type(response) == self._expected_type()):
            return response
        if media_type(response) == "application/problem+json":
            raise error_of(response.json(), uncertain)
        # Only a node's own 503 shows that a write had no effect. This response is from a proxy or another server.
        kind = Rejected if 300 <= response.status_code < 500 else uncertain
        raise kind(f"the response with status {response.status_code} is not from a node", "http", response.status_code)

    def _expected_type(self) -> str:
        return "text/event-stream" if self.kind == "stream" else "application/json"

    def _request(self, node: Node, deadline: float, headers: dict[str, str]) -> httpx.Request:
        scope = self.scope
        remaining = min(max(deadline - time.monotonic(), 0.1), NODE_WAIT_SECONDS_MAX)
        # A node that hangs must leave time for the others.
        share = min(remaining, scope.timeout / min(len(scope.nodes.all), 3))
        wait = share
        headers = scope.nodes.headers | headers | {"Polyarch-Token": scope.session.token}
        if self.kind == "commit" and scope.write_concern is not None:
            headers["Polyarch-Write-Concern"] = str(scope.write_concern)
            wait = remaining
        headers["Polyarch-Timeout-Ms"] = str(max(int(wait * 1000), 1))
        timeout = httpx.Timeout(wait + RESPONSE_SECONDS, connect=max(share, RESPONSE_SECONDS))
        if self.kind == "stream":
            timeout.read = wait + STREAM_SILENCE_SECONDS
        elif self.kind != "read" and "Idempotency-Key" not in headers:
            timeout.read = remaining + RESPONSE_SECONDS
        content = None
        if self.body is not None:
            headers["Content-Type"] = "application/json"
            content = json.dumps(self.body, ensure_ascii=False, separators=(",", ":")).encode()
            # The node would close the connection during the upload, which would leave the write in doubt.
            if len(content) > BODY_BYTES_MAX:
                raise Rejected(f"the request has {len(content)} bytes, the limit is {BODY_BYTES_MAX}", "too-large")
        url = node.url + self.path + ("?" + urlencode(self.query) if self.query else "")
        extensions = {"timeout": timeout.as_dict()}
        return httpx.Request(self.method, url, headers=headers, content=content, extensions=extensions)


def error_of(problem: dict[str, Any], uncertain: type[Error] = Unavailable) -> Error:
    """The error of a node's problem document."""
    code, status = problem["code"], problem["status"]
    by_code: dict[str, type[Error]] = {
        "behind": SessionBehind,
        "changed": ConditionFailed,
        "unreplicated": Unreplicated,
    }
    if code in by_code:
        kind = by_code[code]
    elif status in (503, 507):
        kind = Unavailable
    elif status >= 500:
        kind = uncertain
    else:
        kind = Rejected
    return kind(problem["detail"], code, status)


def is_final_at_node(error: Error) -> bool:
    """Whether another node may serve the request, although waiting for this one does not help."""
    return error.status in MISDIRECTED or error.code in ("untrusted-certificate", "watch-gap")


def relevance(error: Error) -> tuple[bool, ...]:
    """Orders the errors of different nodes. A node's reason is more useful than the absence of another node."""
    return error.status not in MISDIRECTED, isinstance(error, SessionBehind), error.status is not None


def media_type(response: httpx.Response) -> str:
    return str(response.headers.get("Content-Type", "")).partition(";")[0]


def describe(error: Exception) -> str:
    return str(error) or type(error).__name__


def backoff(failures: int) -> Sleep:
    return Sleep(random.uniform(0.5, 1) * min(0.01 * 2 ** min(failures, 10), 1))


def uuid7(seconds: float) -> str:
    """The standard library has this function only since Python 3.14."""
    milliseconds = int(seconds * 1000)
    bits = milliseconds << 80 | 0x7 << 76 | secrets.randbits(12) << 64 | 0b10 << 62 | secrets.randbits(62)
    return str(uuid.UUID(int=bits))
