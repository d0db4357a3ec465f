//! The complete content of one Redis key. A large collection is buffered in a temporary file.

use std::fs::File;
use std::io::{self, BufReader, BufWriter, Read, Seek, Write};

use bytes::Bytes;

use crate::json::redis::Element;

/// The elements in memory move to the file when they exceed this size.
const MEMORY_BYTES_MAX: usize = 4 << 20;
/// The memory that an element takes in addition to its bytes.
const ELEMENT_OVERHEAD_BYTES: usize = 64;

#[derive(Default)]
pub(crate) struct Elements {
    /// The elements that follow those in the file.
    latest: Vec<Element>,
    latest_bytes: usize,
    file: Option<File>,
    /// The number of elements in each page of the file.
    page_lengths: Vec<usize>,
    longest_name: Option<Element>,
    longest_value: Option<Element>,
}

impl Elements {
    pub(crate) fn extend(&mut self, elements: Vec<Element>) -> io::Result<()> {
        for element in elements {
            if self.latest_bytes > MEMORY_BYTES_MAX {
                self.write_page()?;
            }
            let (name, value) = &element;
            if self.longest_name.as_ref().is_none_or(|(longest, _)| name.len() > longest.len()) {
                self.longest_name = Some(element.clone());
            }
            if self.longest_value.as_ref().is_none_or(|(_, longest)| value.len() > longest.len()) {
                self.longest_value = Some(element.clone());
            }
            self.latest_bytes += ELEMENT_OVERHEAD_BYTES + name.len() + value.len();
            self.latest.push(element);
        }
        Ok(())
    }

    /// The elements with the longest name and the longest value. A node that accepts both accepts every element.
    pub(crate) fn longest(&self) -> Vec<Element> {
        let mut longest: Vec<Element> = self.longest_name.iter().chain(&self.longest_value).cloned().collect();
        longest.dedup();
        longest
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.latest.is_empty()
    }

    /// All elements, unless some are in the file.
    pub(crate) fn in_memory(&self) -> Option<&[Element]> {
        self.file.is_none().then_some(&self.latest)
    }

    /// The memory that the elements take, including one page of the file.
    pub(crate) fn memory_bytes(&self) -> usize {
        self.latest_bytes + if self.file.is_some() { MEMORY_BYTES_MAX } else { 0 }
    }

    /// All elements in their original order, a few megabytes at a time.
    pub(crate) fn into_pages(self) -> io::Result<impl Iterator<Item = io::Result<Vec<Element>>>> {
        let mut reader = self.file.map(BufReader::new);
        reader.as_mut().map(Seek::rewind).transpose()?;
        let stored = self.page_lengths.into_iter().filter_map(move |length| Some(read_page(reader.as_mut()?, length)));
        Ok(stored.chain([Ok(self.latest)]))
    }

    fn write_page(&mut self) -> io::Result<()> {
        let file = match &mut self.file {
            Some(file) => file,
            absent => absent.insert(tempfile::tempfile()?),
        };
        let mut writer = BufWriter::new(file);
        self.page_lengths.push(self.latest.len());
        for bytes in self.latest.drain(..).flat_map(|(name, value)| [name, value]) {
            writer.write_all(&bytes.len().to_ne_bytes())?;
            writer.write_all(&bytes)?;
        }
        self.latest_bytes = 0;
        writer.flush()
    }
}

fn read_page(reader: &mut impl Read, length: usize) -> io::Result<Vec<Element>> {
    (0..length).map(|_| Ok((read_bytes(reader)?, read_bytes(reader)?))).collect()
}

fn read_bytes(reader: &mut impl Read) -> io::Result<Bytes> {
    let mut length = [0; size_of::<usize>()];
    reader.read_exact(&mut length)?;
    let mut bytes = vec![0; usize::from_ne_bytes(length)];
    reader.read_exact(&mut bytes)?;
    Ok(bytes.into())
}
