"""A front desk and a workshop edit one repair job while the link between them is cut.

Start `polyarch dev`, and run this program in the same directory. It cuts the link with the `polyarch` command.
"""

import argparse
import subprocess
import uuid
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass

import polyarch

STAGES = ["new", "diagnosed", "repaired", "collected"]

Site = polyarch.Client[polyarch.Blocking]


@dataclass
class Job:
    item: str
    stage: str = "new"
    phone: str | None = None
    price: int | None = None


def furthest(candidates: list[polyarch.Candidate]) -> polyarch.Candidate:
    return max(candidates, key=lambda one: STAGES.index(one.value))


def repair(workshop: Site, desk: Site, outage: AbstractContextManager[None]) -> None:
    key = f"job/{uuid.uuid4()}"
    desk_jobs = desk.documents("doc", Job)
    workshop_jobs = workshop.documents("doc", Job)

    desk.with_options(write_concern="all").documents("doc", Job).put(key, Job("bike"))
    print("The desk takes in", desk_jobs.get(key).value)

    with outage:
        print("The link is cut. Both sites keep working, and each takes a payment.")
        with workshop_jobs.edit(key) as job:
            job.stage = "repaired"
            job.price = 40
        workshop.counters("counter").add(key, 30)
        with desk_jobs.edit(key) as job:
            job.stage = "diagnosed"
            job.phone = "555-0100"
        desk.counters("counter").add(key, 10)
        print("  workshop:", workshop_jobs.get(key).value)
        print("  desk:    ", desk_jobs.get(key).value)

    print("The link is back. The desk's screen follows the job until the workshop's edit arrives.")
    for view in desk_jobs.live(prefix=key):
        if conflicts := view[key].conflicts:
            print("  conflicting stages:", sorted(one.value for one in conflicts["/stage"]))
            break

    desk_jobs.resolve(key, {"/stage": furthest})
    print("Merged:", desk_jobs.get(key).value)
    # With the workshop's session, the desk's node responds once it has the workshop's payment.
    print("Paid:", desk.new_session(workshop.session_token).counters("counter").get(key))


@contextmanager
def cut_off(binary: str, node: str) -> Iterator[None]:
    def set_links(action: str) -> None:
        for member in ("1", "2"):
            subprocess.run([binary, "link", action, member, "--node", node], check=True, stdout=subprocess.DEVNULL)

    try:
        set_links("cut")
        yield
    finally:
        set_links("heal")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--base-port", type=int, default=7401, help="as for `polyarch dev` (default: 7401)")
    parser.add_argument("--binary", default="polyarch", help="the path of the `polyarch` command")
    options = parser.parse_args()
    # The workshop is node 1, and the desk is node 3.
    with (
        polyarch.connect(f"http://127.0.0.1:{options.base_port + 4}", timeout=60) as workshop,
        polyarch.connect(f"http://127.0.0.1:{options.base_port + 6}", timeout=60) as desk,
    ):
        repair(workshop, desk, cut_off(options.binary, f"127.0.0.1:{options.base_port + 2}"))


if __name__ == "__main__":
    main()
