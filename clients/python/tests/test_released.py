from pathlib import Path

from public_names import public_names

FIXTURES = Path(__file__).parents[3] / "tests/released/fixtures"


def test_every_public_name_of_a_released_client_still_exists():
    files = list(FIXTURES.glob("*/python-names.txt"))
    assert files
    for file in files:
        assert set(file.read_text().splitlines()) - public_names() == set(), file
