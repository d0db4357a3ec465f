//! The file formats of an import, and their recognition from the content.
//!
//! The readers are `json_records`, with `consul` and `mongodb`, and `table`. `source` has what they share.

mod consul;
mod json_records;
pub(crate) mod mongodb;
pub(crate) mod source;
pub(crate) mod table;

use std::io::{self, BufRead, Cursor, Read};

use encoding_rs::Encoding;

use self::json_records::ID_FIELDS;
use self::source::{Dialect, Selection, Sink};
use self::table::cells::Typing;
use crate::error::InputError;
use crate::json::input::ImportLine;
use crate::json::redis::RedisLine;
use crate::json::scanner::{RECORD_BYTES_MAX, Scanner};
use crate::text::quoted;

/// A single object with more members than this is a map, whatever their names.
const MEMBERS_INSPECTED: usize = 64;

/// The formats that `--format` can select.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Format {
    /// One JSON object on each line.
    Jsonl,
    /// A JSON array of objects.
    Array,
    /// A JSON object whose member names are the keys.
    Map,
    /// Any of the JSON formats.
    Json,
    /// A table with a header.
    Csv,
    /// A table whose default delimiter is a tab.
    Tsv,
    /// The output of `etcdctl get --write-out json`.
    Etcd,
    /// The response to CouchDB's `_all_docs?include_docs=true`.
    Couchdb,
    /// The output of `consul kv export`.
    Consul,
}

/// How to read a file. By default, everything is recognized from the content.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct ReadOptions {
    /// The file's format.
    pub format: Option<Format>,
    /// The file's encoding. A byte order mark takes precedence.
    pub encoding: Option<&'static Encoding>,
    /// The syntax of a table.
    pub dialect: Dialect,
    /// The columns or fields with the key and the value.
    pub selection: Selection,
    /// The conversion of cells and fields to typed values.
    pub typing: Typing,
}

/// Passes all records of UTF-8 text to `sink`.
pub(crate) fn read(input: impl BufRead, options: &ReadOptions, sink: &mut impl Sink) -> Result<(), InputError> {
    let ReadOptions { format, dialect, selection, typing, .. } = options;
    let mut lookahead = Lookahead { input, seen: Vec::new(), position: 0 };
    let format = match format {
        None if *dialect != Dialect::default() || !selection.columns.is_empty() => Format::Csv,
        None | Some(Format::Json) => recognize(&mut lookahead, selection, format.is_some())?,
        Some(format) => *format,
    };
    if typing.has_spellings() && !matches!(format, Format::Csv | Format::Tsv) {
        let names = "--null, --decimal-mark, --date-format and --zone";
        sink.note(format!("{names} apply only to tables; `polyarch update --convert` converts imported JSON"));
    }
    let input = Cursor::new(lookahead.seen).chain(lookahead.input);
    match format {
        Format::Csv => table::read(input, *dialect, selection, typing, sink),
        Format::Tsv => table::read(
            input,
            Dialect { delimiter: dialect.delimiter.or(Some(b'\t')), ..*dialect },
            selection,
            typing,
            sink,
        ),
        Format::Jsonl | Format::Array | Format::Json => json_records::objects(Scanner::new(input), selection, sink),
        _ if !selection.is_default() => Err(InputError::new(
            1,
            "--key-field and --value-field do not apply to a map or a dump, which has its own keys",
        )),
        Format::Map => json_records::map(Scanner::new(input), sink),
        Format::Etcd => json_records::etcd(Scanner::new(input), sink),
        Format::Consul => json_records::consul(Scanner::new(input), sink),
        Format::Couchdb => json_records::couchdb(Scanner::new(input), sink),
    }
}

fn recognize(input: &mut Lookahead<impl BufRead>, selection: &Selection, is_json: bool) -> Result<Format, InputError> {
    let mut scanner = Scanner::new(&mut *input);
    match scanner.peek()? {
        None => return Ok(Format::Jsonl),
        Some(b'{') => {}
        // The title of a table can start with a bracket too.
        Some(b'[') if scanner.eat(b'[')? && matches!(scanner.peek()?, None | Some(b'{' | b'[' | b']' | b'"')) => {
            return Ok(Format::Array);
        }
        Some(_) => return Ok(if is_json { Format::Jsonl } else { Format::Csv }),
    }
    let mut first = FirstObject { line: scanner.line(), members: Vec::new(), has_key_field: false };
    let scanned = scanner.object(|scanner, name| {
        first.add(name, &scanner.value()?.bytes, selection);
        Ok(())
    });
    // Looking past a record would delay it until a slow producer sends the next one.
    if first.has_key_field || first.is_record() || first.is_redis_key() {
        return Ok(Format::Jsonl);
    }
    let next = scanned.and_then(|()| scanner.peek());
    let is_alone = input.is_full() || next?.is_none();
    first.format(is_alone, selection)
}

/// An outline of the first object of a file.
struct FirstObject {
    line: u64,
    members: Vec<Member>,
    has_key_field: bool,
}

struct Member {
    name: String,
    kind: MemberKind,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum MemberKind {
    Scalar,
    Object,
    EtcdHeader,
    Array,
    ArrayOfObjects,
}

impl FirstObject {
    fn add(&mut self, name: String, value: &[u8], selection: &Selection) {
        self.has_key_field |= !selection.is_default() && selection.key_names().any(|key| key == name);
        if self.members.len() > MEMBERS_INSPECTED {
            return;
        }
        let has_revision = || value.windows(10).any(|window| window == b"\"revision\"");
        let kind = match value {
            [b'{', ..] if name == "header" && has_revision() => MemberKind::EtcdHeader,
            [b'{', ..] => MemberKind::Object,
            [b'[', rest @ ..] if rest.trim_ascii_start().starts_with(b"{") => MemberKind::ArrayOfObjects,
            [b'[', ..] => MemberKind::Array,
            _ => MemberKind::Scalar,
        };
        self.members.push(Member { name, kind });
    }

    fn named(&self, names: &[&str]) -> Option<&Member> {
        self.members.iter().find(|member| names.contains(&member.name.as_str()))
    }

    fn has_only(&self, names: &[&str]) -> bool {
        self.members.iter().all(|member| names.contains(&member.name.as_str()))
    }

    fn of_kind(&self, kinds: &[MemberKind]) -> Vec<&Member> {
        self.members.iter().filter(|member| kinds.contains(&member.kind)).collect()
    }

    fn is_record(&self) -> bool {
        self.named(&ImportLine::MAIN_FIELDS).is_some()
            && self.has_only(&[&ImportLine::MAIN_FIELDS[..], &ImportLine::OTHER_FIELDS].concat())
    }

    fn is_redis_key(&self) -> bool {
        self.named(&[RedisLine::TYPE_FIELD]).is_some() && self.named(&["key", "key_base64"]).is_some()
    }

    fn format(&self, is_alone: bool, selection: &Selection) -> Result<Format, InputError> {
        use MemberKind::{Array, ArrayOfObjects, EtcdHeader};
        let arrays = self.of_kind(&[Array, ArrayOfObjects]);
        if self.has_only(&["header", "kvs", "count", "more"]) && !self.of_kind(&[EtcdHeader]).is_empty() {
            return Ok(Format::Etcd);
        }
        if self.has_only(&["total_rows", "offset", "rows", "update_seq"])
            && self.named(&["total_rows", "offset"]).is_some()
            && arrays.iter().any(|array| array.name == "rows")
        {
            return Ok(Format::Couchdb);
        }
        match arrays[..] {
            _ if !is_alone => Ok(Format::Jsonl),
            _ if !selection.is_default() => match self.of_kind(&[ArrayOfObjects])[..] {
                [list, ..] => Err(self.wrapper(list, selection)),
                [] => Ok(Format::Jsonl),
            },
            [list] if list.kind == ArrayOfObjects && self.members.len() <= 5 => {
                let name = quoted(&list.name);
                let extract =
                    format!("extract the array first, for example with `jq`, to import the objects in {name}");
                Err(self.ambiguous(&format!("a wrapper around the records in {name}"), &extract))
            }
            _ if self.members.len() > MEMBERS_INSPECTED => Ok(Format::Map),
            _ => self.check_is_no_record().map(|()| Format::Map),
        }
    }

    /// A file of JSON Lines that has one line is a valid map too.
    fn check_is_no_record(&self) -> Result<(), InputError> {
        let known = [&ImportLine::MAIN_FIELDS[..], &ImportLine::OTHER_FIELDS].concat();
        let unknown = self.members.iter().find(|member| !known.contains(&member.name.as_str()));
        let id = self.named(&ID_FIELDS).filter(|id| id.kind == MemberKind::Scalar || id.name == "_id");
        let record = match (self.named(&["key", "key_base64", "siblings"]).and(unknown), id) {
            (Some(unknown), _) => format!("one record with the unknown field {}", quoted(&unknown.name)),
            (None, Some(id)) => format!("one document with its key in {}", quoted(&id.name)),
            (None, None) => return Ok(()),
        };
        let field = id.map_or("NAME", |id| &id.name);
        Err(self.ambiguous(&record, &format!("use --key-field {field} to import the object as one document")))
    }

    fn wrapper(&self, list: &Member, selection: &Selection) -> InputError {
        let key = quoted(selection.key_names().next().unwrap_or("key"));
        let list = quoted(&list.name);
        InputError::new(
            self.line,
            format_args!("the object has no field {key}, but it has an array of objects in {list}"),
        )
        .hint("extract the array first, as in `jq .NAME FILE | polyarch import KEYSPACE - --key-field FIELD`")
    }

    fn ambiguous(&self, other: &str, remedy: &str) -> InputError {
        let cause = format!("the file is ambiguous: its only object is either a map of keys to values, or {other}");
        InputError::new(self.line, cause)
            .hint(format_args!("use --format map to import each member as a key, or {remedy}"))
    }
}

/// A reader that keeps what it has read, so that the file can be read again after its format is known. It reports the end
/// of the input once it holds as much as the longest record.
struct Lookahead<R> {
    input: R,
    seen: Vec<u8>,
    position: usize,
}

impl<R> Lookahead<R> {
    fn is_full(&self) -> bool {
        self.seen.len() >= RECORD_BYTES_MAX
    }
}

impl<R: BufRead> BufRead for Lookahead<R> {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        if self.position == self.seen.len() && !self.is_full() {
            let chunk = self.input.fill_buf()?;
            let taken = chunk.len().min(RECORD_BYTES_MAX - self.seen.len());
            self.seen.extend_from_slice(&chunk[..taken]);
            self.input.consume(taken);
        }
        Ok(&self.seen[self.position..])
    }

    fn consume(&mut self, bytes: usize) {
        self.position += bytes;
    }
}

impl<R: BufRead> Read for Lookahead<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.fill_buf()?.read(buffer)?;
        self.consume(read);
        Ok(read)
    }
}
