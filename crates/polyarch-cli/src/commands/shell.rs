//! `polyarch completions` and `man`: shell completions and man pages, generated from the command line's definition.

use std::fs;
use std::path::PathBuf;

use clap::{Args, Command};
use clap_complete::Shell;

use super::man_page;
use crate::failure::Failure;
use crate::terminal::Output;

/// Print a completion script for a shell
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  source <(polyarch completions bash)
  polyarch completions zsh > ~/.zfunc/_polyarch
  polyarch completions fish > ~/.config/fish/completions/polyarch.fish")]
pub(crate) struct Completions {
    /// The shell
    shell: Shell,
}

/// Write a man page for each command into a directory
#[derive(Debug, Args)]
#[command(after_help = "\
Example:
  polyarch man ~/.local/share/man/man1
  man polyarch-put")]
pub(crate) struct Man {
    /// The directory; it is created if necessary, and existing pages are replaced
    #[arg(value_name = "DIR")]
    directory: PathBuf,
}

impl Completions {
    pub(crate) fn run(&self, mut command: Command) -> Result<(), Failure> {
        // The generator panics on a write error, such as a closed pipe, so it writes to memory.
        let (name, mut script) = (command.get_name().to_owned(), Vec::new());
        clap_complete::generate(self.shell, &mut command, name, &mut script);
        let mut output = Output::stdout();
        output.bytes(&script)?;
        output.flush()
    }
}

impl Man {
    pub(crate) fn run(&self, command: Command) -> Result<(), Failure> {
        let written = fs::create_dir_all(&self.directory).and_then(|()| man_page::write_all(command, &self.directory));
        written.map_err(|error| Failure::file(&self.directory, &error))?;
        let mut output = Output::stdout();
        output.line(format_args!("wrote the man pages to {}", self.directory.display()))?;
        output.flush()
    }
}
