//! Runs tests in a process that can mount file systems without root.

use std::path::Path;
use std::process::Command;

use tempfile::TempDir;

use crate::support::test_name;

/// Set in the process that can mount. A test that finds this variable runs its body.
const INSIDE: &str = "POLYARCH_MAY_MOUNT";

/// The first option adds a user namespace, in which any user can mount. If the kernel forbids that, the second works
/// for root.
const WAYS: [&[&str]; 2] = [&["--user", "--map-root-user", "--mount"], &["--mount"]];

/// Reruns this test in a new process and mount namespace, and runs `body` there. The mounts disappear with the process,
/// however it ends.
pub(crate) fn run_isolated(body: impl AsyncFnOnce()) {
    run_isolated_with(&[&[]], body);
}

/// Like `run_isolated`, with one concurrent process for each set of environment variables.
pub(crate) fn run_isolated_with(environments: &[&[(&str, &str)]], body: impl AsyncFnOnce()) {
    if std::env::var_os(INSIDE).is_some() {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build();
        return runtime.expect("a runtime can be made").block_on(body());
    }
    let way = WAYS.into_iter().find(|way| may_mount(way)).expect(
        "this test needs the programs `unshare` and `mount`, and a mount namespace. Run it as root, or allow user \
         namespaces (kernel.unprivileged_userns_clone, kernel.apparmor_restrict_unprivileged_userns)",
    );
    let test = test_name();
    std::thread::scope(|scope| {
        environments.iter().for_each(|environment| _ = scope.spawn(|| run_again(&test, way, environment)));
    });
}

/// Like `run_isolated`, in a network of its own that has only a loopback device. It needs root.
pub(crate) fn run_in_own_network(body: impl FnOnce()) {
    if std::env::var_os(INSIDE).is_some() { body() } else { run_again(&test_name(), &["--net"], &[]) }
}

fn run_again(test: &str, way: &[&str], environment: &[(&str, &str)]) {
    let executable = std::env::current_exe().expect("a process knows its program");
    let mut again = Command::new("unshare");
    again.args(way).arg(executable).args(["--exact", test, "--include-ignored", "--nocapture"]).env(INSIDE, "1");
    let output = again.envs(environment.iter().copied()).output().expect("it was there a moment ago");
    // Use the print macros, so that the test harness captures this output too.
    println!("{}", String::from_utf8_lossy(&output.stdout));
    eprintln!("{}", String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success(), "{environment:?}: see what it says above");
    assert!(String::from_utf8_lossy(&output.stdout).contains("1 passed"), "no test is named {test}");
}

fn may_mount(way: &[&str]) -> bool {
    let directory = TempDir::with_prefix("polyarch-test-").expect("a temporary directory can be made");
    let mut command = Command::new("unshare");
    command.args(way).args(["mount", "-t", "tmpfs", "tmpfs"]).arg(directory.path());
    command.output().is_ok_and(|output| output.status.success())
}

/// Mounts an empty file system of `mib` MiB.
pub(crate) fn mount_tmpfs(mib: u64, at: &Path) {
    let output = Command::new("mount").args(["-t", "tmpfs", "-o", &format!("size={mib}m"), "tmpfs"]).arg(at).output();
    let output = output.expect("every Linux has mount");
    assert!(output.status.success(), "mount: {}", String::from_utf8_lossy(&output.stderr));
}

/// Unmounts a file system as soon as it is unused. It would disappear with the namespace, but its mount point could not
/// be removed until then.
pub(crate) fn unmount(at: &Path) {
    let _ = Command::new("umount").arg("--lazy").arg(at).output();
}
