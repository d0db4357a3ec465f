//! The committed inputs of a target, stored in `corpus/TARGET.hex`.
//!
//! Each line holds one input: its name, a space, and its bytes in hexadecimal. Lines are sorted by name, so a diff
//! shows which inputs were added and removed.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

/// The inputs of one target, by name.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Corpus {
    inputs: BTreeMap<String, Vec<u8>>,
}

impl Corpus {
    /// The directory of all corpus files.
    pub fn directory() -> PathBuf {
        Path::new(env!("CARGO_MANIFEST_DIR")).join("corpus")
    }

    /// The corpus file of a target.
    pub fn path(target: &str) -> PathBuf {
        Self::directory().join(format!("{target}.hex"))
    }

    /// Reads a corpus file. A missing file is an empty corpus, because a new target has no file yet.
    ///
    /// # Errors
    /// If the file cannot be read, a line is malformed, or a name occurs twice.
    pub fn read(path: &Path) -> io::Result<Self> {
        let text = match fs::read_to_string(path) {
            Err(error) if error.kind() == ErrorKind::NotFound => String::new(),
            text => text.map_err(|error| at(path, &error))?,
        };
        let mut corpus = Self::default();
        for (number, line) in (1..).zip(text.lines()) {
            let invalid = |error| io::Error::other(format!("{}:{number}: {error}", path.display()));
            corpus.insert_line(line).map_err(invalid)?;
        }
        Ok(corpus)
    }

    /// Replaces a corpus file.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn write(&self, path: &Path) -> io::Result<()> {
        let line = |(name, data)| format!("{name} {}", to_hex(data)).trim_end().to_owned() + "\n";
        fs::write(path, self.inputs().map(line).collect::<String>()).map_err(|error| at(path, &error))
    }

    /// Replaces the contents of a directory with one file per input, which is the layout that libFuzzer reads.
    ///
    /// # Errors
    /// If the directory cannot be emptied or written.
    pub fn unpack(&self, directory: &Path) -> io::Result<()> {
        let unpack = || {
            if directory.exists() {
                fs::remove_dir_all(directory)?;
            }
            fs::create_dir_all(directory)?;
            self.inputs().try_for_each(|(name, data)| fs::write(directory.join(name), data))
        };
        unpack().map_err(|error| at(directory, &error))
    }

    /// The name and the bytes of each input, sorted by name.
    pub fn inputs(&self) -> impl ExactSizeIterator<Item = (&str, &[u8])> {
        self.inputs.iter().map(|(name, data)| (name.as_str(), data.as_slice()))
    }

    /// Adds an input.
    ///
    /// # Errors
    /// If the name is in use, or has characters other than ASCII letters, digits, `-` and `_`. The corpus is unchanged.
    pub fn insert(&mut self, name: &str, data: Vec<u8>) -> io::Result<()> {
        if name.is_empty() || !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte)) {
            return Err(io::Error::other(format!("invalid input name `{name}`; use letters, digits, `-` and `_`")));
        }
        if self.inputs.contains_key(name) {
            return Err(io::Error::other(format!("an input named `{name}` already exists; use another name")));
        }
        self.inputs.insert(name.to_owned(), data);
        Ok(())
    }

    fn insert_line(&mut self, line: &str) -> io::Result<()> {
        let (name, hex) = line.split_once(' ').unwrap_or((line, ""));
        let data = from_hex(hex).ok_or_else(|| io::Error::other("expected a name, a space and hexadecimal bytes"))?;
        self.insert(name, data)
    }
}

fn to_hex(data: &[u8]) -> String {
    data.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// The bytes that pairs of hexadecimal digits encode; `None` for any other text.
pub(crate) fn from_hex(hex: &str) -> Option<Vec<u8>> {
    let digit = |digit: &u8| char::from(*digit).to_digit(16);
    let byte = |pair: &[u8]| Some((digit(pair.first()?)? * 16 + digit(pair.get(1)?)?) as u8);
    hex.as_bytes().chunks(2).map(byte).collect()
}

fn at(path: &Path, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn example() -> Corpus {
        let mut corpus = Corpus::default();
        corpus.insert("line-end", b"\n\xff\0".to_vec()).unwrap();
        corpus.insert("empty", Vec::new()).unwrap();
        corpus
    }

    #[test]
    fn a_corpus_is_written_sorted_and_read_back_unchanged() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("a.hex");
        assert_eq!(Corpus::read(&path).unwrap(), Corpus::default());
        example().write(&path).unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap(), "empty\nline-end 0aff00\n");
        assert_eq!(Corpus::read(&path).unwrap(), example());
    }

    #[test]
    fn a_malformed_line_is_reported_with_its_number() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("a.hex");
        for line in ["b 0", "b 0g", "b +1", "b ä", "../b 00", "", "a 01"] {
            fs::write(&path, format!("a 00\n{line}\n")).unwrap();
            assert!(Corpus::read(&path).unwrap_err().to_string().contains("a.hex:2: "), "{line}");
        }
    }

    #[test]
    fn unpacking_removes_the_inputs_of_an_earlier_corpus() {
        let directory = tempfile::tempdir().unwrap();
        fs::write(directory.path().join("stale"), "x").unwrap();
        example().unpack(directory.path()).unwrap();
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 2);
        assert_eq!(fs::read(directory.path().join("line-end")).unwrap(), b"\n\xff\0");
    }
}
