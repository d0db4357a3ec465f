"""Follows pages of the manual as a reader does, each in an empty directory with a new `polyarch dev`.

- A `console` block has commands after `$ ` or `redis> `, each followed by its output. A command must succeed, unless
  it prints an `error:`. Ids and times may differ, and four spaces stand for a tab. All commands share one shell.
- A block after the words "as `NAME`:" is saved in that file.
- pages.toml lists the pages, and selects their other blocks. All transcripts in docs/data run without an entry too.

Free ports replace 7401 to 7407, and the process id of node 1 replaces the word `PID`.
The programs of this interpreter's environment, such as `python` and `celery`, come first on the PATH.
"""

import argparse
import difflib
import json
import os
import re
import signal
import sys
import tempfile
import time
import tomllib
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import dataclass, field
from pathlib import Path

from page import Block, read_blocks
from terminal import STEP_SECONDS_MAX, Failure, Terminal

REPOSITORY = Path(__file__).resolve().parents[2]
# Pages mostly wait for their clusters.
CONCURRENT_PAGES = 3
PAGE_BASE_PORT = 7401
PAGE_PORT = re.compile(r"\b740[1-7]\b")
INTERPRETERS = {"python": "python3 -B", "js": "node --input-type=module"}
# A command continues after a backslash, and inside quotes.
STEP = re.compile(r"""(\$|redis>) ((?:\\.|'[^']*'|"(?:\\.|[^"\\])*"|[^\n])*)\n(.*)""", re.DOTALL)
VARYING = {
    "EPOCH:SEQ": r"(?<=\d-)[0-9a-f]{8}:\d+",
    "TIME": r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{3}Z",
    "ID": r"\b(?:[0-9a-f]{12}|[0-9a-f]{16})\b",
}


@dataclass
class Page:
    """An entry of pages.toml, which describes the fields."""

    path: str
    nodes: int = 3
    library: str | None = None
    setup: str = ""
    before: dict[str, str] = field(default_factory=dict)
    scripts: list[str] = field(default_factory=list)
    programs: list[str] = field(default_factory=list)
    replace: dict[str, str] = field(default_factory=dict)
    varying: dict[str, str] = field(default_factory=dict)


class Reader:
    def __init__(self, page: Page, directory: Path, terminal: Terminal) -> None:
        self.page = page
        self.directory = directory
        self.terminal = terminal
        terminal.run(f"polyarch dev --nodes {page.nodes} --base-port 0 --json > cluster.json &")
        ready = terminal.run_script("until grep -s } cluster.json; do kill -0 $!; sleep 0.1; done")
        self.cluster = json.loads(ready)
        # On a busy machine, a command could time out, or choose a node that is missing the previous write.
        profile = Path(directory, self.cluster["profile"])
        settings = f'nodes = ["{self.cluster["nodes"][0]["address"]}"]\ntimeout_ms = {STEP_SECONDS_MAX * 500}'
        profile.write_text(re.sub(r"(?m)^nodes = .*", settings, profile.read_text()))

    def follow(self, blocks: list[Block]) -> None:
        for start in self.page.scripts:
            if not any(block.language == "sh" and block.text.startswith(start) for block in blocks):
                raise Failure(f"no script begins with `{start}`; update pages.toml")
        if not (self.page.scripts or self.page.programs or any(block.language == "console" for block in blocks)):
            raise Failure("the page has nothing to run; update pages.toml")
        if any(block.language != "console" and block.text.startswith("$ ") for block in blocks):
            raise Failure("a transcript must be a `console` block")
        self.terminal.run_script(self.adapt(self.page.setup))
        for block in blocks:
            if block.file:
                (self.directory / block.file).write_text(self.adapt(block.text))
            elif block.language == "console":
                for step in re.split(r"(?<=\n)(?=\$ |redis> )", block.text):
                    self.check_step(self.adapt(step))
            elif block.language == "sh" and block.text.startswith(tuple(self.page.scripts)):
                self.check_script(self.adapt(block.text))
        for language in self.page.programs:
            program = "\n".join(block.text for block in blocks if block.language == language)
            self.check_program(language, self.adapt(program))

    def adapt(self, text: str) -> str:
        for pattern, replacement in self.page.replace.items():
            text = re.sub(pattern, replacement, text)
        return re.sub(r"\bPID\b", str(self.cluster["nodes"][0]["pid"]), self.adapt_ports(text))

    def adapt_ports(self, text: str) -> str:
        return PAGE_PORT.sub(lambda port: str(int(port[0]) - PAGE_BASE_PORT + self.cluster["base_port"]), text)

    def check_step(self, step: str) -> None:
        if not (match := STEP.fullmatch(step)):
            raise Failure(f"output without a command: {step}")
        prompt, command, expected = match.groups()
        for start, script in self.page.before.items():
            if command.startswith(self.adapt_ports(start)):
                self.terminal.run_script(self.adapt(script))
        if prompt == "redis>":
            (self.directory / "input").write_text(command)
            command = f"xargs redis-cli -u {self.cluster['nodes'][0]['redis_url']} < input"
        self.compare(command, expected)

    def check_script(self, script: str) -> None:
        """Its output must contain the text of each `Prints:` comment, in their order."""
        output = self.terminal.run_script(script)
        expected = ".*".join(re.escape(text) for text in re.findall(" Prints: (.*)", script))
        # curl succeeds whatever the status of its response.
        if not re.search(expected, output, re.DOTALL) or "urn:polyarch:problem" in output:
            raise Failure(f"this script:\n{script}has printed:\n{output}")

    def check_program(self, language: str, program: str) -> None:
        """Its output must equal its `Prints:` comments."""
        expected = "".join(re.findall(" Prints: (.*\n)", program))
        if not expected:
            raise Failure(f"the program in {language} prints nothing")
        (self.directory / "input").write_text(program)
        self.compare(f"{INTERPRETERS[language]} < input", expected)

    def compare(self, command: str, expected: str) -> None:
        status, output = self.terminal.run(command)
        should_fail = any(line.startswith("error: ") for line in expected.splitlines())
        if (status != 0) != should_fail or self.lines(output) != self.lines(expected):
            difference = "\n".join(difflib.ndiff(self.lines(expected), self.lines(output)))
            raise Failure(f"`{command}` ended with status {status} (- page, + output):\n{difference}")

    def lines(self, output: str) -> list[str]:
        for name, pattern in (VARYING | self.page.varying).items():
            output = re.sub(pattern, name, output)
        return [line.replace("\t", "    ").rstrip() for line in output.rstrip().splitlines()]


def check(page: Page, binary: Path) -> bool:
    started = time.monotonic()
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as name:
        # It looks like a clone after `cargo dev`.
        directory = Path(name)
        binaries = directory / "target/debug"
        binaries.mkdir(parents=True)
        (binaries / "polyarch").symlink_to(binary)
        for folder in ("docs", "examples"):
            (directory / folder).symlink_to(REPOSITORY / folder)
        path = os.pathsep.join([str(binaries), str(Path(sys.executable).parent), os.environ["PATH"]])
        # No colours and no progress bars, and no profile, proxy or database of the caller.
        environment = {"PATH": path, "HOME": name, "LANG": "C.UTF-8", "TERM": "dumb", "NO_COLOR": "1"}
        with closing(Terminal(directory, environment)) as terminal:
            try:
                Reader(page, directory, terminal).follow(read_blocks(REPOSITORY / page.path))
            except Failure as failure:
                for log in [*directory.glob("*.log"), *directory.glob("polyarch-dev/*.log")]:
                    last_lines = log.read_text(errors="replace").splitlines()[-20:]
                    print(f"--- {page.path}: {log.name}", *last_lines, sep="\n", file=sys.stderr)
                print(f"{page.path}: FAILED: {failure}", flush=True)
                return False
    print(f"{page.path}: ok in {time.monotonic() - started:.0f} s", flush=True)
    return True


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", type=Path, help="the path of `polyarch`")
    parser.add_argument("pages", nargs="*", help="paths in the repository (default: all that need no library)")
    parser.add_argument("--library", choices=["celery", "javascript", "python"], help="the pages that need it instead")
    options = parser.parse_args()
    binary = options.binary.resolve(strict=True)
    entries = tomllib.loads(Path(__file__).with_name("pages.toml").read_text())
    for path in sorted(REPOSITORY.glob("docs/data/*.md")):
        if any(block.language == "console" or block.text.startswith("$ ") for block in read_blocks(path)):
            entries.setdefault(str(path.relative_to(REPOSITORY)), {"nodes": 1})
    paths = options.pages or [path for path, entry in entries.items() if entry.get("library") == options.library]
    pages = [Page(path, **entries.get(path, {})) for path in paths]
    # The clusters are in other sessions, so only this process can end them.
    for stop in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(stop, signal.default_int_handler)
    with ThreadPoolExecutor(CONCURRENT_PAGES) as pool:
        results = list(pool.map(lambda page: check(page, binary), pages))
    sys.exit(0 if all(results) else 1)


if __name__ == "__main__":
    main()
