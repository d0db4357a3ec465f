import json
from pathlib import Path

from public_names import public_names

FIXTURES = Path(__file__).parents[3] / "tests/released/fixtures"


def test_every_public_name_of_a_released_client_still_exists():
    files = list(FIXTURES.glob("*/python-names.txt"))
    assert files
    for file in files:
        assert set(file.read_text().splitlines()) - public_names() == set(), file


def test_the_document_and_the_view_that_a_released_client_stored_are_restored(db):
    stored = json.loads((FIXTURES / "0.6.0/python-stored.json").read_text())
    shop = db.documents("shop")
    tea = {"name": "Tea", "stock": 10, "tags": ["green"]}
    assert shop.restore(stored["document"]).value == tea
    views = shop.live(where={"name": "Tea"}, stored=stored["view"])
    assert next(views)["tea"].value == tea
    views.close()
