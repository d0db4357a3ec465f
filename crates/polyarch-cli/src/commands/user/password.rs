//! The input of a password, from a terminal without echo or from standard input.

use std::io::{self, IsTerminal, Write};

use polyarch_client::Secret;

use crate::failure::Failure;
use crate::terminal::{answer, unreadable};

pub(crate) async fn read() -> Result<Secret, Failure> {
    if !io::stdin().is_terminal() {
        return line().await;
    }
    let _hidden = HiddenInput::begin().map_err(|error| unreadable(&error))?;
    let prompt = async |text: &str| {
        // The password can be typed even if the prompt cannot be shown.
        let _ = io::stderr().write_all(text.as_bytes());
        line().await
    };
    let password = prompt("New password: ").await?;
    match prompt("Repeat it: ").await? == password {
        true => Ok(password),
        false => Err(Failure::usage("the passwords differ; nothing was changed")),
    }
}

async fn line() -> Result<Secret, Failure> {
    let line = answer().await?.ok_or_else(|| Failure::usage("standard input has no password; nothing was changed"))?;
    Ok(line.trim_end_matches(['\r', '\n']).into())
}

/// Disables the terminal's echo until it is dropped.
struct HiddenInput(libc::termios);

#[expect(unsafe_code, reason = "the standard library cannot configure a terminal")]
impl HiddenInput {
    fn begin() -> io::Result<Self> {
        // SAFETY: `termios` consists of integers, so zero is a valid value.
        let mut original: libc::termios = unsafe { std::mem::zeroed() };
        // SAFETY: the pointer is valid for the call.
        checked(unsafe { libc::tcgetattr(libc::STDIN_FILENO, &raw mut original) })?;
        let mut hidden = original;
        hidden.c_lflag = (hidden.c_lflag & !libc::ECHO) | libc::ECHONL;
        Self::apply(&hidden).map(|()| Self(original))
    }

    fn apply(settings: &libc::termios) -> io::Result<()> {
        // SAFETY: the pointer is valid for the call.
        checked(unsafe { libc::tcsetattr(libc::STDIN_FILENO, libc::TCSANOW, settings) })
    }
}

impl Drop for HiddenInput {
    fn drop(&mut self) {
        // This fails only if the terminal is gone.
        let _ = Self::apply(&self.0);
    }
}

fn checked(status: libc::c_int) -> io::Result<()> {
    if status == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}
