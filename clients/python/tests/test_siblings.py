import asyncio
import uuid

import pytest
from cluster import DEADLINE_SECONDS

import polyarch


@pytest.mark.parametrize("before", [[], ["bread"]])
def test_a_read_a_merge_and_a_write_keep_a_concurrent_write(dev, db, key, before):
    carts = db.siblings("mv", str)
    for value in before:
        carts.put(key, value)
    read = carts.siblings(key)
    assert (read.key, read.values) == (key, before)
    dev.connect(session=db.session_token).siblings("mv", str).put(key, "milk")
    carts.resolve(read, "tea")
    assert sorted(carts.get(key)) == ["milk", "tea"]

    carts.resolve(carts.siblings(key), "milk,tea", ttl=3600)
    assert carts.get(key) == ["milk,tea"]
    assert carts.expires_at(key)


def test_a_put_and_a_delete_with_a_context_replace_only_the_values_of_its_read(db, key):
    carts = db.siblings("mv", str)
    absent = carts.siblings(key)
    carts.put(key, "milk")
    with_milk = carts.siblings(key)
    carts.put(key, "tea", context=absent.context)
    carts.delete(key, context=absent.context)
    assert sorted(carts.get(key)) == ["milk", "tea"]
    carts.delete(key, context=with_milk.context)
    assert carts.get(key) == ["tea"]


def test_a_batch_writes_with_contexts(db, key):
    carts = db.siblings("mv", str)
    first, second = (carts.siblings(name) for name in (key, key.encode() + b"\xff"))
    carts.put_many({first.key: "milk", second.key: "milk"})
    with db.batch() as batch:
        batch.put(carts, first.key, "tea", context=first.context)
        batch.delete(carts, second.key, context=second.context)
    assert (sorted(carts.get(first.key)), carts.get(second.key)) == (["milk", "tea"], ["milk"])


def test_an_asynchronous_client_writes_with_contexts(dev, key):
    async def main():
        async with polyarch.connect_async(dev.urls, timeout=DEADLINE_SECONDS) as db:
            carts = db.siblings("mv", str)
            read = await carts.siblings(key)
            await carts.put(key, "milk")
            await carts.resolve(read, "tea")
            await carts.delete(key, context=read.context)
            return await carts.get(key)

    assert sorted(asyncio.run(main())) == ["milk", "tea"]


def test_a_misplaced_context_writes_nothing(db, key):
    carts = db.siblings("mv", str)
    read = carts.siblings(key)
    with pytest.raises(TypeError, match="either"):
        carts.put(key, "tea", context=read.context, replace=True)
    with pytest.raises(TypeError, match="siblings"), db.batch() as batch:
        batch.put(db.values("mv", str), key, "tea", context=read.context)
    carts.put(f"{key}/other", "milk")
    for context in ("", carts.siblings(f"{key}/other").context):
        with pytest.raises(polyarch.Rejected):
            carts.put(key, "tea", context=context)
    assert carts.get(key) == []


@pytest.fixture
def name():
    return f"strict-{uuid.uuid4().hex}"


@pytest.fixture
def strict(admin, name):
    admin.create_keyspace(name, "mv", strict=True)
    return admin.siblings(name, str)


def test_a_strict_keyspace_keeps_the_values_that_a_write_without_a_context_has_not_seen(strict):
    strict.delete("ada")
    strict.put("ada", "milk")
    strict.put_many({"ada": "tea"})
    with pytest.raises(polyarch.Rejected) as raised:
        strict.delete("ada")
    assert (raised.value.code, raised.value.status) == ("context", 400)
    strict.expire("ada", 3600)
    strict.persist("ada")
    assert sorted(strict.get("ada")) == ["milk", "tea"]
    strict.update("ada", lambda values: ",".join(sorted(values)))
    assert strict.get("ada") == ["milk,tea"]
    strict.delete("ada", context=strict.siblings("ada").context)
    assert strict.get("ada") == []


def test_replace_overwrites_all_values_in_any_keyspace(admin, strict, key):
    for carts in (strict, admin.siblings("mv", str)):
        carts.put(key, "milk")
        carts.put(key, "tea", replace=True)
        assert carts.get(key) == ["tea"]
        with admin.batch() as batch:
            batch.put(carts, key, "bread", replace=True)
        assert carts.get(key) == ["bread"]
        carts.delete(key, replace=True)
        assert carts.get(key) == []


def test_a_condition_on_its_key_lets_a_write_replace_all_values(admin, strict):
    strict.put("ada", "milk")
    with admin.batch(local=True) as batch:
        batch.require_value(strict, "ada", "milk")
        batch.put(strict, "ada", "tea")
    assert strict.get("ada") == ["tea"]


def test_an_existing_keyspace_is_accepted_unless_it_should_be_strict_and_is_not(admin, name):
    admin.ensure_schema(f'[keyspaces.{name}]\nkind = "mv"\nstrict = true\n')
    admin.create_keyspace(name, "mv", strict=True, exist_ok=True)
    admin.create_keyspace(name, "mv", exist_ok=True)
    with pytest.raises(polyarch.Rejected, match="is not strict"):
        admin.create_keyspace("mv", "mv", strict=True, exist_ok=True)
