"""Checked by mypy and never run: each form has exact types, and misuse is an error."""

from dataclasses import dataclass
from decimal import Decimal
from typing import Any, assert_type

import polyarch


@dataclass
class Job:
    stage: str


def blocking(db: polyarch.Client[polyarch.Blocking]) -> None:
    jobs = db.documents("doc", Job)
    assert_type(db.ensure("doc", Job).get("a").value, Job | None)
    assert_type(jobs.get("a").value, Job | None)
    view: dict[str, polyarch.Document[Job]] = assert_type(next(jobs.live()), polyarch.View[polyarch.Document[Job]])
    assert_type(jobs.get_many(jobs.keys()), dict[str, polyarch.Document[Job]])
    jobs.put_many({key: Job("new") for key in view})
    assert_type(db.documents("doc").get("a").value, dict[str, Any] | None)
    assert_type(db.values("lww").get("a"), bytes | None)
    assert_type(db.siblings("mv", set[str]).get("a"), list[set[str]])
    carts = db.siblings("mv", set[str])
    assert_type(carts.siblings("a").values, list[set[str]])
    carts.delete("a", context=carts.siblings("a").context)
    carts.resolve(carts.siblings("a"), 1)  # type: ignore[arg-type]
    db.values("lww").put("a", b"", replace=True)
    db.values("lww").put("a", b"", context="")  # type: ignore[call-arg]
    assert_type(db.sets("set").get("a"), set[str])
    assert_type(db.transaction(lambda tx: tx.get(jobs, "a").exists), bool)
    with jobs.edit("a") as job:
        assert_type(job, Job)
    assert_type(next(jobs.find({"stage": polyarch.one_of("new")})), tuple[str, polyarch.Document[Job]])
    assert_type(jobs.find_page().items[0][1].value, Job | None)
    assert_type(next(jobs.live(where={"stage": "new"}, context=False))["a"].value, Job | None)
    assert_type(jobs.sum({}, "price"), Decimal)
    handle: polyarch.Handle[polyarch.Blocking, Job, polyarch.Document[Job]] = jobs
    assert_type(next(handle.scan()), tuple[str, polyarch.Document[Job]])
    db.values("lww").live(where={})  # type: ignore[call-arg]
    jobs.add("a", "/price", Decimal("0.1"))
    jobs.add("a", "/price", "0.1")  # type: ignore[arg-type]
    jobs.put("a", {})  # type: ignore[arg-type]


async def asynchronous(db: polyarch.Client[polyarch.Async]) -> None:
    jobs = db.documents("doc", Job)
    assert_type(await jobs.update("a", lambda job: job), Job)
    async for item in db.counters("counter").scan():
        assert_type(item, tuple[str, int])
    assert_type(await jobs.count(), int)
    assert_type(await db.siblings("mv").siblings("a"), polyarch.SiblingsRead[bytes])
    async for event in jobs.live_events():
        assert_type(event.items, dict[str, polyarch.Document[Job]])
    async with jobs.edit("a") as job:
        assert_type(job, Job)
    jobs.delete("a")  # type: ignore[unused-coroutine]
    with db.batch():  # type: ignore[misc]
        pass
