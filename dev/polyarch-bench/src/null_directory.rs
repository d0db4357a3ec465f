use std::io;

use polyarch_store::files::{Files, LogFile};

/// A directory that accepts every write immediately and stores nothing. Log readers find the last frames in memory.
#[derive(Debug, Clone, Copy)]
pub(crate) struct NullDirectory;

impl Files for NullDirectory {
    type File = Self;

    fn list(&self) -> io::Result<Vec<String>> {
        Ok(Vec::new())
    }

    fn create(&self, _: &str) -> io::Result<Self> {
        Ok(Self)
    }

    fn open(&self, _: &str) -> io::Result<Self> {
        Err(io::ErrorKind::NotFound.into())
    }

    fn remove(&self, _: &str) -> io::Result<()> {
        Ok(())
    }

    fn rename(&self, _: &str, _: &str) -> io::Result<()> {
        Ok(())
    }

    fn sync_directory(&self) -> io::Result<()> {
        Ok(())
    }
}

impl LogFile for NullDirectory {
    fn len(&self) -> io::Result<u64> {
        Ok(0)
    }

    fn allocate(&self, _: u64) -> io::Result<()> {
        Ok(())
    }

    fn read_at(&self, _: &mut [u8], _: u64) -> io::Result<usize> {
        Ok(0)
    }

    fn write_at(&self, _: &[u8], _: u64) -> io::Result<()> {
        Ok(())
    }

    fn sync(&self) -> io::Result<()> {
        Ok(())
    }
}
