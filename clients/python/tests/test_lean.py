"""The lean form of reads, and reads without contexts."""

import json
import pickle
from dataclasses import dataclass

import pytest

import polyarch
from polyarch._http import blocking


@dataclass
class Job:
    price: int


def ignore_accept(monkeypatch):
    """Without `Accept`, a node responds in the full form."""
    send = blocking.Pool.send

    def send_without_accept(pool, request):
        request.headers.pop("Accept", None)
        return send(pool, request)

    monkeypatch.setattr(blocking.Pool, "send", send_without_accept)


@pytest.fixture(params=["lean", "full"])
def form(request, monkeypatch):
    if request.param == "full":
        ignore_accept(monkeypatch)


def test_all_reads_return_the_same_documents_in_both_forms(db, key, form):
    documents = db.documents("doc")
    numbers = {"large": 2**64 - 1, "small": -(2**63), "tenth": 0.1, "huge": 1e300}
    values = {f"{key}/{name}": value for name, value in {"a": numbers, "b": None, "c": {}, "\udcff": [0]}.items()}
    documents.put_many(values)
    with documents.edit(f"{key}/c") as first, documents.edit(f"{key}/c") as second:
        second["n"] = 1
        first["n"] = 2
    values[f"{key}/c"] = {"n": 2}

    reads = {name: documents.get(name) for name in values}
    assert {name: read.value for name, read in reads.items()} == values
    assert [(read.exists, list(read.conflicts)) for read in reads.values()] == [
        (True, paths) for paths in ([], [], ["/n"], [])
    ]
    assert (documents.get(key).exists, documents.expires_at(key), documents.expires_at(f"{key}/a")) == (
        False,
        None,
        None,
    )
    assert documents.get_many([key, *values]) == reads
    for context in (True, False):
        assert dict(documents.scan(key, context=context)) == next(documents.live(key, context=context)) == reads
    with pytest.raises(polyarch.Rejected, match="not a keyspace of kind `doc`"):
        db.documents("lww").get(key)


def test_other_handles_still_read_the_text_of_a_document(db, key):
    db.documents("bank").put(key, {"a": 1})
    texts = db.values("bank", str)
    assert {key: texts.get(key)} == dict(texts.scan(key)) == texts.get_many([key]) == {key: '{"a":1}'}
    assert db.transaction(lambda tx: tx.get(db.documents("bank"), key).exists and tx.get(texts, key)) == '{"a":1}'


@pytest.mark.usefixtures("uncompressed")
def test_each_read_transfers_a_document_once(dev, proxy, key):
    documents = dev.connect(proxy.url).documents("doc")
    documents.put_many({key: {"text": "x" * 50_000}, f"{key}/other": {}})
    reads = [
        lambda: documents.get(key),
        lambda: documents.get_many([key, f"{key}/other"]),
        lambda: documents.update(key, dict),
        lambda: list(documents.scan(key)),
        lambda: next(documents.live(key)),
    ]
    for read in reads:
        before = proxy.response_bytes
        read()
        assert 50_000 < proxy.response_bytes - before < 60_000


def test_a_view_continues_from_a_copy_in_the_full_form(db, key):
    documents = db.documents("doc")
    documents.put(key, {"a": 1})
    with pytest.MonkeyPatch.context() as monkeypatch:
        ignore_accept(monkeypatch)
        stored = next(documents.live(key)).to_json()
    documents.put(f"{key}/new", {})
    view = next(view for view in documents.live(key, stored=stored) if view.is_synced)
    assert ["siblings" in item for item in json.loads(view.to_json())["items"]] == [True, False]
    assert view == dict(documents.scan(key))
    view[key].value["a"] = 2
    documents.save(view[key])
    assert (documents.get(key).value, documents.get(key).conflicts) == ({"a": 2}, {})


def save_in_batch(db, jobs, read):
    with db.batch() as batch:
        batch.save(jobs, read)


WRITES = [
    save_in_batch,
    lambda db, jobs, read: jobs.save(read),
    lambda db, jobs, read: jobs.save(pickle.loads(pickle.dumps(read)), ttl=100),
    lambda db, jobs, read: jobs.save(jobs.restore(read.to_json())),
    lambda db, jobs, read: jobs.resolve(read, {"/price": min}),
    lambda db, jobs, read: jobs.discard_remnants(read),
    lambda db, jobs, read: jobs.complete_remnants(read, {"/price": 2}),
    lambda db, jobs, read: db.transaction(lambda tx: tx.save(jobs, read)),
]


def test_a_document_without_a_context_is_never_written_back(db, key):
    jobs = db.documents("doc", Job)
    jobs.put(key, Job(1))
    view = next(jobs.live(key, context=False))
    reads = [
        view[key],
        next(jobs.live(key, context=False, stored=view.to_json()))[key],
        next(event for event in jobs.live_events(key, context=False) if event.items).items[key],
        dict(jobs.scan(key, context=False))[key],
        dict(jobs.find(prefix=key, context=False))[key],
        dict(jobs.find_page(prefix=key, context=False).items)[key],
    ]
    for read in reads:
        read.value.price += 1
        for write in WRITES:
            with pytest.raises(ValueError, match="read with `context=False`"):
                write(db, jobs, read)
    assert (jobs.get(key).value, jobs.expires_at(key)) == (Job(1), None)
    with pytest.raises(ValueError, match="another `context`"):
        jobs.live(key, stored=view.to_json())
