"""The write concern of schema changes and conflict resolutions."""

import asyncio
import uuid
from concurrent.futures import ThreadPoolExecutor

import pytest

import polyarch

FORBIDDEN = b"HTTP/1.1 403 Forbidden\r\nContent-Length: 0\r\nConnection: close\r\n\r\n"
LARGEST = {"/price": lambda candidates: max(one.value for one in candidates)}


@pytest.fixture
def keyspace():
    return f"concern-{uuid.uuid4().hex[:8]}"


@pytest.fixture
def everywhere(dev):
    return dev.connect(dev.urls[0], token=dev.admin_token, write_concern="all")


def test_schema_changes_are_on_all_nodes_when_they_return(dev, everywhere, keyspace):
    sites = [dev.connect(url) for url in dev.urls]
    everywhere.create_keyspace(keyspace, "doc")
    assert everywhere.set_type(keyspace, "price", "number").count == 0
    assert [site.types(keyspace) for site in sites] == [{"/price": "number"}] * 3


def test_schema_changes_stand_and_report_a_missing_node(dev, everywhere, keyspace):
    async def main():
        async with polyarch.connect_async(dev.urls[0], token=dev.admin_token, write_concern="all", timeout=3) as db:
            return await asyncio.gather(
                db.create_keyspace(f"{keyspace}-new", "doc"),
                db.set_type(keyspace, "price", "number"),
                db.add_index(keyspace, ["price"]),
                db.remove_rule(keyspace, "/price"),
                return_exceptions=True,
            )

    everywhere.create_keyspace(keyspace, "doc")
    everywhere.add_rule(keyspace, "/price", "max")
    with dev.cut_off(3):
        assert [type(error) for error in asyncio.run(main())] == [polyarch.Unreplicated] * 4
        assert everywhere.types(keyspace) == {"/price": "number"}
        everywhere.with_options(write_concern=3).create_keyspace(keyspace, "doc", exist_ok=True)
        everywhere.with_options(write_concern=2).drop_keyspace(f"{keyspace}-new")
        # Links are not replicated, so this does not wait.
        everywhere.heal_link(2)


def test_an_impossible_concern_writes_nothing(everywhere, keyspace):
    with pytest.raises(polyarch.Rejected, match="requires 4 copies"):
        everywhere.with_options(write_concern=4).create_keyspace(keyspace, "doc")
    with pytest.raises(polyarch.Rejected, match="does not exist"):
        everywhere.types(keyspace)


def test_a_failed_wait_reports_that_the_write_stands(dev, proxy, keyspace):
    db = dev.connect(proxy.url, token=dev.admin_token, write_concern="all")
    proxy.responses.append((b"POST /v1/batch", FORBIDDEN))
    with pytest.raises(polyarch.Unreplicated, match="could not be checked"):
        db.create_keyspace(keyspace, "doc")
    assert db.types(keyspace) == {}


def test_resolutions_wait_and_an_edit_is_written_before_its_wait(dev, everywhere, keyspace):
    everywhere.create_keyspace(keyspace, "doc")
    documents = everywhere.documents(keyspace)
    documents.put_many({key: {"price": 0} for key in "abcd"})
    far = dev.connect(dev.urls[2])
    with dev.cut_off(3):
        for price, site in enumerate([dev.connect(dev.urls[0]), far], 1):
            site.documents(keyspace).put_many({key: {"price": price} for key in "abcd"})
    assert everywhere.new_session(far.session_token).documents(keyspace).get("a").conflicts

    def edit_nothing():
        with brief.edit("d", resolve=LARGEST):
            pass

    brief = everywhere.with_options(timeout=3).documents(keyspace)
    with dev.cut_off(3), ThreadPoolExecutor() as pool:
        calls = [
            pool.submit(brief.resolve, "a", LARGEST),
            pool.submit(brief.update, "b", lambda value: value | {"sale": True}, resolve=LARGEST),
            pool.submit(brief.update, "c", lambda value: value, resolve=LARGEST),
            pool.submit(edit_nothing),
        ]
        assert [type(call.exception()) for call in calls] == [polyarch.Unreplicated] * 4
        # Without a conflict, nothing is written or awaited.
        documents.resolve("a", LARGEST)
    assert [documents.get(key).conflicts for key in "abcd"] == [{}] * 4
    assert documents.get("b").value == {"price": 2, "sale": True}
