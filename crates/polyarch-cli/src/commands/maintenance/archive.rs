//! A backup as one stream: a tar archive of the files of its directory.
//!
//! Both directions use a temporary directory. A tar header needs the size of its file, and a restore reads the backup
//! several times.

use std::fs::{File, OpenOptions, Permissions};
use std::io::{self, BufRead, BufWriter, IsTerminal, Read, Write};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::Path;

use indicatif::{ProgressBar, ProgressStyle};
use tempfile::TempDir;
use tokio::task::spawn_blocking;

use crate::failure::Failure;
use crate::signals::StopSignals;
use crate::terminal::PathOrStdio;

/// The manifest is last, so that a truncated archive unpacks to an incomplete backup.
const FILES: [&str; 2] = ["backup.snapshot", "manifest.toml"];
const BUFFER_BYTES: usize = 1 << 20;
const TAR_HEADER_BYTES: u64 = 512;
const TAR_MAGIC: &[u8] = b"ustar";
/// How far after the end of an archive another one is detected.
const PADDING_BYTES_MAX: u64 = 64 << 10;
const SPACE_HINT: &str = "set TMPDIR to a writable directory with space for the backup";

/// The archive that a command's argument names: `-` or a file. `None` means a directory.
pub(super) fn named_by(argument: &Path) -> Option<PathOrStdio> {
    let source = PathOrStdio::from(argument.as_os_str());
    let is_file = argument.metadata().is_ok_and(|metadata| !metadata.is_dir());
    (source == PathOrStdio::Standard || is_file).then_some(source)
}

/// A private directory that is removed when it is dropped.
pub(super) fn temporary_directory() -> Result<TempDir, Failure> {
    let created =
        tempfile::Builder::new().prefix("polyarch-backup-").permissions(Permissions::from_mode(0o700)).tempdir();
    created.map_err(|error| Failure::system("create a temporary directory", &error).hint(SPACE_HINT))
}

/// Writes the archive of a complete backup.
pub(super) fn pack(directory: &Path, output: impl Write) -> io::Result<()> {
    let mut archive = tar::Builder::new(BufWriter::with_capacity(BUFFER_BYTES, output));
    for name in FILES {
        archive.append_file(name, &mut File::open(directory.join(name))?)?;
    }
    archive.into_inner()?.flush()
}

/// Unpacks an archive into a temporary directory, and runs `inspect` on it. A signal abandons both.
pub(super) async fn unpack<T: Send + 'static>(
    source: PathOrStdio,
    inspect: impl FnOnce(&Path) -> Result<T, Failure> + Send + 'static,
) -> Result<(TempDir, T), Failure> {
    if source == PathOrStdio::Standard && io::stdin().is_terminal() {
        return Err(Failure::usage("standard input is a terminal").hint("pipe the output of `polyarch backup -` to it"));
    }
    let mut stop_signals = StopSignals::listen()?.and_hang_up()?;
    let directory = temporary_directory()?;
    let path = directory.path().to_owned();
    let style = ProgressStyle::with_template("{spinner} reading the backup  {bytes}  {bytes_per_sec}  {elapsed}");
    let progress = ProgressBar::new_spinner().with_style(style.expect("the template is well formed"));
    let shown = progress.clone();
    let working = spawn_blocking(move || {
        let (input, _) = source.open()?;
        extract(shown.wrap_read(input), &source.name(), &path)?;
        inspect(&path)
    });
    let ended = tokio::select! {
        ended = working => ended.unwrap_or_else(|error| Err(Failure::refused(format_args!("cannot read the backup: {error}")))),
        signal = stop_signals.next() => Err(Failure::stopped(signal, format_args!("nothing was changed: {}", signal.name()))),
    };
    progress.finish_and_clear();
    Ok((directory, ended?))
}

/// Takes the files by their last path component and ignores all others, so `tar -c DIRECTORY` is an archive too.
fn extract(mut input: impl BufRead, name: &str, directory: &Path) -> Result<(), Failure> {
    let unreadable = |error: io::Error| match error.raw_os_error() {
        Some(_) => Failure::usage(format_args!("cannot read {name}: {error}")),
        None => Failure::refused(format_args!("the backup in {name} is truncated or damaged")),
    };
    let several_backups = || Failure::usage(format_args!("{name} contains several backups; pass one of them"));
    let mut start = Vec::new();
    input.by_ref().take(TAR_HEADER_BYTES).read_to_end(&mut start).map_err(unreadable)?;
    check_start(&start, name)?;
    let mut archive = tar::Archive::new(start.chain(input));
    let mut missing = FILES.to_vec();
    for entry in archive.entries().map_err(unreadable)? {
        let mut entry = entry.map_err(unreadable)?;
        let path = entry.path().map_err(unreadable)?.into_owned();
        let Some(file) = FILES.into_iter().find(|file| path.ends_with(file)) else { continue };
        if !missing.contains(&file) {
            return Err(several_backups());
        }
        missing.retain(|other| *other != file);
        let target = directory.join(file);
        store(&mut entry, &target).map_err(|error| Failure::file(&target, &error).hint(SPACE_HINT))?;
    }
    let mut rest = archive.into_inner();
    let mut padding = Vec::new();
    rest.by_ref().take(PADDING_BYTES_MAX).read_to_end(&mut padding).map_err(unreadable)?;
    // `backup - >> FILE` appends an archive, and the first one is the oldest.
    if padding.windows(TAR_MAGIC.len()).any(|bytes| bytes == TAR_MAGIC) {
        return Err(several_backups());
    }
    // A program that writes to a closed pipe would fail.
    io::copy(&mut rest, &mut io::sink()).map_err(unreadable)?;
    match missing.first() {
        Some(file) => Err(Failure::refused(format_args!("{name} contains no complete backup: {file} is missing"))),
        None => Ok(()),
    }
}

fn check_start(start: &[u8], name: &str) -> Result<(), Failure> {
    if start.is_empty() {
        return Err(Failure::usage(format_args!("{name} is empty")).hint("check the command that supplies the backup"));
    }
    if start.get(257..262) != Some(TAR_MAGIC) {
        return Err(Failure::usage(format_args!("{name} is not the tar archive of a backup"))
            .hint("if the output of `polyarch backup -` was compressed or encrypted, reverse that first"));
    }
    Ok(())
}

fn store(content: &mut impl Read, path: &Path) -> io::Result<()> {
    let file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)?;
    let mut file = BufWriter::with_capacity(BUFFER_BYTES, file);
    io::copy(content, &mut file)?;
    file.flush()
}
