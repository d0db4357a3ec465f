"""Follows tutorials as a reader does, each in an empty directory, and compares the output with the page.

The language of a fenced block decides what happens to it:

- `sh` is a server, which runs until the end of the page. The first one is `polyarch dev`.
- `console` has commands after `$ `, each followed by its exact output. All commands share one shell.
- Any other block is a file, and the text before it ends with "as `NAME`:".

A page that starts its cluster with `cargo dev` is read in a clone. Its directory has `examples`, and the binary is at
`target/debug/polyarch` instead of on the PATH. Only `cargo dev` and the `console` blocks of such a page run.

Free ports replace 7401 to 7407, and the process id of node 1 replaces the word `PID`.
The programs of this interpreter's environment, such as `python` and `celery`, come first on the PATH.
"""

import argparse
import difflib
import json
import os
import pty
import re
import select
import signal
import subprocess
import sys
import tempfile
import time
import tty
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Any

# Only ends a step that hangs.
STEP_SECONDS_MAX = 180
# The ports of `polyarch dev`, as the pages have them.
PAGE_BASE_PORT = 7401
PAGE_PORT = re.compile("740[1-7]")
REPOSITORY = Path(__file__).resolve().parents[2]
# Where `cargo dev` puts the binary.
CLONE_BINARY = "target/debug/polyarch"

CARGO_DEV = re.compile(r"^cargo dev\b", re.MULTILINE)
BLOCK = re.compile(r"(?:as `(?P<file>[^`]+)`:\n\n)?^```(?P<language>\w*)\n(?P<text>.*?)^```$", re.MULTILINE | re.DOTALL)
END_OF_COMMAND = re.compile(rb"(.*)<status (\d+)>\n", re.DOTALL)


class Failure(Exception):
    """The product does not do what the page says."""


class Reader:
    """The directory and the terminals of a reader. `processes` ends what the reader has started."""

    def __init__(self, directory: Path, processes: ExitStack) -> None:
        self.directory = directory
        self.processes = processes
        self.node_1_pid: str | None = None
        self.port_offset = 0
        # `redis-cli` and `polyarch` format their output differently for a pipe.
        self.screen, terminal = pty.openpty()
        processes.callback(os.close, self.screen)
        processes.callback(os.close, terminal)
        tty.setraw(terminal)
        self.shell = processes.enter_context(running(["bash"], directory, terminal))

    def start_server(self, command: str) -> None:
        program = Path(command.split()[0])
        log = self.directory / f"{program.name}.log"
        words = ["bash", "-c", f"exec {command}"]
        with log.open("ab") as output:
            server = self.processes.enter_context(running(words, self.directory, output.fileno()))
        if self.node_1_pid is None:
            cluster = wait_for_cluster(server, log)
            self.node_1_pid = str(cluster["nodes"][0]["pid"])
            self.port_offset = cluster["base_port"] - PAGE_BASE_PORT

    def check_transcript(self, transcript: str) -> None:
        before, *steps = re.split(r"^\$ ", transcript, flags=re.MULTILINE)
        if before:
            raise Failure(f"output without a command: {before}")
        for step in steps:
            command, expected = step.split("\n", 1)
            status, output = self.run(re.sub(r"\bPID\b", str(self.node_1_pid), command))
            if status != 0 or output != expected:
                difference = difflib.ndiff(expected.splitlines(keepends=True), output.splitlines(keepends=True))
                raise Failure(f"`{command}` ended with status {status} (- page, + output):\n{''.join(difference)}")

    def run(self, command: str) -> tuple[int, str]:
        assert self.shell.stdin
        self.shell.stdin.write(f'{{ {command}\n}} < /dev/null; echo "<status $?>"\n'.encode())
        deadline = time.monotonic() + STEP_SECONDS_MAX
        output = b""
        while not (ended := END_OF_COMMAND.fullmatch(output)):
            remaining = deadline - time.monotonic()
            if remaining <= 0 or not select.select([self.screen], [], [], remaining)[0]:
                raise Failure(f"`{command}` did not end. Its output:\n{output.decode(errors='replace')}")
            output += os.read(self.screen, 4096)
        return int(ended[2]), ended[1].decode()


def follow(page: str, reader: Reader) -> None:
    blocks = list(BLOCK.finditer(page))
    if not any(block["language"] == "console" for block in blocks):
        raise Failure("the page has no commands")
    if CARGO_DEV.search(page):
        blocks = [block for block in blocks if block["language"] == "console" or CARGO_DEV.match(block["text"])]
    for block in blocks:
        text = PAGE_PORT.sub(lambda port: str(int(port[0]) + reader.port_offset), block["text"])
        if block["language"] == "sh":
            text = re.sub(r"^(polyarch|cargo) dev\b", r"\1 dev --base-port 0 --json", text)
            reader.start_server(CARGO_DEV.sub(f"{CLONE_BINARY} dev", text))
        elif block["language"] == "console":
            reader.check_transcript(text)
        elif block["file"]:
            (reader.directory / block["file"]).write_text(text)
        else:
            raise Failure(f"this block has no file name:\n{block['text']}")


@contextmanager
def running(command: list[str], directory: Path, output: int) -> Iterator[subprocess.Popen[bytes]]:
    """Runs a command in a new process group, and leaves no process of that group."""
    with subprocess.Popen(
        command, bufsize=0, cwd=directory, stdin=subprocess.PIPE, stdout=output, stderr=output, start_new_session=True
    ) as process:
        try:
            yield process
        finally:
            process.terminate()
            with suppress(subprocess.TimeoutExpired):
                process.wait(STEP_SECONDS_MAX)
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)


def wait_for_cluster(dev: subprocess.Popen[bytes], log: Path) -> Any:
    """Returns the object that `--json` prints."""
    deadline = time.monotonic() + STEP_SECONDS_MAX
    while not (line := re.search(r"^\{.*\n", log.read_text(), re.MULTILINE)):
        if dev.poll() is not None or time.monotonic() > deadline:
            raise Failure("the cluster did not start")
        time.sleep(0.1)
    return json.loads(line[0])


def install(binary: Path, directory: Path, page: str) -> None:
    """Puts the binary, and the files of a clone, where the page expects them."""
    if CARGO_DEV.search(page):
        link = directory / CLONE_BINARY
        (directory / "examples").symlink_to(REPOSITORY / "examples")
    else:
        link = directory / "bin/polyarch"
    link.parent.mkdir(parents=True)
    link.symlink_to(binary)


def check(page: Path, binary: Path, directory: Path) -> None:
    text = page.read_text()
    directory.mkdir()
    install(binary, directory, text)
    try:
        with ExitStack() as processes:
            follow(text, Reader(directory, processes))
    except Failure as failure:
        for log in [*directory.glob("*.log"), *directory.glob("polyarch-dev/*.log")]:
            last_lines = log.read_text(errors="replace").splitlines()[-20:]
            print(f"--- {log.relative_to(directory)}", *last_lines, sep="\n", file=sys.stderr)
        sys.exit(f"{page}: {failure}")
    print(f"{page}: ok")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", type=Path, help="the path of `polyarch`")
    parser.add_argument("pages", type=Path, nargs="+", metavar="page")
    options = parser.parse_args()
    # The servers are in other sessions, so only this process can end them.
    for stop in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(stop, signal.default_int_handler)
    binary = options.binary.resolve(strict=True)
    path = os.environ["PATH"]
    with tempfile.TemporaryDirectory() as work:
        # No colours and no progress bars.
        os.environ.update(TERM="dumb", NO_COLOR="1")
        os.environ.pop("POLYARCH_PROFILE", None)
        for page in options.pages:
            directory = Path(work, page.stem)
            os.environ["PATH"] = os.pathsep.join([str(directory / "bin"), str(Path(sys.executable).parent), path])
            check(page, binary, directory)


if __name__ == "__main__":
    main()
