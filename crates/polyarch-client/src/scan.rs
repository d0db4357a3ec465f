//! Paged scans of a keyspace, and their [`Stream`] adapter.

use std::collections::VecDeque;
use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures_util::stream::{self, BoxStream, Fuse, FusedStream, Stream, StreamExt};
use polyarch_model::api::documents::RecordRead;
use polyarch_model::api::{Read, Response, ScanRequest};
use serde::de::DeserializeOwned;

use crate::client::Client;
use crate::error::Error;
use crate::record::Record;
use crate::typed;

/// The default number of records in a page.
const PAGE_RECORDS: u32 = 1_000;

/// A scan of the keys that begin with a prefix, in key order. Created by [`Client::scan`].
///
/// Read it as a [`Stream`] with [`into_stream`](Self::into_stream), or call [`next`](Self::next) or
/// [`next_page`](Self::next_page). A `set` keyspace returns one record for each element, under the key of its set.
///
/// A scan is not a snapshot: each page reflects the node's state when the page is read. A key that exists throughout the
/// scan is returned once. A key that is written or deleted during the scan may or may not be returned. In a session, each
/// page includes the writes that the session has seen.
#[derive(Debug)]
#[must_use = "a scan reads nothing until a record or page is requested"]
pub struct Scan {
    client: Client,
    request: ScanRequest,
    /// The records of the current page that [`Scan::next`] has not returned yet.
    rest: VecDeque<(Bytes, Record)>,
    /// How many more records the limit allows to be fetched.
    remaining: u64,
    is_done: bool,
}

/// One page of a [`Scan`] or of a [`Find`](crate::Find).
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Page {
    /// Keys and their records, in the order of the scan. A page can be empty even if more pages follow.
    pub records: Vec<(Bytes, Record)>,
    /// The position after this page, which [`Scan::after`] or [`Find::after`](crate::Find::after) accepts. `None` if
    /// there are no more keys.
    pub next: Option<Bytes>,
}

impl Scan {
    pub(crate) fn new(client: Client, keyspace: &str, prefix: &[u8]) -> Self {
        Self {
            client,
            request: ScanRequest {
                keyspace: keyspace.to_owned(),
                prefix: Bytes::copy_from_slice(prefix),
                after: None,
                limit: PAGE_RECORDS,
                ..ScanRequest::default()
            },
            rest: VecDeque::new(),
            remaining: u64::MAX,
            is_done: false,
        }
    }

    /// Returns the keys in descending order. The keyspace must not be a Redis database. The node reads the keys
    /// of a page one by one, so a page can have part of a batch.
    pub fn reverse(mut self) -> Self {
        self.request.is_reverse = true;
        self
    }

    /// Starts the scan after this key. A [reverse](Self::reverse) scan starts with the next smaller key.
    pub fn after(mut self, key: impl AsRef<[u8]>) -> Self {
        self.request.after = Some(Bytes::copy_from_slice(key.as_ref()));
        self
    }

    /// Ends the scan after this many records. With 0, the scan is empty and sends no request. Default: no limit.
    pub fn limit(mut self, records_max: u64) -> Self {
        self.remaining = records_max;
        self
    }

    /// Sets the maximum number of records in each page. Default: 1,000. Minimum: 1. A node may return smaller pages.
    ///
    /// This does not limit the length of the scan: use [`limit`](Self::limit) for that.
    pub fn page_records(mut self, records_max: u32) -> Self {
        self.request.limit = records_max.max(1);
        self
    }

    /// Returns the next page, or `None` after the last one.
    ///
    /// # Errors
    /// As [`Client::get`]. The scan keeps its position, so the call can be repeated.
    pub async fn next_page(&mut self) -> Result<Option<Page>, Error> {
        if !self.rest.is_empty() {
            let records = self.rest.drain(..).collect();
            let next = (!self.is_done).then(|| self.request.after.clone()).flatten();
            return Ok(Some(Page { records, next }));
        }
        if self.is_done || self.remaining == 0 {
            return Ok(None);
        }
        let limit = self.request.limit.min(u32::try_from(self.remaining).unwrap_or(u32::MAX));
        let scan = ScanRequest { limit, ..self.request.clone() };
        let page = self.client.call(Read::Scan(scan), page).await?;
        self.remaining = self.remaining.saturating_sub(page.records.len() as u64);
        match &page.next {
            Some(next) => self.request.after = Some(next.clone()),
            None => self.is_done = true,
        }
        Ok(Some(page))
    }

    /// Returns the next key and its record, or `None` after the last one. Fetches pages as needed.
    ///
    /// # Errors
    /// As [`Scan::next_page`].
    pub async fn next(&mut self) -> Result<Option<(Bytes, Record)>, Error> {
        loop {
            if let Some(record) = self.rest.pop_front() {
                return Ok(Some(record));
            }
            match self.next_page().await? {
                Some(page) => self.rest = page.records.into(),
                None => return Ok(None),
            }
        }
    }

    /// Converts the scan into a [`Stream`] of keys and records.
    pub fn into_stream(self) -> ScanStream {
        ScanStream::new(self, |_, _, record| Ok(record))
    }

    /// Converts the scan into a [`Stream`] of keys and documents, deserialized as by
    /// [`Documents::get`](crate::Documents::get).
    pub fn into_documents<T: DeserializeOwned>(self) -> ScanStream<T> {
        ScanStream::new(self, |keyspace, key, record| typed::decode(keyspace, key, &record))
    }
}

/// A [`Scan`] or a [`Find`](crate::Find) as a [`Stream`] of keys with their records or typed documents. It holds one page
/// in memory at a time.
///
/// If a request fails, the stream yields the error and ends. To continue, start a new scan [`after`](Scan::after) the
/// last key. If a record cannot be deserialized, the stream yields the error and continues with the next record.
#[must_use = "a stream reads nothing until it is polled"]
pub struct ScanStream<T = Record> {
    keyspace: String,
    records: Fuse<BoxStream<'static, Entry<Record>>>,
    convert: Convert<T>,
}

/// Takes the keyspace, the key and the record.
pub(crate) type Convert<T> = fn(&str, &[u8], Record) -> Result<T, Error>;

type Entry<T> = Result<(Bytes, T), Error>;

impl<T> ScanStream<T> {
    pub(crate) fn new(scan: Scan, convert: Convert<T>) -> Self {
        let keyspace = scan.request.keyspace.clone();
        let records =
            stream::try_unfold(scan, |mut scan| async move { Ok(scan.next().await?.map(|entry| (entry, scan))) });
        Self::of(keyspace, records.boxed(), convert)
    }

    pub(crate) fn of(keyspace: String, records: BoxStream<'static, Entry<Record>>, convert: Convert<T>) -> Self {
        Self { keyspace, records: records.fuse(), convert }
    }
}

impl<T> Stream for ScanStream<T> {
    type Item = Result<(Bytes, T), Error>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let polled = self.records.poll_next_unpin(context);
        let convert = |(key, record): (Bytes, Record)| Ok((key.clone(), (self.convert)(&self.keyspace, &key, record)?));
        polled.map(|entry| entry.map(|entry| entry.and_then(convert)))
    }
}

impl<T> FusedStream for ScanStream<T> {
    fn is_terminated(&self) -> bool {
        self.records.is_terminated()
    }
}

impl<T> fmt::Debug for ScanStream<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ScanStream").field("keyspace", &self.keyspace).finish_non_exhaustive()
    }
}

fn page(response: Response) -> Option<Page> {
    let (records, next) = response.into_page()?;
    Some(Page { records: records.into_iter().filter_map(shown).collect(), next })
}

pub(crate) fn shown((key, read): (Bytes, RecordRead)) -> Option<(Bytes, Record)> {
    Record::of(read).map(|record| (key, record))
}
