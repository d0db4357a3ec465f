//! The input of a password, from a terminal without echo or from standard input.

use std::io::{self, IsTerminal, Write};

use polyarch_client::Secret;
use rustix::termios::{LocalModes, OptionalActions, Termios, tcgetattr, tcsetattr};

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
struct HiddenInput(Termios);

impl HiddenInput {
    fn begin() -> io::Result<Self> {
        let original = tcgetattr(io::stdin())?;
        let mut hidden = original.clone();
        hidden.local_modes = (hidden.local_modes - LocalModes::ECHO) | LocalModes::ECHONL;
        tcsetattr(io::stdin(), OptionalActions::Now, &hidden)?;
        Ok(Self(original))
    }
}

impl Drop for HiddenInput {
    fn drop(&mut self) {
        // This fails only if the terminal is gone.
        let _ = tcsetattr(io::stdin(), OptionalActions::Now, &self.0);
    }
}
