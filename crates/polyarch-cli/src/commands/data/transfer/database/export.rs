//! Reads all keys of a database through Redis commands, which a node or a backup runs.

use bytes::Bytes;
use futures_util::future::try_join_all;
use polyarch_client::redis::{Command, CommandError, Operation, Page, Reply, Type};

use crate::failure::Failure;
use crate::json::redis::{Element, RedisPage};

/// The most keys or elements in one reply. A reply also ends after about 1 MiB.
const PAGE_ITEMS: u32 = 1_000;
const IN_FLIGHT_MAX: usize = 64;

/// Passes the keys to `write` in key order, a page of elements at a time. `run` runs commands atomically.
pub(crate) async fn export(
    run: impl AsyncFn(Vec<Command>) -> Result<Vec<Reply>, Failure>,
    mut write: impl FnMut(&RedisPage) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let mut after = None;
    loop {
        let (keys, next) = scan(&run, Command::Scan(Box::default(), Page { after, count: PAGE_ITEMS })).await?;
        for keys in keys.chunks(IN_FLIGHT_MAX) {
            let first_pages = try_join_all(keys.iter().map(|key| first_page(&run, key.clone()))).await?;
            for (mut page, mut rest) in first_pages.into_iter().flatten() {
                write(&page)?;
                while rest.is_some() {
                    rest = read_elements(&run, &mut page, rest).await?;
                    write(&page)?;
                }
            }
        }
        if next.is_none() {
            return Ok(());
        }
        after = next;
    }
}

/// The start of a key, and the position of its remaining elements. `None` if the key no longer exists.
async fn first_page(
    run: &impl AsyncFn(Vec<Command>) -> Result<Vec<Reply>, Failure>,
    key: Bytes,
) -> Result<Option<(RedisPage, Option<Bytes>)>, Failure> {
    let reads = [Operation::Type, Operation::Deadline, Operation::Get];
    let replies = run(reads.map(|operation| Command::Key(key.clone(), operation)).into()).await?;
    let (of, deadline_ms, string) = match &replies[..] {
        [Reply::Type(None), ..] => return Ok(None),
        // The deadline of a key that never expires is -1.
        [Reply::Type(Some(of)), Reply::Integer(deadline), string] => (*of, u64::try_from(*deadline).ok(), string),
        _ => return Err(unexpected_reply()),
    };
    let mut page = RedisPage { key, of, deadline_ms, elements: Vec::new(), has_more: false };
    if let Reply::Value(Some(value)) = string {
        page.elements.push((Bytes::new(), value.clone()));
        return Ok(Some((page, None)));
    }
    let rest = read_elements(run, &mut page, None).await?;
    Ok((page.has_more || !page.elements.is_empty()).then_some((page, rest)))
}

/// Replaces the elements of `page` with those after a position, and returns the next position.
async fn read_elements(
    run: &impl AsyncFn(Vec<Command>) -> Result<Vec<Reply>, Failure>,
    page: &mut RedisPage,
    after: Option<Bytes>,
) -> Result<Option<Bytes>, Failure> {
    let operation = if page.of == Type::Hash { Operation::ScanFields } else { Operation::ScanMembers };
    let command = Command::Key(page.key.clone(), operation(None, Page { after, count: PAGE_ITEMS }));
    let (items, next) = scan(run, command).await?;
    page.elements = elements_of(page.of, items);
    page.has_more = next.is_some();
    Ok(next)
}

/// The elements in a page of `HSCAN` or `SSCAN`.
pub(crate) fn elements_of(of: Type, items: Vec<Bytes>) -> Vec<Element> {
    match of {
        Type::Hash => items.as_chunks().0.iter().map(|[field, value]| (field.clone(), value.clone())).collect(),
        _ => items.into_iter().map(|member| (member, Bytes::new())).collect(),
    }
}

/// The items of a page, and the next position.
async fn scan(
    run: &impl AsyncFn(Vec<Command>) -> Result<Vec<Reply>, Failure>,
    command: Command,
) -> Result<(Vec<Bytes>, Option<Bytes>), Failure> {
    match run(vec![command]).await?.pop() {
        Some(Reply::Page { items, next }) => Ok((items, next)),
        // The collection was deleted during the export, and a key of another type has its name.
        Some(Reply::Error(CommandError::WrongType)) => Ok((Vec::new(), None)),
        _ => Err(unexpected_reply()),
    }
}

fn unexpected_reply() -> Failure {
    Failure::refused("the export is incomplete: a Redis command returned a reply of an unexpected type")
}
