"""Installs and uses the wheels and npm packages of a release, outside the checkout and without Rust on PATH.

Usage: python3 tests/deployment/server_packages.py ARTIFACTS [UNITTEST OPTION...]

Needs npm, and Python 3.11 with venv. It uses no GNU tools, because the workflow also runs it on macOS.
"""

import contextlib
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time
import unittest
from pathlib import Path

ARTIFACTS = Path(sys.argv.pop(1)).resolve() if len(sys.argv) > 1 else sys.exit(__doc__)
REPOSITORY = Path(__file__).resolve().parents[2]
PRINT_EXAMPLE = [Path(sys.executable), REPOSITORY / "tests/manual/page.py", REPOSITORY / "docs/clients/sessions.md"]
[CLIENT_WHEEL] = ARTIFACTS.glob("polyarch-*.whl")
VERSION = CLIENT_WHEEL.name.split("-")[1]
# Without --only-binary, pip would treat the npm package as a source archive if no wheel fits.
SERVER_WHEEL = ["--no-index", "--only-binary=:all:", f"--find-links={ARTIFACTS}", "polyarch-server"]
TIMEOUT_SECONDS = 300


def run(*command: str | Path, status: int = 0) -> str:
    result = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT_SECONDS, check=False)
    output = result.stdout + result.stderr
    assert result.returncode == status, f"{command} exited with {result.returncode}:\n{output}"
    return output


def setUpModule() -> None:
    work = Path(unittest.enterModuleContext(tempfile.TemporaryDirectory(prefix="with space-")))
    unittest.enterModuleContext(contextlib.chdir(work))
    programs = work / "bin"
    programs.mkdir()
    for name in ("env", "node", "npm", "npx", "sh", "uname"):
        (programs / name).symlink_to(shutil.which(name) or sys.exit(f"install {name} first"))
    for name in list(os.environ):
        if name.startswith(("POLYARCH_", "PYTHONPATH", "NODE_PATH")):
            del os.environ[name]
    os.environ.update(
        PATH=str(programs),
        PIP_DISABLE_PIP_VERSION_CHECK="1",
        npm_config_audit="false",
        npm_config_update_notifier="false",
    )
    for language, name in {"toml": "schema.toml", "python": "test_stock.py", "js": "stock.test.mjs"}.items():
        Path(name).write_text(run(*PRINT_EXAMPLE, language, "--section=Test an application"))


def check_dev(*launcher: str, is_ctrl_c: bool) -> None:
    """Writes to a new cluster, and stops it with Ctrl-C, or with SIGTERM to the launcher alone."""
    started = time.monotonic()
    directory = tempfile.mkdtemp(dir=".")
    command = [*launcher, "dev", f"--dir={directory}", "--base-port=0"]
    # Without --json, the last line shows a graceful stop. The status of npx does not.
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True, start_new_session=True) as dev:
        try:
            assert dev.stdout and any("The cluster is ready" in line for line in dev.stdout)
            client = [*launcher, f"--profile={directory}/client.toml"]
            run(*client, "put", "lww", "a key", "two  words", "--write-concern=all")
            print(f"first write with `{' '.join(launcher)}`: {time.monotonic() - started:.1f} s", flush=True)
            assert run(*client, "get", "lww", "a key").strip() == "two  words"
        finally:
            if is_ctrl_c:
                os.killpg(dev.pid, signal.SIGINT)
            else:
                dev.terminate()
        assert "Stopped." in dev.communicate(timeout=TIMEOUT_SECONDS)[0]


def check_launcher(*launcher: str) -> None:
    assert run(*launcher, "--version").split()[:2] == ["polyarch", VERSION]
    assert "--unknown" in run(*launcher, "--unknown", status=2)


class Wheels(unittest.TestCase):
    @classmethod
    def setUpClass(cls) -> None:
        run(sys.executable, "-m", "venv", "venv")
        run("venv/bin/pip", "install", *SERVER_WHEEL)
        run("venv/bin/pip", "install", "--no-compile", CLIENT_WHEEL, "pytest")

    def test_the_command_runs_a_cluster(self) -> None:
        check_launcher("venv/bin/polyarch")
        check_dev("venv/bin/polyarch", is_ctrl_c=False)

    def test_the_example_passes_in_an_environment_that_is_not_activated(self) -> None:
        self.assertIn("1 passed", run("venv/bin/pytest", "-Werror", "test_stock.py"))

    def test_the_binary_is_found_in_a_target_directory(self) -> None:
        run("venv/bin/pip", "install", "--target=library", *SERVER_WHEEL)
        launcher = ["env", "PYTHONPATH=library", "library/bin/polyarch"]
        check_launcher(*launcher)
        Path("library/polyarch_server/polyarch").chmod(0o644)
        self.assertIn("install polyarch-server again", run(*launcher, status=126))

    def test_no_wheel_is_selected_where_the_binary_cannot_run(self) -> None:
        platforms = [f"--platform={name}" for name in ("musllinux_1_2_x86_64", "manylinux2014_x86_64", "win_amd64")]
        output = run("venv/bin/pip", "download", "--no-deps", *platforms, *SERVER_WHEEL, status=1)
        self.assertIn("No matching distribution", output)


class NpmPackages(unittest.TestCase):
    @classmethod
    def setUpClass(cls) -> None:
        Path("package.json").write_text('{"name": "application", "private": true}')
        run("npm", "install", "--offline", "--save-optional", *ARTIFACTS.glob("polyarch-server-*.tgz"))
        run("npm", "install", ARTIFACTS / f"polyarch-{VERSION}.tgz")

    def test_the_command_runs_a_cluster(self) -> None:
        check_launcher("node_modules/.bin/polyarch")
        check_dev("node_modules/.bin/polyarch", is_ctrl_c=False)

    def test_the_command_also_runs_in_node_as_under_yarn(self) -> None:
        launcher = ["node", "node_modules/.bin/polyarch"]
        run(*launcher, "--no-such-option", status=2)
        check_dev(*launcher, is_ctrl_c=True)
        check_dev(*launcher, is_ctrl_c=False)

    def test_ctrl_c_stops_a_cluster_of_npx(self) -> None:
        check_dev("npx", "--offline", "polyarch", is_ctrl_c=True)

    def test_the_example_passes(self) -> None:
        self.assertIn("# pass 1", run("node", "--test", "--test-reporter=tap", "stock.test.mjs"))

    def test_the_lock_file_has_all_platforms_and_installs_one_without_scripts(self) -> None:
        lock = Path("package-lock.json").read_text()
        for file in ARTIFACTS.glob("polyarch-server-*.tgz"):
            self.assertIn(f'"node_modules/{file.name.rpartition("-")[0]}"', lock)
        self.assertNotIn("install-scripts", run("npm", "ci"))
        self.assertNotIn("hasInstallScript", lock)
        self.assertEqual(len(list(Path("node_modules").glob("polyarch-server-*"))), 1)
        check_launcher("node_modules/.bin/polyarch")

    def test_a_missing_platform_package_is_reported(self) -> None:
        [package] = Path("node_modules").glob("polyarch-server-*")
        self.addCleanup(package.rename("removed").rename, package)
        self.assertIn(f"{package.name} is missing", run("node_modules/.bin/polyarch", status=127))
        self.assertIn(f"{package.name} is missing", run("node", "stock.test.mjs", status=1))


if __name__ == "__main__":
    unittest.main(verbosity=2)
