//! Other processes: the shell, signals and curl. Only curl must be on the `PATH`.

use std::process::{Child, Command};

/// The POSIX shell, at the path that `system(3)` uses. Scripts may run its built-in commands and coreutils.
pub(crate) const SHELL: &str = "/bin/sh";

/// A curl command that prints errors but no progress, and ignores `.curlrc` and proxies. A test that runs it must be
/// ignored by default.
pub(crate) fn curl() -> Command {
    let mut curl = Command::new("curl");
    // `--disable` has an effect only as the first argument.
    curl.args(["--disable", "--silent", "--show-error", "--noproxy", "*", "--max-time", "90"]);
    curl
}

/// Kills a child process with SIGKILL, like a crash, and waits for its end. The process may have exited already.
#[track_caller]
pub(crate) fn kill(process: &mut Child) {
    let result = process.kill().and_then(|()| process.wait());
    // Destructors call this function, and a second panic would abort all tests.
    if !std::thread::panicking() {
        result.expect("a child process can be killed");
    }
}

/// Sends a signal, named without SIG, to a process that the test has started.
#[track_caller]
#[expect(unsafe_code, reason = "the standard library sends only SIGKILL")]
pub(crate) fn send_signal(signal: &str, pid: u32) {
    let number = match signal {
        "CONT" => libc::SIGCONT,
        "HUP" => libc::SIGHUP,
        "INT" => libc::SIGINT,
        "KILL" => libc::SIGKILL,
        "QUIT" => libc::SIGQUIT,
        "STOP" => libc::SIGSTOP,
        "TERM" => libc::SIGTERM,
        _ => panic!("add SIG{signal} to this list"),
    };
    // Other numbers would address process groups.
    let pid = libc::pid_t::try_from(pid).ok().filter(|pid| *pid > 0).expect("it is a process id");
    // SAFETY: `kill` takes no pointers.
    let status = unsafe { libc::kill(pid, number) };
    assert_eq!(status, 0, "SIG{signal} to process {pid}: {}", std::io::Error::last_os_error());
}

/// Whether a signal has stopped all threads of a child process.
#[expect(unsafe_code, reason = "the standard library waits only for the end of a process")]
pub(crate) fn is_stopped(pid: u32) -> bool {
    // SAFETY: zero is a valid `siginfo_t`, and `waitid` writes only to it.
    unsafe {
        let mut info: libc::siginfo_t = std::mem::zeroed();
        libc::waitid(libc::P_PID, pid, &raw mut info, libc::WSTOPPED | libc::WNOHANG | libc::WNOWAIT);
        info.si_code == libc::CLD_STOPPED
    }
}
