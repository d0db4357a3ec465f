//! A backup as one stream: a tar archive of the files of its directory.
//!
//! Both directions use a temporary directory. A tar header needs the size of its file, and a restore reads the backup
//! several times.

use std::collections::BTreeMap;
use std::fs::{File, OpenOptions, Permissions};
use std::io::{self, BufWriter, IsTerminal, Read, Seek, Write};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use indicatif::{ProgressBar, ProgressStyle};
use polyarch_client::PlacementName;
use polyarch_store::BackupManifest;
use polyarch_store::files::Directory;
use tempfile::TempDir;
use tokio::task::spawn_blocking;

use super::backup::set::{BackupSet, LIST, LIST_BYTES_MAX, PLACEMENTS, PlacementList};
use crate::failure::Failure;
use crate::signals::StopSignals;
use crate::terminal::{PathOrStdio, read_bounded};

pub(super) const SNAPSHOT: &str = "backup.snapshot";
const MANIFEST: &str = "manifest.toml";
const MANIFEST_BYTES_MAX: usize = 64 << 20;
const BUFFER_BYTES: usize = 1 << 20;
const BLOCK_BYTES: u64 = 512;
const TAR_MAGIC: &[u8] = b"ustar";
const SPACE_HINT: &str = "set TMPDIR to a writable directory with space for the backup";

/// The archive that a command's argument names: `-` or a file. `None` means a directory.
pub(super) fn named_by(argument: &Path) -> Option<PathOrStdio> {
    let source = PathOrStdio::from(argument.as_os_str());
    let is_file = argument.metadata().is_ok_and(|metadata| !metadata.is_dir());
    (source == PathOrStdio::Standard || is_file).then_some(source)
}

/// Rejects an output file that would replace a backup, or a part of one.
pub(crate) fn check_is_no_backup(path: &Path) -> Result<(), Failure> {
    let Some(file) = path.canonicalize().ok().filter(|file| file.is_file()) else { return Ok(()) };
    let is_archive = File::open(&file).and_then(|mut file| read_block(&mut file)).is_ok_and(|block| is_header(&block));
    // A compressed or encrypted archive shows only in its name.
    let is_named_so = file.file_name().is_some_and(|name| name.to_string_lossy().contains(".tar."));
    let is_part = place_of(&file).is_some() && file.parent().is_some_and(BackupSet::is_in);
    if is_archive || is_named_so || is_part {
        return Err(Failure::usage(format_args!("the output would overwrite the backup {}", path.display()))
            .hint("choose another file"));
    }
    Ok(())
}

/// A private directory that is removed when it is dropped.
pub(super) fn temporary_directory() -> Result<TempDir, Failure> {
    let created =
        tempfile::Builder::new().prefix("polyarch-backup-").permissions(Permissions::from_mode(0o700)).tempdir();
    created.map_err(|error| Failure::system("create a temporary directory", &error).hint(SPACE_HINT))
}

/// Writes the archive of the complete backups in `directory`. The root's manifest is last, so that a truncated archive
/// unpacks to an incomplete backup.
pub(super) fn pack(directory: &Path, set: &BackupSet, output: impl Write) -> io::Result<()> {
    let mut archive = tar::Builder::new(BufWriter::with_capacity(BUFFER_BYTES, output));
    let mut paths: Vec<PathBuf> = set.list.iter().map(|_| directory.join(LIST)).collect();
    for part in set.placements.values().chain([&set.top]) {
        paths.extend([SNAPSHOT, MANIFEST].map(|name| part.directory.join(name)));
    }
    for path in paths {
        archive.append_file(path.strip_prefix(directory).map_err(io::Error::other)?, &mut File::open(&path)?)?;
    }
    archive.into_inner()?.flush()
}

/// Lists the backups in directories and archives, and runs `inspect` on them. A signal abandons both. Archives are
/// unpacked into the returned directory, and a placement that `wants` rejects is left empty there.
pub(crate) async fn open<T: Send + 'static>(
    arguments: Vec<PathBuf>,
    wants: impl Fn(&PlacementName) -> bool + Send + 'static,
    inspect: impl FnOnce(&[BackupSet]) -> Result<T, Failure> + Send + 'static,
) -> Result<(Option<TempDir>, T), Failure> {
    let archives: Vec<Option<PathOrStdio>> = arguments.iter().map(|argument| named_by(argument)).collect();
    if archives.contains(&Some(PathOrStdio::Standard)) && io::stdin().is_terminal() {
        return Err(Failure::usage("standard input is a terminal").hint("pipe the output of `polyarch backup -` to it"));
    }
    let mut stop_signals = StopSignals::listen()?.and_hang_up()?;
    let temporary = archives.iter().any(Option::is_some).then(temporary_directory).transpose()?;
    let parent = temporary.as_ref().map(|directory| directory.path().to_owned()).unwrap_or_default();
    let style = ProgressStyle::with_template("{spinner} reading the backup  {bytes}  {bytes_per_sec}  {elapsed}");
    let progress = ProgressBar::new_spinner().with_style(style.expect("the template is well formed"));
    let shown = progress.clone();
    let working = spawn_blocking(move || {
        let mut unpacker = Unpacker { parent, wants: &wants, sets: Vec::new() };
        for (argument, archive) in arguments.iter().zip(archives) {
            match archive {
                Some(archive) => unpacker.unpack_all(&mut shown.wrap_read(archive.open()?.0), &archive.name())?,
                None => unpacker.sets.push(BackupSet::at(argument, argument)?),
            }
        }
        shown.finish_and_clear();
        inspect(&unpacker.sets)
    });
    let ended = tokio::select! {
        ended = working => ended.unwrap_or_else(|error| Err(Failure::refused(format_args!("cannot read the backup: {error}")))),
        signal = stop_signals.next() => Err(Failure::stopped(signal, format_args!("nothing was changed: {}", signal.name()))),
    };
    progress.finish_and_clear();
    Ok((temporary, ended?))
}

/// The manifests in an archive, each with the offset at which its backup's file ends. It skips over those files. Of
/// concatenated archives, the last counts.
pub(super) fn manifests(mut file: &File) -> io::Result<Vec<(BackupManifest, u64)>> {
    file.rewind()?;
    let mut archive = tar::Archive::new(file);
    archive.set_ignore_zeros(true);
    let mut manifests = BTreeMap::new();
    let mut ends = BTreeMap::new();
    for entry in archive.entries_with_seek()? {
        let entry = entry?;
        match place_of(&entry.path()?) {
            Some((placement, SNAPSHOT)) => {
                ends.insert(placement, entry.raw_file_position().saturating_add(entry.size()));
            }
            Some((placement, MANIFEST)) => {
                let bytes = read_bounded(entry, MANIFEST_BYTES_MAX)?.unwrap_or_default();
                let manifest = BackupManifest::parse(&String::from_utf8_lossy(&bytes)).map_err(io::Error::other)?;
                manifests.insert(placement, manifest);
            }
            _ => {}
        }
    }
    let with_end = |(placement, manifest)| Some((manifest, *ends.get(&placement)?));
    Ok(manifests.into_iter().filter_map(with_end).collect())
}

/// The last list of placements in a file of archives.
pub(super) fn placement_list(mut file: &File) -> io::Result<Option<PlacementList>> {
    file.rewind()?;
    let mut archive = tar::Archive::new(file);
    archive.set_ignore_zeros(true);
    let mut list = None;
    for entry in archive.entries_with_seek()? {
        let entry = entry?;
        if place_of(&entry.path()?) == Some((None, LIST)) {
            list = Some(PlacementList::parse(&read_bounded(entry, LIST_BYTES_MAX)?.unwrap_or_default())?);
        }
    }
    Ok(list)
}

/// The next block of an archive, which is shorter at the end of the input.
pub(super) fn read_block(input: &mut dyn Read) -> io::Result<Vec<u8>> {
    let mut block = Vec::new();
    input.take(BLOCK_BYTES).read_to_end(&mut block)?;
    Ok(block)
}

pub(super) fn is_header(block: &[u8]) -> bool {
    block.get(257..262) == Some(TAR_MAGIC)
}

/// Unpacks each archive into a directory of its own.
struct Unpacker<'a> {
    parent: PathBuf,
    wants: &'a dyn Fn(&PlacementName) -> bool,
    sets: Vec<BackupSet>,
}

impl Unpacker<'_> {
    /// Unpacks one or more concatenated archives.
    fn unpack_all(&mut self, input: &mut dyn Read, source: &str) -> Result<(), Failure> {
        let mut block = read_block(input).map_err(|error| unreadable(source, &error))?;
        if block.is_empty() {
            return Err(
                Failure::usage(format_args!("{source} is empty")).hint("check the command that supplies the backup")
            );
        }
        let mut number = 1;
        while !block.is_empty() {
            let name = if number == 1 { source.to_owned() } else { format!("archive {number} of {source}") };
            if !is_header(&block) {
                return Err(Failure::usage(format_args!("{name} is not the tar archive of a backup"))
                    .hint("if the output of `polyarch backup -` was compressed or encrypted, reverse that first"));
            }
            self.unpack(&mut block.as_slice().chain(&mut *input), &name)?;
            block = skip_padding(input).map_err(|error| unreadable(source, &error))?;
            number += 1;
        }
        Ok(())
    }

    fn unpack(&mut self, input: &mut dyn Read, name: &str) -> Result<(), Failure> {
        let directory = self.parent.join(self.sets.len().to_string());
        create(&directory)?;
        let mut archive = tar::Archive::new(input);
        for entry in archive.entries().map_err(|error| unreadable(name, &error))? {
            let mut entry = entry.map_err(|error| unreadable(name, &error))?;
            let path = entry.path().map_err(|error| unreadable(name, &error))?.into_owned();
            let Some((placement, file)) = place_of(&path) else { continue };
            let mut target = directory.clone();
            if let Some(placement) = placement {
                for component in [PLACEMENTS, placement.as_str()] {
                    target.push(component);
                    create(&target)?;
                }
                if !(self.wants)(&placement) {
                    continue;
                }
            }
            target.push(file);
            if target.exists() {
                return Err(Failure::usage(format_args!(
                    "{name} contains several backups; pass each as an archive of its own"
                )));
            }
            store(&mut entry, &target).map_err(|error| Failure::file(&target, &error).hint(SPACE_HINT))?;
        }
        self.sets.push(complete_set(&directory, name)?);
        Ok(())
    }
}

fn complete_set(directory: &Path, name: &str) -> Result<BackupSet, Failure> {
    let mut set = BackupSet::at(directory, Path::new(name))?;
    // The output of `tar -c monday/placements/eu` is the backup of one placement.
    if !BackupSet::is_in(directory)
        && set.placements.len() == 1
        && let Some((_, only)) = set.placements.pop_first()
    {
        set.top = only;
    }
    match [SNAPSHOT, MANIFEST].into_iter().find(|file| !set.top.directory.join(file).exists()) {
        Some(file) => Err(Failure::refused(format_args!("{name} contains no complete backup: {file} is missing"))),
        None => Ok(set),
    }
}

/// The placement and the name of a backup's file. Only the end of the path counts, so `tar -c DIRECTORY` is an archive
/// too.
fn place_of(path: &Path) -> Option<(Option<PlacementName>, &'static str)> {
    let file = [SNAPSHOT, MANIFEST, LIST].into_iter().find(|file| path.ends_with(file))?;
    let directory = path.parent()?;
    if !directory.parent().is_some_and(|parent| parent.ends_with(PLACEMENTS)) {
        return Some((None, file));
    }
    Some((Some(directory.file_name()?.to_str()?.parse().ok()?), file))
}

/// The first block after the zeros that end an archive; empty at the end of the input.
fn skip_padding(input: &mut dyn Read) -> io::Result<Vec<u8>> {
    loop {
        let block = read_block(input)?;
        if block.is_empty() || block.iter().any(|byte| *byte != 0) {
            return Ok(block);
        }
    }
}

fn unreadable(name: &str, error: &io::Error) -> Failure {
    match error.raw_os_error() {
        Some(_) => Failure::usage(format_args!("cannot read {name}: {error}")),
        None => Failure::refused(format_args!("the backup in {name} is truncated or damaged")),
    }
}

fn create(directory: &Path) -> Result<(), Failure> {
    Directory::open(directory).map(drop).map_err(|error| Failure::file(directory, &error).hint(SPACE_HINT))
}

fn store(content: &mut impl Read, path: &Path) -> io::Result<()> {
    let file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)?;
    let mut file = BufWriter::with_capacity(BUFFER_BYTES, file);
    io::copy(content, &mut file)?;
    file.flush()
}
