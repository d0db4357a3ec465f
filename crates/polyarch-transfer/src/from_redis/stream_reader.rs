//! Reads one stream of a Redis server, with its groups, consumers and pending entries.

use std::collections::HashMap;
use std::time::{SystemTime, UNIX_EPOCH};

use redis::{Cmd, ErrorKind, FromRedisValue, RedisResult, Value, from_redis_value};

use super::reader::{buffer, on_key};
use super::server::Server;
use crate::database::elements::Elements;
use crate::json::redis_stream::{Counters, Id, StreamItem, Word};

const PAGE_PENDING: usize = 1_000;

type Info = HashMap<String, Value>;

pub(super) struct StreamReader<'a> {
    pub(super) server: &'a mut Server,
    pub(super) key: &'a [u8],
    pub(super) elements: &'a mut Elements,
}

impl StreamReader<'_> {
    pub(super) fn read(mut self, page_entries: usize) -> RedisResult<()> {
        let info: Info = self.query(&on_key("XINFO STREAM", self.key))?;
        // Servers before Redis 7 have only the last id.
        let counters = Counters {
            last_id: id_field(&info, "last-generated-id")?,
            entries_added: field::<Option<u64>>(&info, "entries-added")?.unwrap_or(0),
            max_deleted_id: id_field(&info, "max-deleted-entry-id")?,
        };
        self.add(&StreamItem::Counters(counters))?;
        let groups: Vec<Value> = self.query(&on_key("XINFO GROUPS", self.key))?;
        self.read_entries(counters.last_id, page_entries)?;
        groups.into_iter().try_for_each(|group| self.read_group(&from_redis_value(group)?))
    }

    fn read_entries(&mut self, last: Id, count: usize) -> RedisResult<()> {
        let mut next = Some(Id::default());
        while let Some(first) = next.take().filter(|first| *first <= last) {
            let mut range = on_key("XRANGE", self.key);
            range.arg(first.to_string()).arg(last.to_string()).arg("COUNT").arg(count);
            for entry in self.query::<Vec<Value>>(&range)? {
                let (id, fields): (String, Vec<Vec<u8>>) = from_redis_value(entry)?;
                let id = parse_id(&id)?;
                if fields.len() < 2 {
                    return Err((ErrorKind::Client, "an entry of a stream has no field").into());
                }
                self.add(&StreamItem::Entry { id, fields: fields.into_iter().map(word).collect() })?;
                next = id.next();
            }
        }
        Ok(())
    }

    fn read_group(&mut self, info: &Info) -> RedisResult<()> {
        let group = word(field(info, "name")?);
        self.add(&StreamItem::Group {
            name: group.clone(),
            last_delivered_id: id_field(info, "last-delivered-id")?,
            entries_read: field(info, "entries-read")?,
        })?;
        for consumer in self.query::<Vec<Value>>(on_key("XINFO CONSUMERS", self.key).arg(&group.0[..]))? {
            let name = word(field(&from_redis_value(consumer)?, "name")?);
            self.add(&StreamItem::Consumer { group: group.clone(), name })?;
        }
        self.read_pending(&group)
    }

    fn read_pending(&mut self, group: &Word) -> RedisResult<()> {
        let mut next = Some(Id::default());
        while let Some(first) = next.take() {
            let mut list = on_key("XPENDING", self.key);
            let rows: Vec<Value> =
                self.query(list.arg(&group.0[..]).arg(first.to_string()).arg("+").arg(PAGE_PENDING))?;
            let now_ms = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as u64;
            for row in rows {
                let (id, consumer, idle_ms, deliveries): (String, Vec<u8>, u64, u64) = from_redis_value(row)?;
                let id = parse_id(&id)?;
                let delivered_ms = now_ms.saturating_sub(idle_ms);
                let consumer = word(consumer);
                self.add(&StreamItem::Pending { group: group.clone(), id, consumer, delivered_ms, deliveries })?;
                next = id.next();
            }
        }
        Ok(())
    }

    fn query<T: FromRedisValue>(&mut self, command: &Cmd) -> RedisResult<T> {
        Ok(from_redis_value(self.server.call(command)?)?)
    }

    fn add(&mut self, item: &StreamItem) -> RedisResult<()> {
        buffer(self.elements, vec![item.pack()])
    }
}

fn field<T: FromRedisValue>(info: &Info, name: &str) -> RedisResult<T> {
    Ok(from_redis_value(info.get(name).cloned().unwrap_or(Value::Nil))?)
}

fn id_field(info: &Info, name: &str) -> RedisResult<Id> {
    field::<Option<String>>(info, name)?.map_or(Ok(Id::default()), |text| parse_id(&text))
}

fn parse_id(text: &str) -> RedisResult<Id> {
    Ok(text.parse::<Id>().map_err(|cause| (ErrorKind::Client, "invalid reply", cause))?)
}

fn word(bytes: Vec<u8>) -> Word {
    Word(bytes.into())
}
