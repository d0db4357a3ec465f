//! `polyarch conflicts list`: a summary of the newest conflicts, or an export of the entire ledger.

use bytes::Bytes;
use clap::Args;
use clap::builder::{OsStringValueParser, TypedValueParser};
use polyarch_client::{Client, ConflictOrder, ConflictQuery, ConflictState, ConflictValue, ConflictView};
use polyarch_model::text::plural;

use super::{ConflictId, parse_key, style, value_text};
use crate::failure::Failure;
use crate::json::ConflictObject;
use crate::placements::each::{Each, Layout};
use crate::terminal::{Output, escaped, moment, note, shortened};
use crate::times::parse_time;

/// The page size for an export of the entire ledger.
const PAGE_CONFLICTS: u32 = 1_000;
/// The number of values that are shown for each conflict, and the length of each.
const VALUES_SHOWN: usize = 3;
const VALUE_CHARS_MAX: usize = 24;

/// List conflicts, newest first
#[derive(Debug, Args)]
#[command(after_help = "\
A conflict is two or more values of one field that were written concurrently. Nodes that have applied the same \
write sets list the same unresolved conflicts, and a conflict has the same name on every node. The states are:
  open      all values are live, and a decision is needed
  claimed   open, and claimed by a reviewer
  merged    all values are live, and a merge rule decides what reads return (lww: the latest)
  settled   a later write superseded all values; the ledger retains them for a limited time
  benign    settled, and the values were equal; listed only on request

If several writes have replaced the same values, the conflict is listed as settled once for each write.

A conflict is named KEYSPACE/KEY. Type control characters and backslashes in a name as they are printed, such as \
`\\t`, `\\u{202e}` and `\\\\`.

A remnant is what concurrent edits leave of a deleted object in a keyspace with required fields. Each of its fields is \
listed as a conflict with the rule @required.

Without --key, the command scans the whole ledger, and the keyspaces with required fields.

With --json, one line per conflict:
  {\"keyspace\", \"key\", \"field\", \"state\", \"rule\", \"values\": [{\"value\", \"gtid\", \"hlc\", \"server_id\"}],
   \"claims\": [{\"by\", \"until_ms\"}], \"settled_by\": {\"gtid\", \"hlc\", \"server_id\", \"reviewer\"}}
A value that the node does not have is requested from the other members, even with --node. If no responding member \
has the value, it is omitted and its \"hlc\" is null. A delete has \"deleted\": true instead of a value. Fields that \
do not apply are null or empty.

Examples:
  polyarch conflicts list --state open
  polyarch conflicts list --keyspace settings --since 2h
  polyarch conflicts list --all > conflicts.jsonl")]
pub(crate) struct List {
    /// List only this keyspace: a name or an id
    #[arg(long)]
    keyspace: Option<String>,
    /// List only this key, written as the list prints it
    #[arg(long, requires = "keyspace", value_parser = OsStringValueParser::new().try_map(parse_key))]
    key: Option<Bytes>,
    /// List only these states, separated by commas: open, claimed, merged, settled, benign [default: all but benign]
    #[arg(long, value_name = "STATES", value_delimiter = ',', value_parser = parse_state)]
    state: Vec<ConflictState>,
    /// List only conflicts with a write since this time: an age such as 2h or 3d, or a timestamp such as
    /// 2025-12-05T16:00:00Z
    #[arg(long, value_name = "TIME", value_parser = parse_since)]
    since: Option<u64>,
    /// Maximum number of conflicts to list
    #[arg(long, value_name = "N", default_value_t = 50, value_parser = clap::value_parser!(u32).range(1..))]
    limit: u32,
    /// Export the whole ledger in storage order as JSON lines, including benign conflicts
    #[arg(long, conflicts_with = "limit")]
    all: bool,
    /// Print JSON lines
    #[arg(long)]
    json: bool,
}

fn parse_state(text: &str) -> Result<ConflictState, String> {
    let state = ConflictState::ALL.into_iter().find(|state| state.as_str() == text);
    state.ok_or_else(|| format!("expected one of {}", ConflictState::ALL.map(ConflictState::as_str).join(", ")))
}

/// Unix milliseconds.
fn parse_since(text: &str) -> Result<u64, String> {
    // Unlike other options, this one accepts a number of seconds without a unit.
    if text.bytes().all(|byte| byte.is_ascii_digit()) {
        return parse_time(&format!("{text}s"));
    }
    parse_time(text)
}

impl List {
    /// How the command runs in several placements.
    pub(crate) fn for_each(&self) -> Each {
        let layout = if self.all { Layout::Json } else { Layout::Lines };
        Each { keyspace: self.keyspace.clone(), layout, ..Each::default() }
    }

    pub(super) async fn run(&self, client: &Client) -> Result<(), Failure> {
        match self.all {
            true => self.export(client).await,
            false => self.newest(client).await,
        }
    }

    fn query(&self, limit: u32, order: ConflictOrder) -> ConflictQuery {
        let is_asked_for = |state: &ConflictState| self.state.contains(state) || (self.all && self.state.is_empty());
        ConflictQuery {
            keyspace: self.keyspace.clone(),
            key: self.key.clone(),
            states: ConflictState::ALL.into_iter().filter(is_asked_for).collect(),
            since_ms: self.since.unwrap_or(0),
            limit,
            order,
            after: None,
        }
    }

    async fn export(&self, client: &Client) -> Result<(), Failure> {
        // In a session, so that no page is older than the one before it.
        let session = client.session();
        let mut output = Output::stdout();
        let mut query = self.query(PAGE_CONFLICTS, ConflictOrder::Ledger);
        let mut incomplete = 0;
        loop {
            let page = session.conflicts(query.clone()).await?;
            incomplete += count_incomplete(&page.conflicts);
            page.conflicts.iter().try_for_each(|conflict| output.json(&ConflictObject::from(conflict)))?;
            match page.next {
                Some(next) => query.after = Some(next),
                None => break,
            }
        }
        output.flush()?;
        note_incomplete(incomplete);
        Ok(())
    }

    async fn newest(&self, client: &Client) -> Result<(), Failure> {
        let page = client.conflicts(self.query(self.limit, ConflictOrder::Newest)).await?;
        let mut output = Output::stdout();
        match (self.json, page.conflicts.as_slice()) {
            (true, conflicts) => {
                conflicts.iter().try_for_each(|conflict| output.json(&ConflictObject::from(conflict)))?;
            }
            (false, []) => output.line("no matching conflicts on this node")?,
            (false, conflicts) => print_table(conflicts, &mut output)?,
        }
        output.flush()?;
        note_incomplete(count_incomplete(&page.conflicts));
        if page.has_more {
            note("there are more conflicts; raise --limit, or use --all to list the whole ledger");
        }
        Ok(())
    }
}

fn count_incomplete(conflicts: &[ConflictView]) -> usize {
    conflicts.iter().filter(|conflict| conflict.lacks_values()).count()
}

fn note_incomplete(conflicts: usize) {
    if conflicts > 0 {
        note(&format!(
            "no responding member has all values of {conflicts}; `polyarch status --all` shows which members are \
             unreachable",
            conflicts = plural(conflicts, "listed conflict")
        ));
    }
}

const HEADING: [&str; 5] = ["CONFLICT", "FIELD", "STATE", "LATEST WRITE", "VALUES"];

fn print_table(conflicts: &[ConflictView], output: &mut Output) -> Result<(), Failure> {
    let rows: Vec<[String; 5]> = conflicts.iter().map(row).collect();
    let width = |column: usize| {
        let cells = rows.iter().map(|row| row[column].chars().count());
        cells.max().unwrap_or(0).max(HEADING[column].len())
    };
    let [id_width, field_width, state_width, time_width] = std::array::from_fn(width);
    let [id, field, state, time, values] = HEADING;
    output.line(format_args!(
        "{id:id_width$}  {field:field_width$}  {state:state_width$}  {time:time_width$}  {values}"
    ))?;
    for (conflict, [id, field, state, time, values]) in conflicts.iter().zip(&rows) {
        let style = style(conflict.state);
        output.styled_line(format_args!(
            "{id:id_width$}  {field:field_width$}  {style}{state:state_width$}{style:#}  {time:time_width$}  {values}"
        ))?;
    }
    Ok(())
}

fn row(conflict: &ConflictView) -> [String; 5] {
    let latest = moment(conflict.latest().millis());
    let shown = conflict.values.iter().take(VALUES_SHOWN).map(|value| described(value, &latest));
    let more = conflict.values.len().saturating_sub(VALUES_SHOWN);
    let more = (more > 0).then(|| format!("{more} more"));
    let remnant = if conflict.is_remnant() { "remnant: " } else { "" };
    [
        ConflictId::from(conflict).to_string(),
        escaped(conflict.field.as_str().as_bytes()),
        conflict.state.as_str().to_owned(),
        latest.clone(),
        format!("{remnant}{}", shown.chain(more).collect::<Vec<_>>().join(", ")),
    ]
}

/// A value, shortened, with its server and its time.
fn described(ConflictValue { dot, known }: &ConflictValue, latest: &str) -> String {
    let server_id = dot.origin.server_id;
    match known {
        Some((hlc, value)) => {
            let (value, time) = (shortened(value_text(value), VALUE_CHARS_MAX), moment(hlc.millis()));
            format!("{value} (server {server_id}, {})", short_time(&time, latest))
        }
        None => format!("? (server {server_id})"),
    }
}

/// A timestamp truncated to seconds, without its date if `other` has the same date.
fn short_time<'a>(moment: &'a str, other: &str) -> &'a str {
    let is_same_day = moment.get(..11).is_some_and(|day| other.starts_with(day));
    let shown = if is_same_day { moment.get(11..19) } else { moment.get(..19) };
    shown.unwrap_or(moment)
}

#[cfg(test)]
mod tests {
    use polyarch_client::{Dot, Hlc, Origin};

    use super::*;

    const NOON: u64 = 1_764_936_000_000;

    #[test]
    fn a_time_is_a_timestamp_or_an_age() {
        assert_eq!(parse_since("2025-12-05T12:00:00Z"), Ok(NOON));
        assert_eq!(parse_since("2025-12-05T13:00:00.000+01:00"), Ok(NOON));
        assert_eq!(parse_since("2025-12-05"), Ok(NOON - 12 * 3_600_000));
        let ago = parse_since("1d").unwrap();
        assert!(ago > NOON && ago <= parse_since("23h").unwrap());
        assert_eq!(parse_since("99999999d"), Ok(0));
        for text in ["", "soon", "2025-13-05", "-2h"] {
            assert!(parse_since(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_row_shows_who_wrote_what_and_when() {
        let value = |server_id, millis, value: &'static str| ConflictValue {
            dot: Dot::new(Origin::new(server_id, 7), 1),
            known: Some((Hlc::new(millis, 0), Bytes::from_static(value.as_bytes()))),
        };
        let unknown = ConflictValue { known: None, ..value(4, 0, "") };
        let mut conflict = ConflictView {
            keyspace: "carts".to_owned(),
            key: Bytes::from_static(b"ada"),
            field: "/fruit".into(),
            state: ConflictState::Open,
            rule: None,
            values: vec![value(1, NOON, "apples"), value(2, NOON - 86_400_000, "more than has room in a row"), unknown],
            claims: Vec::new(),
            settled_by: None,
        };
        let values = ["apples (server 1, 12:00:00)", "more than has room in a… (server 2, 2025-12-04T12:00:00)"];
        let expected = format!("{}, ? (server 4)", values.join(", "));
        assert_eq!(row(&conflict), ["carts/ada", "/fruit", "open", "2025-12-05T12:00:00.000Z", &expected]);
        conflict.values.extend([value(5, NOON, "figs"), value(6, NOON, "figs")]);
        assert_eq!(row(&conflict)[4], format!("{expected}, 2 more"));
    }
}
