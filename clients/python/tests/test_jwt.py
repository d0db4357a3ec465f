"""JWTs that expire during calls and streams."""

import asyncio
import base64
import hmac
import json
import secrets
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from cluster import DEADLINE_SECONDS, Cluster, Proxy, eventually

import polyarch

SECRET = secrets.token_hex(32)
SETTINGS = """
[http.jwt]
issuer = "login"
audience = "tests"
secret = "jwt.secret"
write = ["lww:{team}/", "counter:{team}/"]
"""
BRIEF = 3
LONG = 3600
EXPIRED = -3600


def sign(seconds, secret=SECRET):
    def encode(data):
        return base64.urlsafe_b64encode(data).rstrip(b"=")

    claims = {"iss": "login", "aud": "tests", "sub": "ada", "team": "test", "exp": int(time.time()) + seconds}
    signed = b".".join(encode(json.dumps(part).encode()) for part in ({"alg": "HS256", "typ": "JWT"}, claims))
    return (signed + b"." + encode(hmac.digest(secret.encode(), signed, "sha256"))).decode()


class Issuer:
    """A token function. It issues tokens with these lifetimes, and repeats the last lifetime."""

    def __init__(self, *lifetimes):
        self.lifetimes = lifetimes
        self.tokens = []

    def __call__(self):
        self.tokens.append(sign(self.lifetimes[min(len(self.tokens), len(self.lifetimes) - 1)]))
        return self.tokens[-1]


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("jwt")).running() as cluster:
        (cluster.directory / "jwt.secret").write_text(SECRET)
        for config in cluster.directory.glob("node-*.toml"):
            config.write_text(config.read_text() + SETTINGS)
        cluster.separate()
        cluster.confirm()
        yield cluster


def wait_for_expiry(cluster, token):
    def is_rejected():
        try:
            cluster.connect(token=token).values("lww").get("test/any")
        except polyarch.Rejected as error:
            return error.reason == "expired"

    eventually(is_rejected)


def test_threads_share_one_renewal(cluster, key):
    issuer = Issuer(BRIEF, LONG)
    counters = cluster.connect(token=issuer).counters("counter")
    counters.add(key)
    wait_for_expiry(cluster, issuer.tokens[0])
    with ThreadPoolExecutor(16) as pool:
        list(pool.map(counters.add, [key] * 32))
    assert (counters.get(key), len(issuer.tokens)) == (33, 2)


def test_a_blocking_client_calls_the_function_in_the_thread_of_the_call(cluster, key):
    local = threading.local()
    local.token = sign(LONG)
    assert cluster.connect(token=lambda: local.token).counters("counter").get(key) == 0


def test_a_renewal_outlasts_the_task_that_started_it(cluster, key):
    issuer = Issuer(LONG)

    async def main():
        started = asyncio.Event()
        released = asyncio.Event()

        async def token():
            started.set()
            await released.wait()
            return issuer()

        async with polyarch.connect_async(cluster.urls, token=token, timeout=DEADLINE_SECONDS) as db:
            first = asyncio.create_task(db.counters("counter").get(key))
            await started.wait()
            others = asyncio.gather(*(db.counters("counter").add(key) for _ in range(10)))
            first.cancel()
            await asyncio.wait([first])
            released.set()
            await others
            return await db.counters("counter").get(key)

    assert (asyncio.run(main()), len(issuer.tokens)) == (10, 1)


def test_a_function_that_hangs_is_called_again_by_the_next_call(cluster, key):
    delays = [0, LONG]

    async def token():
        await asyncio.sleep(delays.pop())
        return sign(LONG)

    async def main():
        async with polyarch.connect_async(cluster.urls, token=token, timeout=DEADLINE_SECONDS) as db:
            with pytest.raises(polyarch.Unavailable) as unavailable:
                await db.with_options(timeout=0.1).counters("counter").add(key)
            return unavailable.value.code, await db.counters("counter").get(key)

    assert asyncio.run(main()) == ("token-function", 0)


@pytest.mark.parametrize(("seconds", "secret", "reason"), [(EXPIRED, SECRET, "expired"), (LONG, "x", "signature")])
def test_a_token_that_stays_bad_is_renewed_once(cluster, key, seconds, secret, reason):
    for call in (lambda handle: handle.add(key), lambda handle: next(handle.live(key))):
        tokens = [sign(seconds, secret)] * 3
        with pytest.raises(polyarch.Rejected) as rejected:
            call(cluster.connect(token=tokens.pop).counters("counter"))
        assert (rejected.value.status, rejected.value.reason, len(tokens)) == (401, reason, 1)


def test_a_write_in_doubt_counts_once_with_a_new_token(cluster, key):
    proxy = Proxy(cluster.urls[0])
    issuer = Issuer(2 * BRIEF, LONG)
    counters = cluster.connect(proxy.url, token=issuer).counters("counter")
    proxy.faults.append("lose response and stay down")
    with ThreadPoolExecutor() as pool:
        write = pool.submit(counters.add, key)
        eventually(lambda: cluster.connect().counters("counter").get(key))
        wait_for_expiry(cluster, issuer.tokens[0])
        proxy.is_down = False
        write.result()
    assert (counters.get(key), len(issuer.tokens)) == (1, 2)
    proxy.close()


def writing_in_each_gap(cluster, key):
    """A token function that writes a key whenever a stream has ended, until the third token."""
    issuer = Issuer(2 * BRIEF, BRIEF, LONG)
    values = cluster.connect().values("lww")

    def token():
        if issuer.tokens:
            values.put(f"{key}/{len(issuer.tokens)}", b"")
        return issuer()

    return token


def test_a_watch_has_each_write_once_across_expiries(cluster, key):
    values = cluster.connect().values("lww")
    events = cluster.connect(token=writing_in_each_gap(cluster, key)).values("lww").watch(key)
    assert next(events).kind == "ready"
    values.put(f"{key}/0", b"")
    keys = [next(events).changes[0].key for _ in range(3)]
    values.put(f"{key}/3", b"")
    keys.append(next(events).changes[0].key)
    assert keys == [f"{key}/{number}" for number in range(4)]


def test_an_asynchronous_view_has_the_writes_between_its_tokens(cluster, key, caplog):
    token = writing_in_each_gap(cluster, key)

    async def main():
        async with polyarch.connect_async(cluster.urls, token=token, timeout=DEADLINE_SECONDS) as db:
            async for view in db.values("lww").live(key):
                assert view.is_synced
                if len(view) == 2:
                    return list(view)

    assert asyncio.run(main()) == [f"{key}/1", f"{key}/2"]
    assert [record for record in caplog.records if record.name == "polyarch"] == []


def test_a_stream_waits_for_a_function_with_a_cache(cluster, key):
    issuer = Issuer(2 * BRIEF, EXPIRED, EXPIRED, EXPIRED, LONG)
    views = cluster.connect(token=issuer).values("lww").live(key)
    assert (next(views), next(views), len(issuer.tokens)) == ({}, {}, 5)


@pytest.mark.parametrize("is_function", [False, True])
def test_a_stream_ends_if_its_token_stays_expired(cluster, key, is_function):
    token = sign(2 * BRIEF)
    views = cluster.connect(token=(lambda: token) if is_function else token, timeout=1).values("lww").live(key)
    with pytest.raises(polyarch.Rejected) as rejected:
        list(views)
    assert rejected.value.reason == "expired"
