"""Node selection and retries for one request.

| outcome of an attempt                | read      | write with a key     | other write    |
|--------------------------------------|-----------|----------------------|----------------|
| not sent, or 401, 421, 503 or 507    | next node | next node, a new key | next node      |
| 429 with `Retry-After`               | same node | same node, a new key | same node      |
| response lost, or another 5xx        | next node | in doubt             | OutcomeUnknown |

A write in doubt keeps its key and its deciding member, until a node reports its outcome.
"""

import json
import secrets
import time
import uuid
from collections.abc import Collection
from concurrent.futures import Future
from dataclasses import dataclass, field
from email.utils import parsedate_to_datetime
from enum import Enum
from typing import Any, Literal
from urllib.parse import urlencode

from .._errors import (
    ClientClosed,
    ConditionFailed,
    Error,
    OutcomeUnknown,
    Rejected,
    SessionBehind,
    Unavailable,
    Unreplicated,
)
from .credentials import TOKEN_FUNCTION, Bearer
from .effects import NetworkError, Response, Send, Spawn, Steps, Wait, backoff, sleep_at_least
from .nodes import Node, Nodes
from .queues import Lane
from .session import Session
from .text import utf8

BODY_BYTES_MAX = 16 << 20
NODE_WAIT_SECONDS_MAX = 60.0
# The time for a response to arrive after the node has stopped waiting.
RESPONSE_SECONDS = 2.0
# The slowest upload for which an attempt gets more time than its share of the timeout.
UPLOAD_BYTES_PER_SECOND = 16_000
# A smaller body crosses any usable line within the timeout.
LARGE_BODY_BYTES = 16_000
# A write to a node that hangs is in doubt until the node returns, so a node that was silent this long is asked first.
TRUSTED_SECONDS = 1.0
# How long a probed node may wait for the session's writes, and how long a call waits for the probe.
PROBE_SECONDS = 1.0
PROBE_WAIT_SECONDS = 0.25
IDEMPOTENCY_KEY_SECONDS = 600.0
RETRY_AFTER_SECONDS_MIN = 1.0
RETRY_AFTER_SECONDS_MAX = 86_400.0
# The codes after which no attempt with the same idempotency key can succeed.
KEY_SPENT = ("retry-too-late", "idempotency-mismatch")
# The statuses of a node that does not hold the placement or the key. It cannot verify a placement's token.
MISDIRECTED = (401, 421)
# The codes of a healthy node that is missing other nodes, which only some calls need.
NEEDS_OTHERS = (
    "no-quorum",
    "leader-changed",
    "undecided",
    "owner-unreachable",
    "owner-unavailable",
    "outcome-unknown",
    "members-missing",
    "unconfirmed",
)

encode_json = json.JSONEncoder(ensure_ascii=False, separators=(",", ":")).encode


class Form(Enum):
    """The form of records, as parameters of `Accept`."""

    FULL = ""
    LEAN = "; form=lean"
    """A document has no `siblings`, and no `conflicts` if there are none."""
    WITHOUT_CONTEXT = "; form=lean; context=false"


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
    """A request and the state of its attempts.

    `commit` is a write that accepts an idempotency key. `wait` waits for the write concern, and `check` only validates
    it; both are retried like a read.
    """

    scope: Scope
    kind: Literal["read", "stream", "commit", "write", "wait", "check"]
    method: str
    path: str
    body: object = None
    query: dict[str, str | bytes] = field(default_factory=dict)
    keyspaces: Collection[str] = ()
    """The keyspaces whose keys the call reads or writes."""
    is_divisible: bool = False
    """Whether the caller splits the request if a node is too busy for it."""
    waited_seconds: float = 0
    """How long the call has waited for earlier writes of its keys."""
    form: Form = Form.FULL
    is_in_parts: bool = False
    """Requests live state in parts."""
    is_update: bool = False
    """Whether the commit writes the result of a function that merges siblings."""
    _lane: Lane = field(init=False)
    _content: bytes | None = field(default=None, init=False)
    _idempotency: dict[str, str] = field(default_factory=dict, init=False)
    _is_key_rejected: bool = field(default=False, init=False)
    _in_doubt_since: float | None = field(default=None, init=False)
    _bearer: Bearer | None = field(init=False)
    _renewal_round: int | None = field(default=None, init=False)
    """The last round through the nodes in which the call renewed the token."""

    def __post_init__(self) -> None:
        self._bearer = self.scope.nodes.credentials.current
        if self.kind in ("commit", "wait") and self.scope.write_concern not in (None, 1):
            self._lane = ("concern", str(self.scope.write_concern))
        elif self.kind == "read" and self.scope.stale:
            self._lane = ("stale",)
        else:
            self._lane = (self.kind, *sorted(self.keyspaces))

    def json(self) -> Steps[Any]:
        return json.loads((yield from self.send()).body)

    def send(self) -> Steps[Response]:
        if self.body is not None and self._content is None:
            self._content = encode_body(self.body)
        if self.kind == "stream":
            return (yield from self._try_nodes(self.scope.timeout))
        lanes = self.scope.nodes.lanes.get()
        slots = self.scope.nodes.slots.get()
        queued_at = time.monotonic() - self.waited_seconds
        self.waited_seconds = 0
        yield from lanes.acquire(self._lane)
        try:
            yield from slots.acquire()
            try:
                return (yield from self._try_nodes(self._timeout_after(time.monotonic() - queued_at)))
            finally:
                slots.release()
        finally:
            lanes.release(self._lane)

    def _timeout_after(self, queued_seconds: float) -> float:
        """The time that a call has left. A long queue must not need one timeout for every few calls to fail."""
        scope = self.scope
        outage = scope.nodes.outage or scope.session.outage
        if outage and queued_seconds > scope.timeout:
            raise self._give_up_in_queue(outage)
        return scope.timeout - queued_seconds if self._lane in scope.nodes.stalled else scope.timeout

    def _try_nodes(self, timeout: float) -> Steps[Response]:
        nodes = self.scope.nodes
        deadline = time.monotonic() + timeout
        if not nodes.all[0].is_up:
            yield from probe_preferred_nodes(self.scope)
        order = nodes.in_order(self._lane)
        failures: dict[Node, Error] = {}
        attempts = 0
        while True:
            node = order[attempts % len(order)]
            started = time.monotonic()
            outcome = yield from self._attempt_with_token(node, deadline, attempts // len(order))
            if isinstance(outcome, Response):
                node.is_up = True
                node.avoided_until.pop(self._lane, None)
                nodes.stalled.discard(self._lane)
                nodes.outage = self.scope.session.outage = None
                return outcome
            if self.is_divisible and outcome.code == "busy":
                raise outcome
            self._judge(node, outcome, time.monotonic() - started)
            self._check_retry(outcome)
            failures[node] = outcome
            attempts += 1
            if attempts < len(order):
                continue
            if time.monotonic() >= deadline or all(map(is_final_at_node, failures.values())):
                raise self._give_up(failures)
            if attempts % len(order) == 0:
                yield backoff(attempts // len(order))

    def _attempt_with_token(self, node: Node, deadline: float, round_number: int) -> Steps[Response | Error]:
        """Returns the error of an attempt, so that it is not confused with one that the token function raises."""
        credentials = self.scope.nodes.credentials
        try:
            while True:
                if credentials.needs_renewal:
                    yield from self._renew_token()
                self._bearer = credentials.current
                try:
                    return (yield from self._attempt(node, deadline))
                except ClientClosed:
                    raise
                except Error as error:
                    if (yield from self._wait_if_limited(error, deadline)):
                        continue
                    if not self._may_renew(error, round_number):
                        return error
                self._renewal_round = round_number
                credentials.discard(self._bearer)
        except Exception as error:
            if self._in_doubt_since is None:
                raise
            raise self._unknown(str(error)) from error

    def _wait_if_limited(self, error: Error, deadline: float) -> Steps[bool]:
        """Obeys a 429, and returns whether to repeat the attempt. A stream reports the error, and waits by itself."""
        seconds = error._retry_after_seconds
        remaining = deadline - time.monotonic()
        if seconds is None or seconds > remaining or self.kind == "stream":
            return False
        yield sleep_at_least(seconds, remaining)
        # The token can have expired meanwhile.
        self._renewal_round = None
        return not self._is_key_expired()

    def _may_renew(self, error: Error, round_number: int) -> bool:
        """A call renews its token once. While it waits for a node, the new token can expire too."""
        if error.status != 401 or not self.scope.nodes.credentials.is_renewable:
            return False
        return self._renewal_round is None or (self._renewal_round < round_number and has_expired(error))

    def _renew_token(self) -> Steps[None]:
        try:
            yield from self.scope.nodes.credentials.renew(self.scope.timeout)
        except Exception as error:
            if isinstance(error, Unavailable) and error.code == TOKEN_FUNCTION:
                self.scope.nodes.outage = Unavailable(str(error), error.code)
            elif self.kind == "stream":
                # A stream outlasts an outage of the service that issues the tokens.
                raise Unavailable(f"the token function failed: {error!r}", TOKEN_FUNCTION) from error
            raise

    def _judge(self, node: Node, error: Error, seconds: float) -> None:
        """Records what a failed attempt shows about its node."""
        nodes = self.scope.nodes
        if isinstance(error, Rejected | Unreplicated) and error.status not in MISDIRECTED:
            node.is_up = True
            nodes.outage = self.scope.session.outage = None
            if isinstance(error, Unreplicated):
                nodes.stalled.add(self._lane)
            else:
                nodes.stalled.discard(self._lane)
            return
        if has_expired(error):
            return
        # The address may lead to another member next time, as behind a load balancer.
        node.server_id = None
        if error.status is None or error.code in ("behind", "http"):
            node.mark_down()
        elif error.code in NEEDS_OTHERS:
            nodes.outage = None
            if self._in_doubt_since is None:
                node.avoid(self._lane, 4 * seconds)
        elif self._in_doubt_since is None:
            # A probe does not show such a cause as a full disk, so limit the time that calls lose to it.
            node.mark_down(4 * seconds)

    def _check_retry(self, error: Error) -> None:
        """Raises the error of the call, unless another attempt is safe and can succeed."""
        if isinstance(error, ConditionFailed | Unreplicated) or error.code == "already-saved":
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

    def _give_up(self, failures: dict[Node, Error]) -> Error:
        causes = "; ".join(f"{node.url}: {error}" for node, error in failures.items())
        error = max(failures.values(), key=relevance)
        needs_others = any(failure.code in NEEDS_OTHERS for failure in failures.values())
        if needs_others:
            self.scope.nodes.stalled.add(self._lane)
        if self._in_doubt_since is not None:
            return self._unknown(causes)
        message = f"no node served the request, so it had no effect ({causes})"
        if isinstance(error, SessionBehind) and not needs_others:
            self.scope.session.outage = SessionBehind(causes, error.code, error.status)
        elif has_expired(error) or (isinstance(error, Unavailable) and not needs_others):
            self.scope.nodes.outage = type(error)(causes, error.code, error.status, error.reason)
        return type(error)(message, error.code, error.status, error.reason)

    def _give_up_in_queue(self, outage: Error) -> Error:
        message = f"the request was not sent, because no node served the calls before it ({outage})"
        if self._in_doubt_since is not None:
            return self._unknown(message)
        return type(outage)(message, outage.code, outage.status, outage.reason)

    def _is_key_expired(self) -> bool:
        return self._in_doubt_since is not None and time.time() - self._in_doubt_since > IDEMPOTENCY_KEY_SECONDS

    def _unknown(self, cause: str) -> OutcomeUnknown:
        can_retry = bool(self._idempotency) and not self._is_key_expired()
        advice = "repeat it only with `retry`" if can_retry else "read the current state before you repeat it"
        error = OutcomeUnknown(f"the write may have taken effect ({cause}); {advice}", "outcome-unknown")
        if can_retry:
            error._steps = self._retry
        return error

    def _retry(self) -> Steps[Response]:
        if not self._idempotency or self._is_key_expired():
            raise self._unknown("its idempotency key has expired")
        self._renewal_round = None
        return (yield from self.send())

    def _attempt(self, node: Node, deadline: float) -> Steps[Response]:
        if self.kind not in ("commit", "write"):
            return (yield from self._exchange(node, deadline, {}))
        if self._in_doubt_since is not None:
            return (yield from self._exchange(node, deadline, self._idempotency))
        server_id = node.server_id
        if server_id is None or time.monotonic() - node.responded_at > TRUSTED_SECONDS:
            me = yield from Call(self.scope, "read", "GET", "/v1/me")._exchange(node, deadline, {})
            server_id = node.server_id = json.loads(me.body)["server_id"]
            self.scope.nodes.record_reached(server_id)
        if self.kind == "write" or self._is_key_rejected:
            return (yield from self._exchange(node, deadline, {}))
        # Nodes reject a key whose time is far from theirs, and this machine's clock can be wrong.
        key = uuid7(time.time() + node.clock_ahead_seconds)
        # The receiving node decides, so that a site that is cut off keeps writing.
        self._idempotency = {"Idempotency-Key": key, "Polyarch-Deciding-Member": str(server_id)}
        try:
            return (yield from self._exchange(node, deadline, self._idempotency | {"Polyarch-First-Attempt": "true"}))
        except Rejected as error:
            if error.code != "idempotency-unavailable":
                raise
        self._idempotency = {}
        self._is_key_rejected = True
        return (yield from self._exchange(node, deadline, {}))

    def _exchange(self, node: Node, deadline: float, headers: dict[str, str]) -> Steps[Response]:
        session = self.scope.session
        resets = session.resets
        request = self._request(node, deadline, headers)
        uncertain = OutcomeUnknown if self.kind in ("commit", "write") else Unavailable
        try:
            response: Response = yield request
        except NetworkError as error:
            if error.is_sent:
                raise uncertain(str(error), "unreachable") from error
            code = "untrusted-certificate" if error.is_untrusted else "unreachable"
            raise Unavailable(str(error), code) from error
        node.record_response(response.headers.get("date"))
        if response.status != 401:
            self.scope.nodes.credentials.accept(self._bearer)
        if (server_id := response.headers.get("polyarch-server-id") or "").isdecimal():
            self.scope.nodes.last_server_id = int(server_id)
            self.scope.nodes.record_reached(int(server_id))
        if token := response.headers.get("polyarch-token"):
            session.record(token, request.headers["Polyarch-Token"] if response.is_success else None, resets)
        if response.is_success and (response.status == 204 or media_type(response) == self._expected_type()):
            return response
        if problem := problem_of(response):
            failure = error_of(problem, uncertain)
        else:
            # Only a node's own 503 shows that a write had no effect. This response is from a proxy or another server.
            kind = Rejected if 300 <= response.status < 500 else uncertain
            failure = kind(f"the response with status {response.status} is not from a node", "http", response.status)
        # After `rate-limited`, a repetition would only be one more failed login.
        if response.status == 429 and failure.code != "rate-limited":
            failure._retry_after_seconds = retry_after_seconds(response, node)
        raise failure

    def _expected_type(self) -> str:
        return "text/event-stream" if self.kind == "stream" else "application/json"

    def _request(self, node: Node, deadline: float, headers: dict[str, str]) -> Send:
        scope = self.scope
        remaining = min(max(deadline - time.monotonic(), 0.1), NODE_WAIT_SECONDS_MAX)
        # A node that hangs must leave time for the others.
        share = min(remaining, scope.timeout / min(len(scope.nodes.all), 3))
        wait = share
        headers = {**scope.nodes.headers, **headers, "Polyarch-Token": scope.session.token}
        if self._bearer:
            headers["Authorization"] = self._bearer.authorization
        if self.form is not Form.FULL or self.is_in_parts:
            headers["Accept"] = self._expected_type() + self.form.value + ("; parts=true" if self.is_in_parts else "")
        # These are headers, because older nodes reject unknown members and parameters.
        if self.kind == "commit" and scope.nodes.home is not None:
            headers["Polyarch-Home"] = str(scope.nodes.home)
        if self.is_update:
            headers["Polyarch-Update"] = "true"
        if self.kind in ("commit", "wait", "check") and scope.write_concern is not None:
            headers["Polyarch-Write-Concern"] = str(scope.write_concern)
            wait = remaining
        headers["Polyarch-Timeout-Ms"] = str(max(int(wait * 1000), 1))
        silence = wait
        if self.kind == "check":
            headers["Polyarch-Timeout-Ms"] = "1"
            silence = share
        if self.kind in ("commit", "write") and "Idempotency-Key" not in headers:
            silence = remaining
        if self._content is not None:
            headers["Content-Type"] = "application/json"
            # The system's buffers hide the progress of an upload, so a slow line looks like a silent node.
            silence = max(silence, min(silence + len(self._content) // UPLOAD_BYTES_PER_SECOND, scope.timeout))
        target = self.path + "?" + urlencode(self.query) if self.query else self.path
        connect = max(share, RESPONSE_SECONDS)
        silence += RESPONSE_SECONDS
        request = Send(self.method, node.url, target, headers, self._content, connect, silence, self.kind == "stream")
        if len(self._content or b"") > LARGE_BODY_BYTES:
            login = {"Authorization": self._bearer.authorization} if self._bearer else {}
            request.probe = Send("GET", node.url, "/v1/me", {**scope.nodes.headers, **login}, None, silence, silence)
        return request


def probe_preferred_nodes(scope: Scope) -> Steps[None]:
    """Starts the probes that are due. The short wait lets an idle client return to a node with its next call."""
    for node in scope.nodes.due_for_probe():
        node.mark_down(PROBE_SECONDS + RESPONSE_SECONDS)
        ended: Future[None] = Future()
        yield Spawn(probe(scope, node, ended))
        yield Wait(ended, PROBE_WAIT_SECONDS)


def probe(scope: Scope, node: Node, ended: Future[None]) -> Steps[None]:
    """Marks a node as up if it responds, and has the writes of the session."""
    call = Call(scope, "read", "GET", "/v1/keyspaces")
    try:
        yield from call._exchange(node, time.monotonic() + PROBE_SECONDS, {})
        node.is_up = True
    except RuntimeError:
        # The client was closed.
        pass
    except Error as error:
        call._judge(node, error, 0)
    finally:
        ended.set_result(None)


def encode_body(body: object) -> bytes:
    content = utf8(encode_json(body))
    # The node would close the connection during the upload, which would leave the write in doubt.
    if len(content) > BODY_BYTES_MAX:
        raise Rejected(f"the request has {len(content)} bytes, the limit is {BODY_BYTES_MAX}", "too-large")
    return content


def problem_of(response: Response) -> dict[str, Any] | None:
    """The problem document of a node. A proxy can send one of its own."""
    try:
        problem = json.loads(response.body)
    except ValueError:
        return None
    is_from_node = isinstance(problem, dict) and str(problem.get("type")).startswith("urn:polyarch:problem:")
    return problem if is_from_node else None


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
    error = kind(problem["detail"], code, status, problem.get("reason"))
    if isinstance(error, Rejected) and "guard" in problem:
        error.guard = problem["guard"]
        error.keyspace = problem.get("keyspace")
        error.key = problem.get("key")
        error.path = problem.get("path")
    return error


def retry_after_seconds(response: Response, node: Node) -> float | None:
    """The header has a number of seconds, or a date by the sender's clock."""
    text = (response.headers.get("retry-after") or "").strip()
    now = time.time() + node.clock_ahead_seconds
    try:
        seconds = float(text) if text.isdecimal() else parsedate_to_datetime(text).timestamp() - now
    except (ValueError, OverflowError):
        return None
    return min(max(seconds, RETRY_AFTER_SECONDS_MIN), RETRY_AFTER_SECONDS_MAX)


def has_expired(error: Error) -> bool:
    return error.status == 401 and error.reason == "expired"


def is_final_at_node(error: Error) -> bool:
    """Whether another node may serve the request, although waiting for this one does not help."""
    return error.status in MISDIRECTED or error.code in ("untrusted-certificate", "watch-gap")


def relevance(error: Error) -> tuple[bool, ...]:
    """Orders the errors of different nodes. A node's reason is more useful than the absence of another node."""
    is_about_call = error.status not in MISDIRECTED or has_expired(error)
    return is_about_call, isinstance(error, SessionBehind), error.status is not None


def media_type(response: Response) -> str:
    return (response.headers.get("content-type") or "").partition(";")[0]


def uuid7(seconds: float) -> str:
    """The standard library has this function only since Python 3.14."""
    milliseconds = int(seconds * 1000)
    bits = milliseconds << 80 | 0x7 << 76 | secrets.randbits(12) << 64 | 0b10 << 62 | secrets.randbits(62)
    return str(uuid.UUID(int=bits))
