//! The commands, in one folder per subject.

pub(crate) mod certs;
pub(crate) mod cluster;
pub(crate) mod conflicts;
pub(crate) mod data;
pub(crate) mod dev;
pub(crate) mod maintenance;
pub(crate) mod serve;
pub(crate) mod shell;

use polyarch_client::Written;

use crate::failure::Failure;
use crate::json::WrittenObject;
use crate::terminal::Output;

/// Says with `--json` what became of a write, which is done, also when that cannot be said.
fn print_written(written: &Written, json: bool) -> Result<(), Failure> {
    if !json {
        return Ok(());
    }
    let mut output = Output::stdout();
    let printed = output.json(&WrittenObject::from(written)).and_then(|()| output.flush());
    printed.map_err(|failure| failure.after("the write succeeded"))
}
