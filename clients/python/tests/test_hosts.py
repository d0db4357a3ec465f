"""The life of a client in its host: forks, threads, event loops, cancellation, closing and pickling."""

import asyncio
import contextvars
import os
import pickle
import signal
import socket
import subprocess
import sys
import textwrap
import threading
from concurrent.futures import ThreadPoolExecutor
from http.client import HTTPConnection

import pytest
from cluster import DEADLINE_SECONDS, eventually, get_json

import polyarch
from polyarch._core import nodes, queues
from polyarch._http import blocking

CALLS = int(os.environ.get("POLYARCH_CALLS", "1000"))


def preamble(dev, key):
    return f"import asyncio, os, polyarch\nURLS, KEY, TIMEOUT = {dev.urls!r}, {key!r}, {DEADLINE_SECONDS}\n"


def run_program(dev, key, text):
    """Runs a program that must succeed without any warning or log line."""
    command = [sys.executable, "-c", preamble(dev, key) + textwrap.dedent(text)]
    result = subprocess.run(command, capture_output=True, text=True, check=False, timeout=2 * DEADLINE_SECONDS)
    assert (result.returncode, result.stderr) == (0, "")


def test_forked_workers_read_their_own_keys(dev, key):
    program = """
        import multiprocessing, warnings
        warnings.simplefilter("ignore", DeprecationWarning)
        values = polyarch.connect(URLS, timeout=TIMEOUT).values("lww", int)
        async_values = polyarch.connect_async(URLS, timeout=TIMEOUT).values("lww", int)
        values.put_many({f"{KEY}/{number}": number for number in range(4)})
        loop = asyncio.new_event_loop()
        loop.run_until_complete(async_values.get(KEY))
        views = values.live(KEY)
        next(views)

        def work(number):
            name = f"{KEY}/{number}"
            values.put(f"{name}/done", 1)
            assert any(f"{name}/done" in view for view in views)
            return {values.get(name) for _ in range(50)} | {asyncio.run(async_values.get(name))}

        with multiprocessing.get_context("fork").Pool(4) as pool:
            assert pool.map(work, range(4)) == [{0}, {1}, {2}, {3}]
        assert any(len(view) == 8 for view in views)
        assert values.get(f"{KEY}/1") == loop.run_until_complete(async_values.get(f"{KEY}/1")) == 1
    """
    run_program(dev, key, program)


def test_a_child_does_not_wait_for_the_locks_and_edits_of_other_threads(dev, key):
    program = """
        import signal, threading, warnings
        from polyarch._core import process, queues
        warnings.simplefilter("ignore", DeprecationWarning)
        queues.APPLICATION_SECONDS_MAX = 10 * TIMEOUT
        db = polyarch.connect(URLS, timeout=TIMEOUT)
        documents = db.documents("doc")
        entered, forked = threading.Event(), threading.Event()

        def hold():
            with documents.edit(KEY), process.LOCK.get():
                entered.set()
                forked.wait()

        threading.Thread(target=hold).start()
        entered.wait()
        if not (child := os.fork()):
            signal.alarm(TIMEOUT)
            documents.put(KEY, {"by": "child"})
            db.close()
            os._exit(0)
        forked.set()
        assert os.waitpid(child, 0)[1] == 0
        assert documents.get(KEY).value == {"by": "child"}
    """
    run_program(dev, key, program)


def test_the_workers_of_a_preloading_gunicorn_return_right_answers(dev, key, tmp_path):
    application = """
        values = polyarch.connect(URLS, timeout=TIMEOUT).values("lww", int)
        values.put_many({f"{KEY}/{number}": number for number in range(200)})

        def application(request, respond):
            respond("200 OK", [])
            return [f"[{os.getpid()}, {values.get(KEY + request['PATH_INFO'])}]".encode()]
    """
    (tmp_path / "shop.py").write_text(preamble(dev, key) + textwrap.dedent(application))
    with socket.create_server(("127.0.0.1", 0)) as listener:
        options = ["--preload", "--workers", "3", "--no-control-socket", "--bind", f"fd://{listener.fileno()}"]
        server = subprocess.Popen(
            [sys.executable, "-m", "gunicorn", *options, "shop"], cwd=tmp_path, pass_fds=[listener.fileno()]
        )
        url = f"http://127.0.0.1:{listener.getsockname()[1]}"
    workers = set()

    def have_all_workers_responded():
        with ThreadPoolExecutor(8) as pool:
            responses = list(pool.map(lambda number: get_json(f"{url}/{number}"), range(200)))
        assert [number for _, number in responses] == list(range(200))
        workers.update(worker for worker, _ in responses)
        return len(workers) == 3

    try:
        eventually(have_all_workers_responded)
    finally:
        server.terminate()
        server.wait()


def test_a_response_for_another_key_is_an_error(db, key, monkeypatch):
    send = blocking.Pool.send

    def misdirected(pool, request):
        request.body = request.body.replace(key.encode(), b"other")
        return send(pool, request)

    monkeypatch.setattr(blocking.Pool, "send", misdirected)
    with pytest.raises(polyarch.Unavailable, match="other keys"):
        db.values("lww").get(key)


def test_a_client_serves_successive_and_concurrent_event_loops_and_leaks_nothing(dev, key):
    program = """
        import gc
        from concurrent.futures import ThreadPoolExecutor
        counters = polyarch.connect_async(URLS, timeout=TIMEOUT).counters("counter")

        async def burst():
            await asyncio.gather(*(counters.add(KEY) for _ in range(40)))

        async def forget_a_client():
            await polyarch.connect_async(URLS, timeout=TIMEOUT).counters("counter").get(KEY)
            gc.collect()
            await asyncio.sleep(0)

        asyncio.run(counters.add(KEY))
        files = len(os.listdir("/dev/fd"))
        asyncio.run(counters.add(KEY))
        with ThreadPoolExecutor() as pool:
            list(pool.map(lambda _: asyncio.run(burst()), range(3)))
        asyncio.run(forget_a_client())
        assert asyncio.run(counters.get(KEY)) == 122
        assert len(os.listdir("/dev/fd")) == files
    """
    run_program(dev, key, program)


def test_calls_that_a_closed_loop_has_abandoned_leave_their_queues(dev, key):
    program = """
        import logging, sys
        # Python reports the abandoned tasks when it collects them.
        logging.disable()
        sys.unraisablehook = lambda _: None
        values = polyarch.connect_async(URLS, timeout=TIMEOUT).values("lww", int)

        async def abandon():
            asyncio.gather(values.put(KEY, 1), *(values.get(KEY) for _ in range(100)))
            await asyncio.sleep(0)

        async def continue_later():
            async with asyncio.timeout(TIMEOUT / 4):
                await values.put(KEY, 2)
                assert await values.get(KEY) == 2

        loop = asyncio.new_event_loop()
        loop.run_until_complete(abandon())
        loop.close()
        asyncio.run(continue_later())
    """
    run_program(dev, key, program)


def test_a_burst_of_calls_shares_few_connections(dev, key, monkeypatch):
    connections = []
    connect = socket.socket.connect
    monkeypatch.setattr(socket.socket, "connect", lambda sock, to: (connections.append(to), connect(sock, to)))

    async def main():
        async with polyarch.connect_async(dev.urls[0], timeout=DEADLINE_SECONDS) as db:
            values = db.values("lww", int)
            await values.put_many({f"{key}/old/{number}": number for number in range(50)})
            puts = [values.put(f"{key}/new/{number}", number) for number in range(CALLS // 50)]
            numbers = [call % 50 for call in range(CALLS - len(puts))]
            results = await asyncio.gather(*puts, *(values.get(f"{key}/old/{number}") for number in numbers))
            assert results[len(puts) :] == numbers
            assert len([name async for name in values.keys(f"{key}/new/")]) == len(puts)

    asyncio.run(main())
    assert 0 < len(connections) <= nodes.CALLS_SHARED + nodes.CALLS_RESERVED


def test_calls_of_many_keyspaces_share_a_bounded_number_of_connections(proxy, key):
    async def main():
        async with polyarch.connect_async(proxy.url, timeout=DEADLINE_SECONDS) as db:
            calls = [db.values(f"absent-{number}").get(key) for number in range(200)]
            return await asyncio.gather(*calls, return_exceptions=True)

    assert {error.code for error in asyncio.run(main())} == {"unknown-keyspace"}
    assert proxy.accepted <= nodes.CALLS_MAX


def test_a_timeout_starts_when_its_call_leaves_the_queue(dev, proxy, key, monkeypatch):
    monkeypatch.setattr(nodes, "CALLS_MAX", 1)
    proxy.delay_seconds = 0.1

    async def main():
        async with polyarch.connect_async(proxy.url, timeout=DEADLINE_SECONDS) as db:
            hurried = db.with_options(timeout=0.2).counters("counter")
            await asyncio.gather(*(db.counters("counter").add(key) for _ in range(5)), hurried.get(key))

    asyncio.run(main())
    assert proxy.accepted == 1


def test_a_queue_does_not_multiply_the_timeout_of_an_outage(proxy, key):
    proxy.is_down = True

    async def main():
        async with polyarch.connect_async(proxy.url, timeout=0.2) as db:
            documents = db.documents("doc")
            calls = []
            for _ in range(250):
                calls += [documents.get(key), documents.put(key, {})]
                calls += [documents.put_many({key: {}}), documents.resolve(key, {})]
            return await asyncio.gather(*calls, return_exceptions=True)

    errors = asyncio.run(main())
    assert {type(error) for error in errors} == {polyarch.Unavailable}
    assert sum("was not sent" in str(error) for error in errors) > 900


def test_cancelled_calls_leave_their_queues_and_are_not_sent(dev, key, monkeypatch):
    monkeypatch.setattr(nodes, "CALLS_MAX", 2)
    monkeypatch.setattr(queues, "APPLICATION_SECONDS_MAX", 10 * DEADLINE_SECONDS)

    async def main():
        async with polyarch.connect_async(dev.urls, timeout=DEADLINE_SECONDS) as db, asyncio.timeout(DEADLINE_SECONDS):
            documents = db.documents("doc")
            calls = [documents.update(key, lambda _: {}), documents.get(key), documents.put(key, {"sent": 1})]
            calls += [documents.put(f"{key}/{number}", {}) for number in range(10)]
            tasks = [asyncio.create_task(call) for call in calls]
            await asyncio.sleep(0)
            for task in tasks:
                task.cancel()
            await asyncio.wait(tasks)
            with pytest.raises(KeyError):
                async with documents.edit(key):
                    raise KeyError
            await asyncio.create_task(documents.patch(key, {"later": 1}), context=contextvars.Context())
            assert {name: one.value async for name, one in documents.scan(key)} == {key: {"later": 1}}

    asyncio.run(main())


def test_a_signal_handler_can_write_the_key_of_the_write_that_it_interrupts(db, key, monkeypatch, request):
    documents = db.documents("doc")
    previous = signal.signal(signal.SIGUSR1, lambda *_: documents.patch(key, {"stopped": True}))
    request.addfinalizer(lambda: signal.signal(signal.SIGUSR1, previous))
    send = blocking.Pool.send

    def interrupted(pool, request):
        monkeypatch.setattr(blocking.Pool, "send", send)
        response = send(pool, request)
        signal.raise_signal(signal.SIGUSR1)
        return response

    monkeypatch.setattr(blocking.Pool, "send", interrupted)
    documents.patch(key, {"count": 1})
    assert documents.get(key).value == {"count": 1, "stopped": True}


def test_an_interrupted_call_does_not_leave_its_response_to_the_next(dev, key, monkeypatch):
    monkeypatch.setattr(nodes, "CALLS_MAX", 1)
    values = dev.connect().values("lww", int)
    values.put_many({f"{key}/1": 1, f"{key}/2": 2})
    getresponse = HTTPConnection.getresponse

    def interrupted(_):
        monkeypatch.setattr(HTTPConnection, "getresponse", getresponse)
        raise KeyboardInterrupt

    monkeypatch.setattr(HTTPConnection, "getresponse", interrupted)
    with pytest.raises(KeyboardInterrupt):
        values.get(f"{key}/1")
    assert values.get(f"{key}/2") == 2


def test_closing_a_client_ends_its_waiting_views_and_later_calls(dev, db, key):
    views = db.values("lww").live(key)
    next(views)
    with ThreadPoolExecutor() as pool:
        waiting = pool.submit(next, views)
        db.close()
        assert isinstance(waiting.exception(DEADLINE_SECONDS), polyarch.ClientClosed)
    with pytest.raises(RuntimeError, match="closed"):
        db.values("lww").get(key)

    async def main():
        db = polyarch.connect_async(dev.urls, timeout=DEADLINE_SECONDS)
        views = db.values("lww").live(key)
        await anext(views)
        waiting = asyncio.ensure_future(anext(views))
        await asyncio.sleep(0)
        await db.close()
        with pytest.raises(polyarch.ClientClosed):
            await asyncio.wait_for(waiting, 20)

    asyncio.run(main())


def test_a_view_that_is_closed_or_dropped_ends_its_thread(db, key):
    def readers():
        return sum(thread.name == "polyarch stream" for thread in threading.enumerate())

    eventually(lambda: readers() == 0)
    closed, dropped = db.values("lww").live(key), db.values("lww").watch(key)
    next(closed), next(dropped)
    assert readers() == 2
    closed.close()
    del dropped
    eventually(lambda: readers() == 0)


def test_errors_and_documents_can_be_pickled_and_clients_say_why_not(dev, db, proxy, key):
    proxy.faults = ["lose response and stay down"]
    with pytest.raises(polyarch.OutcomeUnknown) as raised:
        dev.connect(proxy.url, timeout=0.1).counters("counter").add(key)
    unknown = pickle.loads(pickle.dumps(raised.value))
    assert (str(unknown), unknown.code, unknown.can_retry) == (str(raised.value), "outcome-unknown", False)
    assert raised.value.can_retry

    documents = db.documents("doc")
    absent = pickle.loads(pickle.dumps(documents.get(key)))
    absent.value = {"a": 1}
    documents.save(absent)
    assert pickle.loads(pickle.dumps(next(documents.live(key))))[key].value == {"a": 1}
    with pytest.raises(TypeError, match="cannot be pickled"):
        pickle.dumps(documents)


def test_the_asynchronous_form_does_not_repeat_a_write_without_a_key(dev, proxy):
    async def main():
        async with polyarch.connect_async(proxy.url, timeout=DEADLINE_SECONDS, token=dev.admin_token) as db:
            proxy.faults = ["lose response"]
            with pytest.raises(polyarch.OutcomeUnknown):
                await db.create_keyspace("once", "lww")

    asyncio.run(main())


def test_the_asynchronous_form_checks_certificates(secure):
    async def main(**options):
        async with polyarch.connect_async(secure.urls, **secure.options | options) as db:
            await db.create_keyspace("large", "lww", exist_ok=True)
            await db.values("large").put("key", b"\xff" * 1_000_000)
            return await anext(db.values("large").live())

    assert asyncio.run(main()) == {"key": b"\xff" * 1_000_000}
    with pytest.raises(polyarch.Unavailable) as untrusted:
        asyncio.run(main(tls=None))
    assert untrusted.value.code == "untrusted-certificate"
