//! Periods and time zones in conditions.

use serde_json::{Value, json};

use super::documents::Documents;
use super::results::with_each_index;

fn with_times(times: &[(&str, &str)], is_typed: bool) -> Documents {
    let documents = Documents::new();
    if is_typed {
        documents.declare("/at", "@time");
    }
    documents.fill(times.iter().map(|(key, at)| ((*key).to_owned(), json!({"at": at}))));
    documents
}

/// The keys, and then the warnings. A count must agree with both.
fn found(documents: &Documents, operator: &str, value: impl Into<Value>) -> String {
    let query = json!({"where": [{"path": "/at", "op": operator, "value": value.into()}]});
    let [page, counted] = ["find", "totals"].map(|route| documents.try_page(route, &query).unwrap());
    assert_eq!((counted.totals[0].count, counted.warnings.len()), (page.documents.len() as u64, page.warnings.len()));
    let keys = page.documents.iter().map(|(key, _)| str::from_utf8(key).unwrap());
    keys.chain(page.warnings.iter().map(|warning| warning.cause.code())).collect::<Vec<_>>().join(" ")
}

#[test]
fn a_month_or_a_date_is_a_period_and_utc_warns_if_the_offsets_matter() {
    let documents = with_times(
        &[
            ("a", "2026-03-01T00:30:00+01:00"),
            ("b", "2026-03-31T12:00:00+02:00"),
            ("c", "2026-04-01T00:30:00+02:00"),
            ("date", "2026-03-31"),
        ],
        true,
    );
    documents.fill_from(&json!({"none": {"other": 1}}));
    with_each_index(&documents, &[&["/at"]], || {
        for (operator, value, expected) in [
            ("prefix", "2026-03[Europe/Paris]", "a b date"),
            ("eq", "2026-03[+01:00]", "a b c date"),
            ("prefix", "2026-03-", "b c date time-zone"),
            ("eq", "2026-03[UTC]", "b c date"),
            ("eq", "2026-03-01", "time-zone"),
            ("eq", "2026", "a b c date"),
            ("eq", "2026-03-31T12[europe/paris]", "b"),
            ("eq", "2026-03-31T00:00:00Z", "date"),
            ("eq", "2026-03-31[America/New_York]", "b c date"),
            ("eq", "2026-03-30[America/New_York]", ""),
            ("lt", "2026-03-31[Europe/Paris]", "a"),
            ("lte", "2026-03-31[Europe/Paris]", "a b date"),
            ("gt", "2026-03-31[Europe/Paris]", "c"),
            ("gte", "2026-03-31[Europe/Paris]", "b c date"),
            ("ne", "2026-03-31[Europe/Paris]", "a c"),
            ("lte", "9999-12-31[Pacific/Honolulu]", "a b c date"),
            ("gte", "0000-01-01[Asia/Tokyo]", "a b c date"),
        ] {
            assert_eq!(found(&documents, operator, value), expected, "{operator} {value}");
        }
        let list = ["2026-04[Europe/Paris]", "2026-03-31T10:00:00Z"];
        assert_eq!(["in", "nin"].map(|operator| found(&documents, operator, list)), ["b c", "a date none"]);
    });
}

/// Days of 23 and 25 hours, a midnight that is skipped or repeated, a gap across midnight, and changed rules.
#[test]
fn a_period_begins_exactly_where_the_previous_one_ends() {
    for (zone, previous, period, last, first) in [
        ("Europe/Paris", "2026-03-29", "2026-03-30", "2026-03-29T21:59", "22:00"),
        ("Europe/Paris", "2026-10-25", "2026-10-26", "2026-10-25T22:59", "23:00"),
        ("America/Santiago", "2022-09-10", "2022-09-11", "2022-09-11T03:59", "04:00"),
        ("America/Havana", "2023-11-04", "2023-11-05", "2023-11-05T03:59", "04:00"),
        ("America/Toronto", "1919-03-30", "1919-03-31", "1919-03-31T04:29", "04:30"),
        ("America/Sao_Paulo", "2018-10-21", "2018-10-22", "2018-10-22T02:59", "03:00"),
        ("America/Sao_Paulo", "2019-02-16", "2019-02-17", "2019-02-17T02:59", "03:00"),
        ("Asia/Tehran", "2017-08-22", "2017-08-23", "2017-08-22T19:29", "19:30"),
        ("Pacific/Apia", "2011-12-29", "2011-12-31", "2011-12-30T09:59", "10:00"),
        ("America/Los_Angeles", "2024-02", "2024-03", "2024-03-01T07:59", "08:00"),
        ("Pacific/Honolulu", "2025", "2026", "2026-01-01T09:59", "10:00"),
    ] {
        let first = format!("{}{first}:00Z", &last[..11]);
        let documents = with_times(&[("last", &format!("{last}:59.999999999Z")), ("first", &first)], true);
        with_each_index(&documents, &[&["/at"]], || {
            let conditions = [("eq", previous), ("lte", previous), ("gt", previous), ("eq", period)];
            let keys = conditions.map(|(operator, period)| found(&documents, operator, format!("{period}[{zone}]")));
            assert_eq!(keys, ["last", "last", "first", "first"], "{period} in {zone}");
        });
    }
}

#[test]
fn a_zone_must_be_known_and_needs_a_period_and_the_type() {
    for (is_typed, value, cause) in [
        (true, "2026-03[Paris]", "not a time zone"),
        (true, "2026-03[UTC+1]", "not a time zone"),
        (true, "2026-03[Etc/Unknown]", "not a time zone"),
        (true, "2026-02-30[UTC]", "can follow only"),
        (false, "2026-03[Europe/Paris]", "needs the type time"),
    ] {
        let query = json!({"where": [{"path": "/at", "op": "prefix", "value": value}]});
        let error = with_times(&[], is_typed).try_page("find", &query).unwrap_err().to_string();
        assert!(error.contains(cause), "{error}");
    }
}

#[test]
fn without_a_type_a_time_is_found_or_reported() {
    for (stored, operator, value, expected) in [
        ("2025-05-13 10:00:00.000Z", "gte", "2025-05-13T00:00:00Z", "time-as-string"),
        ("2025-05-13 10:00:00+02", "gte", "2025-05-13T00:00:00Z", "time-as-string"),
        ("2025-05-13 10:00:00", "gte", "2025-05-13T00:00:00Z", "time-as-string"),
        ("2025-05-13T10:00:00Z", "lt", "2025-05-13 12:00:00", "time-as-string"),
        ("2025-05-13T10:00:00Z", "lte", "2025-05-13", "time-as-string"),
        ("2025-05-13T10:00:00Z", "eq", "2025-05-13", "time-as-string"),
        ("2025-05-13T10:00:00Z", "gte", "2025-05-13", "a"),
        ("2025-05-13T10:00:00Z", "prefix", "2025-05", "a"),
        ("2025-05-13 10:00:00", "gte", "2025-05-13 09:00:00", "a"),
    ] {
        let documents = with_times(&[("a", stored)], false);
        with_each_index(&documents, &[&["/at"]], || {
            assert_eq!(found(&documents, operator, value), expected, "{stored} {operator} {value}");
        });
    }
}
