import os
import re
import subprocess
import sys
from pathlib import Path

import pytest
from cluster import DEADLINE_SECONDS

ROOT = Path(__file__).parents[3]


def run(dev, *arguments):
    environment = os.environ | {"POLYARCH_TOKEN": dev.admin_token}
    environment.pop("POLYARCH_PROFILE", None)
    command = [sys.executable, *arguments]
    result = subprocess.run(
        command, cwd=dev.directory.parent, env=environment, capture_output=True, text=True, check=False
    )
    assert (result.returncode, result.stderr) == (0, "")
    return result.stdout.splitlines()


@pytest.mark.parametrize("page", ["clients/python/README.md", "docs/clients/python.md", "docs/clients/sessions.md"])
def test_the_examples_of_a_page_print_what_it_says(dev, page):
    program = "\n".join(re.findall(r"^```python\n(.*?)^```", (ROOT / page).read_text(), re.DOTALL | re.MULTILINE))
    for port, url in enumerate(dev.urls, 7405):
        program = program.replace(f"http://127.0.0.1:{port}", url)
    program = re.sub(r"(polyarch\.connect\w*\(.*)\)", rf"\1, timeout={DEADLINE_SECONDS})", program)
    expected = re.findall(r"# Prints: (.*)", program)
    assert expected
    assert run(dev, "-c", program) == expected
