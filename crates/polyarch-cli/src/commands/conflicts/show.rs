//! `polyarch conflicts show`: all ledger entries of one key.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use polyarch_client::{Claim, Client, ConflictState, ConflictValue, ConflictView, DocumentRead, Settler, Supersede};

use super::{ConflictId, Which, style, value_text};
use crate::commands::data::authors::Authors;
use crate::failure::Failure;
use crate::json::ConflictObject;
use crate::terminal::{Output, escaped, moment, note};

pub(super) async fn run(Which { id, json }: &Which, client: &Client) -> Result<(), Failure> {
    let session = client.session();
    // The context is read first, so that it names no conflicting value that the listing omits.
    let read = if *json { None } else { Some(session.get_with_remnants(&id.keyspace, &id.key).await) };
    let conflicts = session.conflicts_of(&id.keyspace, &id.key).await?;
    let values = conflicts.iter().flat_map(|conflict| &conflict.values).filter(|_| !json);
    let writes = values.filter_map(|value| Some((value.dot, value.known.as_ref()?.0)));
    let authors = Authors::of(client, &id.keyspace, &id.key, writes).await?;
    let mut output = Output::stdout();
    for conflict in &conflicts {
        if *json {
            output.json(&ConflictObject::from(conflict))?;
            continue;
        }
        described(conflict, &authors).iter().try_for_each(|line| output.styled_line(line))?;
        if let Some(Ok(read)) = &read
            && let Some(line) = outcome(conflict, read)
        {
            output.line(line)?;
        }
    }
    output.flush()?;
    if conflicts.iter().any(|conflict| conflict.state < ConflictState::Settled) {
        match read.map(|result| result.map(|read| read.shown())) {
            Some(Ok(Supersede::Shown(context))) => {
                output.line(format_args!("context: {}", BASE64.encode(context.as_bytes())))?;
                output.flush()?;
            }
            Some(Err(error)) => note(&format!("there is no context, because the key could not be read: {error}")),
            _ => {}
        }
    }
    if !json && conflicts.iter().any(|conflict| conflict.is_remnant() && conflict.state < ConflictState::Settled) {
        note(
            "`conflicts resolve` removes a remnant with --discard, or sets its missing field with --field and --value",
        );
    }
    match conflicts.is_empty() {
        true => Err(id.unknown()),
        false => Ok(()),
    }
}

fn described(conflict: &ConflictView, authors: &Authors) -> Vec<String> {
    let (style, state) = (style(conflict.state), conflict.state.as_str());
    let field = match conflict.field.as_str() {
        "" => String::new(),
        path => format!("  {}", escaped(path.as_bytes())),
    };
    let rule = match &conflict.rule {
        Some(_) if conflict.is_remnant() => ", in a remnant".to_owned(),
        Some(rule) => format!(" by rule `{rule}`"),
        None => String::new(),
    };
    let heading = format!("{}{field}  {style}{state}{style:#}{rule}", ConflictId::from(conflict));
    let claim = |Claim { by, until_ms }: &Claim| format!("  claimed by {by} until {}", moment(*until_ms));
    let values = conflict.values.iter().map(|one| value(one, authors));
    let claims = conflict.claims.iter().map(claim);
    [heading].into_iter().chain(values).chain(claims).chain(conflict.settled_by.as_ref().map(settler)).collect()
}

/// The winner of an `lww` conflict, where the timestamps do not show it. A delete can compete with an earlier timestamp
/// than its own, and a value can have expired.
fn outcome(conflict: &ConflictView, read: &DocumentRead) -> Option<String> {
    if conflict.state != ConflictState::Merged {
        return None;
    }
    let Some(record) = read.record() else {
        return Some("  the key is absent, because a delete or an expired value has won".to_owned());
    };
    let winner = record.siblings().first()?.dot;
    conflict.values.iter().any(ConflictValue::is_delete).then(|| format!("  reads return the value of {winner}"))
}

fn value(ConflictValue { dot, known }: &ConflictValue, authors: &Authors) -> String {
    let by = format!("by {}", authors.writer(*dot));
    match known {
        Some((hlc, value)) => format!("  {}  {by} at {}  {dot}", value_text(value), moment(hlc.millis())),
        None => format!("  not stored on any responding member  {by}  {dot}"),
    }
}

fn settler(Settler { hlc, dot, reviewer }: &Settler) -> String {
    let who = reviewer.as_ref().map(|reviewer| format!(" by {reviewer}")).unwrap_or_default();
    format!("  resolved{who} on server {} at {}  {dot}", dot.origin.server_id, moment(hlc.millis()))
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use polyarch_client::{Dot, Hlc, Origin};

    use super::*;

    #[test]
    fn a_conflict_is_described_with_its_writers_and_its_resolver() {
        let dot = |server_id| Dot::new(Origin::new(server_id, 7), 1);
        let hlc = Hlc::new(1_764_936_000_000, 0);
        let conflict = ConflictView {
            keyspace: "carts".to_owned(),
            key: Bytes::from_static(b"ada"),
            field: "/fruit".into(),
            state: ConflictState::Settled,
            rule: Some("review".to_owned()),
            values: vec![
                ConflictValue { dot: dot(1), known: Some((hlc, Bytes::from_static(b"apples"))) },
                ConflictValue { dot: dot(2), known: None },
            ],
            claims: vec![Claim { by: "bob".to_owned(), until_ms: hlc.millis() }],
            settled_by: Some(Settler { hlc, dot: dot(3), reviewer: Some("ada".to_owned()) }),
        };
        let expected = [
            "carts/ada  /fruit  settled by rule `review`",
            "  apples  by server 1 at 2025-12-05T12:00:00.000Z  1-00000007:1",
            "  not stored on any responding member  by server 2  2-00000007:1",
            "  claimed by bob until 2025-12-05T12:00:00.000Z",
            "  resolved by ada on server 3 at 2025-12-05T12:00:00.000Z  3-00000007:1",
        ];
        assert_eq!(described(&conflict, &Authors::default()), expected);
    }
}
