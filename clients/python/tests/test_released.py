import json
from pathlib import Path

import pytest
from public_names import public_names

FIXTURES = Path(__file__).parents[3] / "tests/released/fixtures"


def test_every_public_name_of_a_released_client_still_exists():
    files = list(FIXTURES.glob("*/python-names.txt"))
    assert files
    for file in files:
        assert set(file.read_text().splitlines()) - public_names() == set(), file


@pytest.mark.parametrize("release", ["0.6.0", "0.7.0", "0.8.0", "0.9.0"])
def test_the_document_and_the_view_that_a_released_client_stored_are_restored(db, release):
    stored = json.loads((FIXTURES / release / "python-stored.json").read_text())
    shop = db.documents("shop")
    tea = {"name": "Tea", "stock": 10, "tags": ["green"]}
    assert shop.restore(stored["document"]).value == tea
    views = shop.live(where={"name": "Tea"}, stored=stored["view"])
    assert next(views)["tea"].value == tea
    views.close()
    if "top" in stored:
        views = shop.live("device/", sort="-stock", limit=2, stored=stored["top"])
        assert list(next(views)) == ["device/unanswered", "device/pending"]
        views.close()
    if "invoice" in stored:
        total = db.documents("invoices").restore(stored["invoice"]).value["total"]
        assert total == "90.00"
        # Only a string that is marked as a number refuses to be repeated.
        with pytest.raises(TypeError):
            total * 2
