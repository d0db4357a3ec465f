//! The stored records that a transaction reads.

use bytes::Bytes;
use polyarch_crdt::Record;

use crate::Indexes;

/// The stored records of one keyspace.
pub trait Source {
    /// A failure that ends the whole transaction.
    type Error;

    /// The record with this key, or an empty one.
    ///
    /// # Errors
    /// If it cannot be read.
    fn get(&mut self, key: &[u8]) -> Result<Record, Self::Error>;

    /// Up to `limit` records with a prefix, in key order, starting after the key `after`.
    ///
    /// # Errors
    /// If they cannot be read.
    fn scan(&mut self, prefix: &[u8], after: Option<&[u8]>, limit: usize) -> Result<SourcePage, Self::Error>;

    /// Accounts for one stored key or value that a command returns or copies.
    ///
    /// # Errors
    /// If the transaction would use too much memory.
    fn reserve(&mut self, bytes: usize) -> Result<(), Self::Error>;

    /// The total of [`Source::reserve`], if it is counted. A script lowers it when it has received a reply.
    fn reserved_total(&mut self) -> Option<&mut usize> {
        None
    }

    /// Checks what the transaction holds in memory until its commit. By default it is unlimited.
    ///
    /// # Errors
    /// If that is more than any write set can have.
    fn check_held(&mut self, _held: Held) -> Result<(), Self::Error> {
        Ok(())
    }

    /// Precedes the allocation of a string of `len` bytes.
    ///
    /// # Errors
    /// If no value can be that long.
    fn check_string(&mut self, _len: usize) -> Result<(), Self::Error> {
        Ok(())
    }

    /// Accounts for work that reads no stored record, and takes about as long as reading `bytes` of one. By default it
    /// is unlimited.
    ///
    /// # Errors
    /// If the transaction would take too long.
    fn count_work(&mut self, _bytes: usize) -> Result<(), Self::Error> {
        Ok(())
    }

    /// The indexes of these records. Without them, a command that needs ranks reads its whole collection.
    fn indexes(&mut self) -> Option<&mut Indexes> {
        None
    }

    /// Reports that the command is much cheaper with [indexes](Source::indexes).
    ///
    /// # Errors
    /// If the source has none, and the request is to run on another that has.
    fn prefer_index(&mut self) -> Result<(), Self::Error> {
        Ok(())
    }

    /// Like [`Source::scan`], for records that are added to an index.
    ///
    /// # Errors
    /// With `can_postpone`, also if the request is to run again later. The index keeps what it has read so far.
    fn scan_for_index(
        &mut self,
        prefix: &[u8],
        after: Option<&[u8]>,
        limit: usize,
        _can_postpone: bool,
    ) -> Result<SourcePage, Self::Error> {
        self.scan(prefix, after, limit)
    }
}

/// The records that a transaction has changed.
#[derive(Debug, Clone, Copy, Default)]
#[non_exhaustive]
pub struct Held {
    /// Their number.
    pub records: usize,
    /// The size of their keys and values.
    pub bytes: usize,
}

/// The result of [`Source::scan`].
#[derive(Debug, Default)]
pub struct SourcePage {
    /// The records with their keys.
    pub records: Vec<(Bytes, Record)>,
    /// Whether more records may follow.
    pub has_more: bool,
}

/// A [`Source`] has failed. [`Transaction::with`](crate::Transaction::with) returns its error.
#[derive(Debug)]
pub struct Aborted(());

/// A source that keeps its error, so that commands need not be generic over it.
pub(super) struct Erased<S: Source> {
    pub(super) source: S,
    pub(super) error: Option<S::Error>,
}

impl<S: Source> Erased<S> {
    fn keep(&mut self, error: S::Error) -> Aborted {
        self.error = Some(error);
        Aborted(())
    }
}

impl<S: Source> Source for Erased<S> {
    type Error = Aborted;

    fn get(&mut self, key: &[u8]) -> Result<Record, Aborted> {
        self.source.get(key).map_err(|error| self.keep(error))
    }

    fn scan(&mut self, prefix: &[u8], after: Option<&[u8]>, limit: usize) -> Result<SourcePage, Aborted> {
        self.source.scan(prefix, after, limit).map_err(|error| self.keep(error))
    }

    fn reserve(&mut self, bytes: usize) -> Result<(), Aborted> {
        self.source.reserve(bytes).map_err(|error| self.keep(error))
    }

    fn reserved_total(&mut self) -> Option<&mut usize> {
        self.source.reserved_total()
    }

    fn check_held(&mut self, held: Held) -> Result<(), Aborted> {
        self.source.check_held(held).map_err(|error| self.keep(error))
    }

    fn check_string(&mut self, len: usize) -> Result<(), Aborted> {
        self.source.check_string(len).map_err(|error| self.keep(error))
    }

    fn count_work(&mut self, bytes: usize) -> Result<(), Aborted> {
        self.source.count_work(bytes).map_err(|error| self.keep(error))
    }

    fn indexes(&mut self) -> Option<&mut Indexes> {
        self.source.indexes()
    }

    fn prefer_index(&mut self) -> Result<(), Aborted> {
        self.source.prefer_index().map_err(|error| self.keep(error))
    }

    fn scan_for_index(
        &mut self,
        prefix: &[u8],
        after: Option<&[u8]>,
        limit: usize,
        can_postpone: bool,
    ) -> Result<SourcePage, Aborted> {
        self.source.scan_for_index(prefix, after, limit, can_postpone).map_err(|error| self.keep(error))
    }
}
