//! Keyspaces that only `ensure` has declared.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use polyarch::{Documents, Error, Filter, TestCluster};
use proptest::prelude::*;
use proptest::strategy::ValueTree;
use proptest::test_runner::TestRunner;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::serde_forms::Money;

#[derive(Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "kind")]
enum Discount {
    #[default]
    None,
    Cents {
        amount: u8,
    },
    Percent {
        amount: u8,
    },
}

#[derive(Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
enum Payment {
    #[default]
    Open,
    Cash(u8),
    Card {
        bank: u8,
        number: u8,
    },
}

#[derive(Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
struct Address {
    street: u8,
    city: u8,
}

#[derive(Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
struct Line {
    id: u8,
    #[schemars(extend("x-merge" = "sum"))]
    qty: i64,
    discount: Discount,
}

#[derive(Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
struct Order {
    discount: Discount,
    payment: Payment,
    ship_to: Option<Address>,
    stores: BTreeMap<u8, Address>,
    #[schemars(extend("x-merge" = "list:id"))]
    lines: Vec<Line>,
    tags: BTreeSet<u8>,
    #[schemars(extend("x-merge" = "sum"))]
    total: Money,
    #[schemars(extend("format" = "date-time"))]
    paid: Option<String>,
    wait: Duration,
}

/// It changes either the variant or the amount, which a merge by fields would combine.
fn change_discount(discount: &mut Discount, n: u8, written: &mut BTreeSet<String>) {
    *discount = match (&*discount, n % 5) {
        (_, 0) => Discount::None,
        (&Discount::Cents { amount }, 1 | 2) => Discount::Percent { amount },
        (&Discount::Percent { amount }, 1 | 2) => Discount::Cents { amount },
        (Discount::Percent { .. }, _) => Discount::Percent { amount: n },
        _ => Discount::Cents { amount: n },
    };
    written.insert(format!("{discount:?}"));
}

fn change(order: &mut Order, (kind, n): (u8, u8), written: &mut BTreeSet<String>) {
    let id = n % 2;
    match (kind, order.lines.iter_mut().find(|line| line.id == id)) {
        (0 | 1, _) => change_discount(&mut order.discount, n, written),
        (2, _) => order.payment = if id == 0 { Payment::Cash(n) } else { Payment::Open },
        (3, _) => order.payment = Payment::Card { bank: n % 2, number: n % 3 },
        (4, _) => order.ship_to = None,
        (5, _) => order.ship_to.get_or_insert_default().street = n,
        (6, _) => _ = order.stores.remove(&id),
        (7, _) => order.stores.entry(id).or_default().city = n,
        (8..=10, None) => order.lines.push(Line { id, ..Line::default() }),
        (8, Some(_)) => order.lines.retain(|line| line.id != id),
        (9, Some(line)) => line.qty -= 1,
        (10, Some(line)) => change_discount(&mut line.discount, n, written),
        (11, _) => order.tags = &order.tags ^ &[id].into(),
        (12, _) => order.total.0 += 2.25,
        (13, _) => order.paid = Some(format!("2026-03-01T09:00:0{id}+01:00")),
        _ => order.wait = Duration::from_millis(u64::from(n % 4) * 500),
    }
    written.extend([format!("{:?}", order.payment), format!("{:?}", order.wait)]);
}

/// The history of one key.
struct History {
    key: String,
    written: BTreeSet<String>,
    was_deleted: bool,
}

impl History {
    async fn run(&mut self, sites: &[Documents<Order>], steps: Vec<(usize, Vec<(u8, u8)>)>) {
        for (site, changes) in steps {
            if changes[0].1 > 250 {
                self.was_deleted = true;
                sites[site].delete(&self.key).await.unwrap();
                continue;
            }
            let latest = |mut values: Vec<serde_json::Value>| values.pop();
            let edit = sites[site]
                .edit(&self.key, |order| changes.iter().for_each(|one| change(order, *one, &mut self.written)));
            let result = edit.or_default().resolve("discount", latest).resolve("payment", latest).await;
            assert!(matches!(result, Ok(()) | Err(Error::OpenConflict { .. })), "{}: {result:?}", self.key);
        }
    }

    async fn check(&self, site: &Documents<Order>) {
        let Some(order) = site.get(&self.key).await.unwrap() else {
            return assert!(
                self.was_deleted,
                "{:?}",
                site.keyspace().client().get_with_remnants("orders", &self.key).await
            );
        };
        let discounts = order.lines.iter().map(|line| &line.discount).chain([&order.discount]);
        for variant in
            discounts.map(|one| format!("{one:?}")).chain([format!("{:?}", order.payment), format!("{:?}", order.wait)])
        {
            assert!(self.written.contains(&variant), "nobody wrote {variant} in {}", self.key);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn after_any_edits_at_three_sites_each_order_decodes_and_has_only_written_variants() {
    let cluster = TestCluster::start(3).await.unwrap();
    let mut sites = Vec::new();
    for site in 1..=3 {
        sites.push(cluster.client(site).ensure::<Order>("orders").await.unwrap());
    }
    let mut runner = TestRunner::new(ProptestConfig::default());
    let changes = prop::collection::vec((0..15_u8, any::<u8>()), 1..6);
    let steps = prop::collection::vec((0..3_usize, changes), 2..6);
    let history = |key: u32| History { key: key.to_string(), written: ["None".to_owned()].into(), was_deleted: false };
    let mut histories: Vec<History> = (0..runner.config().cases / 4).map(history).collect();
    for round in 0..6 {
        cluster.cut(2).await.unwrap();
        cluster.cut(3).await.unwrap();
        for some in histories.chunks_mut(32) {
            join_all(some.iter_mut().map(|one| one.run(&sites, steps.new_tree(&mut runner).unwrap().current()))).await;
        }
        cluster.heal(2).await.unwrap();
        // In every second round, site 3 stays behind.
        if round % 2 == 0 {
            cluster.heal(3).await.unwrap();
        }
        for site in &sites {
            join_all(histories.iter().map(|one| one.check(site))).await;
        }
    }
    let all = sites[0].find(Filter::new()).all().await.unwrap();
    let open = sites[0].find(Filter::new().field("payment").equal(Payment::Open)).count().await.unwrap();
    assert_eq!(open as usize, all.iter().filter(|(_, order)| order.payment == Payment::Open).count());
}

#[tokio::test(flavor = "multi_thread")]
async fn an_old_program_keeps_its_documents_and_a_new_one_its_sums() {
    #[derive(Debug, Serialize, Deserialize, JsonSchema)]
    struct Old {
        name: String,
    }
    #[derive(Debug, Serialize, Deserialize, JsonSchema)]
    struct New {
        name: String,
        #[schemars(extend("x-merge" = "sum"))]
        sold: i64,
    }
    let schema = "keyspaces.strict = { kind = 'doc', certified = true }".parse().unwrap();
    let cluster = TestCluster::start_with_schema(2, &schema).await.unwrap();
    cluster.client(1).ensure::<New>("strict").await.unwrap();
    assert_eq!(cluster.client(1).types("strict").await.unwrap().len(), 1);

    cluster.cut(2).await.unwrap();
    cluster.client(1).ensure::<New>("shop").await.unwrap();
    let old = cluster.client(2).ensure::<Old>("shop").await.unwrap();
    old.put("tea", &Old { name: "Tea".into() }).await.unwrap();
    cluster.heal(2).await.unwrap();
    assert!(old.get("tea").await.unwrap().is_some());
    let error = cluster.client(1).ensure::<New>("shop").await.unwrap_err().to_string();
    assert!(error.contains("`/sold`") && error.contains("\"tea\"") && error.contains("a default"), "{error}");
    old.add("tea", "sold", 2).await.unwrap();
    assert_eq!(cluster.client(2).ensure::<New>("shop").await.unwrap().get("tea").await.unwrap().unwrap().sold, 2);
}
