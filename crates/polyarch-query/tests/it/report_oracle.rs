//! Random reports against an oracle that joins orders with their lines, adds integer cents, and has its own calendar.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use polyarch_query::{Source, Table};
use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;
use proptest::sample::{select, subsequence};
use serde_json::{Value, json};

use super::documents::Documents;
use super::reports::{lines, rows};

const DAY: i64 = 24 * 60;
/// The offset before the first change of 2026, the one until the second change, and the minutes of those changes since
/// the start of that year in UTC. Santiago changes at midnight, and Lord Howe by half an hour.
const ZONES: [(&str, [i64; 2], [i64; 2]); 5] = [
    ("Europe/Paris", [60, 120], [87 * DAY + 60, 297 * DAY + 60]),
    ("America/New_York", [-300, -240], [66 * DAY + 420, 304 * DAY + 360]),
    ("America/Santiago", [-180, -240], [94 * DAY + 180, 248 * DAY + 240]),
    ("Australia/Lord_Howe", [660, 630], [93 * DAY + 900, 275 * DAY + 930]),
    ("Asia/Kathmandu", [345, 345], [0, 368 * DAY]),
];
const FUNCTIONS: [&str; 4] = ["sum", "avg", "min", "max"];

#[derive(Debug, Clone)]
struct Order {
    minute: i64,
    offset: i64,
    shop: Option<&'static str>,
    cents: Option<i64>,
    items: Vec<(&'static str, i64)>,
    placement: usize,
}

#[derive(Debug, Clone)]
struct Case {
    zone: usize,
    orders: Vec<Order>,
    by: Vec<&'static str>,
    measures: Vec<Vec<&'static str>>,
    top: Option<usize>,
    is_of_tea: bool,
    /// Whether it begins with the day of the first order.
    has_start: bool,
}

fn cases() -> impl Strategy<Value = Case> {
    (0..ZONES.len()).prop_flat_map(|zone| {
        let near = select([&ZONES[zone].2[..], &[365 * DAY]].concat());
        let minute = (near, prop_oneof![-90..90_i64, -2 * DAY..2 * DAY]).prop_map(|(near, distance)| near + distance);
        let items = vec((select(vec!["tea", "jam", "egg"]), -500..500_i64), 0..4);
        let shop = option::of(select(vec!["north", "south"]));
        let order = (minute, select(vec![0, 120, -570]), shop, option::of(-999..9_999_i64), items, 0..3_usize)
            .prop_map(|(minute, offset, shop, cents, items, placement)| Order {
                minute,
                offset,
                shop,
                cents,
                items,
                placement,
            });
        let by = select(vec!["/shop", "/items/*/sku", "/at:hour", "/at:day", "/at:week", "/at:month", "/at:year"]);
        let measures = vec(subsequence(vec!["/total", "/items/*/price"], 0..=2), 4);
        (vec(order, 1..25), vec(by, 0..4), measures, option::of(1..4_usize), any::<[bool; 2]>()).prop_map(
            move |(orders, by, measures, top, [is_of_tea, has_start])| Case {
                zone,
                orders,
                top: top.filter(|_| !by.is_empty()),
                by,
                measures,
                is_of_tea,
                has_start,
            },
        )
    })
}

/// A time from 2025 to 2027, which are not leap years.
fn printed(minute: i64, offset: i64) -> String {
    let days = (minute + offset).div_euclid(DAY);
    let clock = (minute + offset).rem_euclid(DAY);
    let lengths = [31, 28, 31, 30, 31, 30, 31, 31, 30, 31, 30, 31];
    let mut dates = (1..).zip(lengths).flat_map(|(month, len)| (1..=len).map(move |day| (month, day)));
    let (month, day) = dates.nth(days.rem_euclid(365) as usize).unwrap();
    let date = format!("{}-{month:02}-{day:02}", 2026 + days.div_euclid(365));
    format!("{date}T{:02}:{:02}:00{:+03}:{:02}", clock / 60, clock % 60, offset / 60, offset.abs() % 60)
}

/// A result in units of 10^-12. No count is large enough for a tie in the rounding.
fn computed(function: &str, cents: &[i64]) -> Option<i64> {
    let units = cents.iter().map(|cents| cents * 10_i64.pow(10));
    let count = cents.len() as i64;
    match function {
        "sum" => Some(units.sum()),
        "avg" => (2 * units.sum::<i64>() + count).checked_div_euclid(2 * count),
        "min" => units.min(),
        _ => units.max(),
    }
}

fn decimal(units: i64) -> String {
    let sign = if units < 0 { "-" } else { "" };
    let text = format!("{sign}{}.{:012}", units.abs() / 10_i64.pow(12), units.abs() % 10_i64.pow(12));
    text.trim_end_matches('0').trim_end_matches('.').to_owned()
}

impl Case {
    /// What orders a group, and its name.
    fn group(&self, path: &str, order: &Order, sku: Option<&str>) -> (i64, Option<String>) {
        let (_, offsets, [start, end]) = ZONES[self.zone];
        let offset = offsets[usize::from((start..end).contains(&order.minute))];
        let local = printed(order.minute, offset);
        let hour = order.minute - (order.minute + offset).rem_euclid(60);
        // 2026 begins on a Thursday, and a week is in the year of its Thursday.
        let thursday = (order.minute + offset + 3 * DAY).div_euclid(7 * DAY) * 7;
        let name = match path {
            "/shop" => return (0, order.shop.map(str::to_owned)),
            "/items/*/sku" => return (0, sku.map(str::to_owned)),
            "/at:hour" => return (hour, Some(printed(hour, offset))),
            "/at:week" => &format!("{}-W{:02}", 2026 + thursday.div_euclid(365), thursday.rem_euclid(365) / 7 + 1),
            "/at:day" => &local[..10],
            "/at:month" => &local[..7],
            _ => &local[..4],
        };
        (0, Some(name.to_owned()))
    }

    fn day(&self, order: &Order) -> Option<String> {
        self.group("/at:day", order, None).1
    }

    fn expected(&self) -> Vec<String> {
        // The orders and the prices of each group.
        let mut groups = BTreeMap::<Vec<_>, (BTreeSet<usize>, Vec<i64>)>::new();
        if self.by.is_empty() {
            groups.entry(Vec::new()).or_default();
        }
        for (at, order) in self.orders.iter().enumerate() {
            for item in order.items.iter().copied().map(Some).chain(order.items.is_empty().then_some(None)) {
                let (sku, price) = item.unzip();
                if (self.is_of_tea && sku != Some("tea"))
                    || (self.has_start && self.day(order) < self.day(&self.orders[0]))
                {
                    continue;
                }
                let group =
                    groups.entry(self.by.iter().map(|path| self.group(path, order, sku)).collect()).or_default();
                group.0.insert(at);
                group.1.extend(price);
            }
        }
        let mut rows = Vec::new();
        for (names, (orders, prices)) in groups {
            let totals: Vec<i64> = orders.iter().filter_map(|at| self.orders[*at].cents).collect();
            let mut values = Vec::new();
            for (function, paths) in FUNCTIONS.iter().zip(&self.measures) {
                values.extend(
                    paths.iter().map(|path| computed(function, if *path == "/total" { &totals } else { &prices })),
                );
            }
            let mut cells: Vec<String> = names.into_iter().map(|(_, name)| name.unwrap_or("null".into())).collect();
            cells.push(orders.len().to_string());
            cells.extend(values.iter().map(|value| value.map(decimal).unwrap_or_default()));
            rows.push((values.first().copied().unwrap_or(Some(orders.len() as i64)), cells.join(" ")));
        }
        if let Some(top) = self.top {
            rows.sort_by_key(|(size, _)| Reverse(*size));
            rows.truncate(top);
        }
        rows.into_iter().map(|(_, line)| line).collect()
    }

    fn query(&self, top: Option<usize>) -> Value {
        let tea = self.is_of_tea.then(|| json!({"path": "/items/*/sku", "value": "tea"}));
        let start = self.has_start.then(|| json!({"path": "/at", "op": "gte", "value": self.day(&self.orders[0])}));
        let conditions: Value = tea.into_iter().chain(start).collect();
        let mut query = json!({"where": conditions, "by": self.by, "zone": ZONES[self.zone].0, "top": top});
        FUNCTIONS.iter().zip(&self.measures).for_each(|(name, paths)| query[name] = json!(paths));
        query
    }

    fn stored(&self, placement: Option<usize>) -> Documents {
        let documents = Documents::new();
        documents.declare("/at", "@time");
        documents.declare("/total", "@number");
        let own = self.orders.iter().filter(|order| placement.is_none_or(|own| own == order.placement));
        documents.fill(own.enumerate().map(|(key, order)| {
            let items: Value =
                order.items.iter().map(|(sku, cents)| json!({"sku": sku, "price": *cents as f64 / 100.0})).collect();
            let total = order.cents.map(|cents| format!("{:.2}", cents as f64 / 100.0));
            let mut value =
                json!({"at": printed(order.minute, order.offset), "shop": order.shop, "total": total, "items": items});
            value.as_object_mut().unwrap().retain(|_, member| !member.is_null() || key % 2 == 0);
            (key.to_string(), value)
        }));
        documents
    }
}

proptest! {
    #[test]
    fn reports_equal_the_oracle_with_any_index_and_over_placements(case in cases(), steps in 1..30_usize) {
        let expected = case.expected();
        let query = case.query(case.top);
        let documents = case.stored(None);
        super::divided::check_divided(&documents, "report", &query);
        documents.steps_max.set(steps);
        super::results::with_each_index(&documents, &[&["/at"], &["/items/*/sku", "/at"]], || {
            assert_eq!(lines(&rows(&documents, &query)), expected, "{query}");
        });
        let request = super::json::query("report", &query).report.unwrap();
        let mut table = documents.with_source(|source| Table::of_placements(&request, source.declarations()));
        for row in (0..3).flat_map(|placement| rows(&case.stored(Some(placement)), &case.query(None))) {
            table.add(row).unwrap();
        }
        prop_assert_eq!(lines(&table.into_rows()), expected);
    }
}
