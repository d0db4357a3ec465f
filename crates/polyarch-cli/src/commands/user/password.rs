//! The input of a password, from a terminal without echo or from standard input.

use std::io::{self, ErrorKind, IsTerminal};

use polyarch_client::Secret;
use tokio::sync::oneshot;

use crate::failure::Failure;
use crate::signals::StopSignal;
use crate::terminal::answer;

pub(crate) async fn read() -> Result<Secret, Failure> {
    if !io::stdin().is_terminal() {
        return line().await;
    }
    let password = prompt("New password: ").await?;
    if prompt("Repeat it: ").await? != password {
        return Err(Failure::usage("the passwords differ; nothing was changed"));
    }
    Ok(password)
}

async fn prompt(text: &'static str) -> Result<Secret, Failure> {
    let (sender, typed) = oneshot::channel();
    // The runtime would wait for a blocking task, so a signal could not end the command.
    std::thread::spawn(move || {
        // Sending fails if the command has already ended.
        let _ = sender.send(rpassword::prompt_password(text));
    });
    match typed.await.map_err(io::Error::other).flatten() {
        Ok(password) => Ok(password.into()),
        Err(error) if error.kind() == ErrorKind::Interrupted => {
            Err(Failure::stopped(StopSignal::Interrupt, "nothing was changed"))
        }
        Err(error) => Err(Failure::usage(format_args!("cannot read a password from the terminal: {error}"))
            .hint("pass the password on standard input, through a pipe")),
    }
}

async fn line() -> Result<Secret, Failure> {
    let line = answer().await?.ok_or_else(|| Failure::usage("standard input has no password; nothing was changed"))?;
    Ok(line.trim_end_matches(['\r', '\n']).into())
}
