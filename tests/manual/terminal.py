"""The shell in which the commands of a page run."""

import os
import pty
import re
import select
import signal
import subprocess
import time
import tty
from contextlib import suppress
from pathlib import Path

# Only ends a step that hangs.
STEP_SECONDS_MAX = 300
END_OF_COMMAND = re.compile(rb"(.*)<status (\d+)>\n", re.DOTALL)
# jq 1.6 ignores NO_COLOR.
COLOUR = re.compile(r"\x1b\[[\d;]*m")


class Failure(Exception):
    """The product does not do what the page says."""


class Terminal:
    """One Bash on a pseudoterminal, because `redis-cli` and `polyarch` format their output differently for a pipe."""

    def __init__(self, directory: Path, environment: dict[str, str]) -> None:
        self.screen, self.device = pty.openpty()
        tty.setraw(self.device)
        self.shell = subprocess.Popen(
            ["bash"],
            bufsize=0,
            cwd=directory,
            env=environment,
            stdin=subprocess.PIPE,
            stdout=self.device,
            stderr=self.device,
            start_new_session=True,
        )

    def run(self, command: str) -> tuple[int, str]:
        """Returns the exit status and the output. A command that ends with `&` writes to a log instead."""
        assert self.shell.stdin
        redirection = ">> background.log 2>&1" if command.endswith("&") else ""
        self.shell.stdin.write(f'{{ {command}\n}} < /dev/null {redirection}; echo "<status $?>"\n'.encode())
        deadline = time.monotonic() + STEP_SECONDS_MAX
        output = b""
        while not (ended := END_OF_COMMAND.fullmatch(output)):
            if select.select([self.screen], [], [], 1)[0] and time.monotonic() < deadline:
                output += os.read(self.screen, 65536)
            elif self.shell.poll() is not None or time.monotonic() >= deadline:
                raise Failure(f"`{command}` failed or did not end. Its output:\n{output.decode(errors='replace')}")
        return int(ended[2]), COLOUR.sub("", ended[1].decode())

    def run_script(self, script: str) -> str:
        """Returns the output of commands that must all succeed."""
        # `set -e` ignores the failure of `a && b`, which is then the status.
        _, output = self.run(f"set -eo pipefail\n{script}\n[ $? = 0 ]\nset +e +o pipefail")
        return output

    def close(self) -> None:
        """Ends the shell and all that it has started."""
        with suppress(subprocess.TimeoutExpired):
            self.shell.communicate(b"kill $(jobs -p); wait\n", timeout=30)
        with suppress(ProcessLookupError):
            os.killpg(self.shell.pid, signal.SIGKILL)
        self.shell.wait()
        os.close(self.screen)
        os.close(self.device)
