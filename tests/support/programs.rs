//! Other processes: the shell and signals. Neither needs a program on the `PATH`.

/// The POSIX shell, at the path that `system(3)` uses. Scripts may run its built-in commands and coreutils.
pub(crate) const SHELL: &str = "/bin/sh";

/// Sends a signal, named without SIG, to a process that the test has started.
#[track_caller]
#[expect(unsafe_code, reason = "the standard library sends only SIGKILL")]
pub(crate) fn send_signal(signal: &str, pid: u32) {
    let number = match signal {
        "CONT" => libc::SIGCONT,
        "HUP" => libc::SIGHUP,
        "INT" => libc::SIGINT,
        "KILL" => libc::SIGKILL,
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
