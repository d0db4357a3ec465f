//! The scenarios of `clients/model-scenarios.json`, and types whose JSON has no fixed order.

use std::collections::{BTreeMap, HashSet};

use polyarch::{Client, KeyspaceKind, TestCluster};
use schemars::JsonSchema;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

const ORDERS: &str = "orders";

/// Defines a version of the model, with the further fields of its card, its line and its order.
macro_rules! version {
    ($name:ident, {$($card:tt)*}, {$($line:tt)*}, {$($order:tt)*}) => {
        mod $name {
            use super::*;

            #[derive(Serialize, Deserialize, JsonSchema)]
            #[serde(tag = "kind", rename_all = "lowercase")]
            enum Pay {
                Card { last4: String, $($card)* },
                Cash {},
            }

            #[derive(Serialize, Deserialize, JsonSchema)]
            struct Line {
                id: i64,
                #[serde(default = "number::<1>")]
                qty: i64,
                $($line)*
            }

            #[derive(Serialize, Deserialize, JsonSchema)]
            pub(super) struct Order {
                title: String,
                #[serde(default)]
                paid: bool,
                #[serde(default = "zero")]
                #[schemars(extend("format" = "decimal"))]
                price: String,
                pay: Option<Pay>,
                #[serde(default)]
                #[schemars(extend("x-merge" = "list:id"))]
                lines: Vec<Line>,
                #[schemars(extend("format" = "date-time"))]
                updated_at: Option<String>,
                $($order)*
            }
        }
    };
}

version!(old, {}, {}, {});
version!(
    new,
    { #[serde(default)] settled: bool },
    { #[serde(default)] gift: bool },
    { #[serde(default = "number::<10>")] #[schemars(extend("x-merge" = "sum"))] stock: i64 }
);

fn number<const N: i64>() -> i64 {
    N
}

fn zero() -> String {
    "0".to_owned()
}

#[derive(Deserialize)]
struct Shared {
    scenarios: Vec<Scenario>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Scenario {
    name: String,
    stored: Value,
    steps: Vec<Step>,
    result: Value,
    remnants: Vec<String>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Step {
    r#do: String,
    site: u32,
    model: String,
    value: Value,
    set: BTreeMap<String, Value>,
    add: BTreeMap<String, i64>,
}

impl Step {
    async fn perform<T: Send + Sync + Serialize + DeserializeOwned>(&self, client: &Client, key: &str) {
        let orders = client.documents::<T>(ORDERS);
        match self.r#do.as_str() {
            "put" => _ = orders.put(key, &T::deserialize(&self.value).unwrap()).await.unwrap(),
            "delete" => _ = client.delete(ORDERS, key).await.unwrap(),
            _ => orders.edit(key, |order| *order = self.changed(order)).await.unwrap(),
        }
    }

    fn changed<T: Serialize + DeserializeOwned>(&self, order: &T) -> T {
        let mut plain = json!(order);
        for (path, value) in &self.set {
            *plain.pointer_mut(path).unwrap() = value.clone();
        }
        for (path, amount) in &self.add {
            let number = plain.pointer_mut(path).unwrap();
            *number = json!(number.as_i64().unwrap() + amount);
        }
        serde_json::from_value(plain).unwrap()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn two_versions_of_a_model_give_each_scenario_its_result() {
    let Shared { scenarios } = serde_json::from_str(include_str!("../../clients/model-scenarios.json")).unwrap();
    let cluster = TestCluster::start(2).await.unwrap();
    cluster.client(1).ensure::<old::Order>(ORDERS).await.unwrap();
    cluster.client(1).ensure::<new::Order>(ORDERS).await.unwrap();
    for Scenario { name, stored, .. } in scenarios.iter().filter(|one| !one.stored.is_null()) {
        cluster.client(1).put(ORDERS, name, stored.to_string()).await.unwrap();
    }
    cluster.cut(2).await.unwrap();
    for Scenario { name, steps, .. } in &scenarios {
        for step in steps {
            let client = cluster.client(step.site);
            match step.model.as_str() {
                "old" => step.perform::<old::Order>(&client, name).await,
                _ => step.perform::<new::Order>(&client, name).await,
            }
        }
    }
    cluster.heal(2).await.unwrap();
    for Scenario { name, result, remnants, .. } in &scenarios {
        for client in [1, 2].map(|site| cluster.client(site)) {
            let stored = client.documents::<Value>(ORDERS).read(name).await.unwrap();
            assert!(stored.iter().all(|read| read.conflicts().is_empty()), "{name}");
            assert_eq!(&json!(stored), result, "{name}");
            let read = client.get_with_remnants(ORDERS, name).await.unwrap();
            assert_eq!(Vec::from_iter(read.remnants().iter().map(|one| one.path.as_str())), *remnants, "{name}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restored_form_does_not_write_an_unchanged_hash_set() {
    #[derive(Serialize, Deserialize)]
    struct Post {
        title: String,
        tags: HashSet<u8>,
        order: Vec<u8>,
    }
    let cluster = TestCluster::start(1).await.unwrap();
    let client = cluster.client(1);
    client.create_keyspace("posts", KeyspaceKind::Doc).await.unwrap();
    let posts = client.documents::<Post>("posts");
    posts.put("a", &Post { title: "Old".to_owned(), tags: (0..20).collect(), order: vec![1, 2] }).await.unwrap();
    let text = posts.read("a").await.unwrap().unwrap().to_json();
    posts.edit("a", |post| post.tags.clear()).await.unwrap();
    let mut form = posts.restore(&text).unwrap();
    form.title = "New".to_owned();
    form.order.reverse();
    posts.save(form).await.unwrap();
    assert_eq!(json!(posts.read("a").await.unwrap()), json!({"title": "New", "tags": [], "order": [2, 1]}));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_addition_starts_from_the_default_of_the_model() {
    let cluster = TestCluster::start(1).await.unwrap();
    let orders = cluster.client(1).ensure::<new::Order>(ORDERS).await.unwrap();
    orders.keyspace().put("a", r#"{"title": "Tea"}"#).await.unwrap();
    for expected in [9, 8] {
        orders.add("a", "stock", -1).await.unwrap();
        assert_eq!(json!(orders.get("a").await.unwrap())["stock"], expected);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn additions_inside_an_absent_object_keep_its_default() {
    #[derive(Serialize, Deserialize, JsonSchema)]
    struct Wallet {
        currency: String,
        #[serde(default)]
        #[schemars(extend("x-merge" = "sum"))]
        credit: i64,
    }
    #[derive(Serialize, Deserialize, JsonSchema)]
    struct Customer {
        name: String,
        #[serde(default = "welcome")]
        wallet: Wallet,
    }
    fn welcome() -> Wallet {
        Wallet { currency: "EUR".to_owned(), credit: 10 }
    }
    let cluster = TestCluster::start(2).await.unwrap();
    let paris = cluster.client(1).ensure::<Customer>("customers").await.unwrap();
    paris.keyspace().put("old", r#"{"name": "A"}"#).await.unwrap();
    paris.keyspace().put("own", r#"{"name": "A", "wallet": {"currency": "GBP"}}"#).await.unwrap();
    cluster.cut(2).await.unwrap();
    let rome = cluster.client(2).ensure::<Customer>("customers").await.unwrap();
    for key in ["old", "own"] {
        paris.add(key, "/wallet/credit", -1).await.unwrap();
        rome.add(key, "/wallet/credit", -2).await.unwrap();
    }
    cluster.heal(2).await.unwrap();
    for (key, currency, credit) in [("old", "EUR", 7), ("own", "GBP", -3)] {
        let read = rome.read(key).await.unwrap().unwrap();
        assert_eq!((&*read.wallet.currency, read.wallet.credit, read.conflicts().len()), (currency, credit, 0));
    }
}

#[derive(Serialize, Deserialize, JsonSchema, PartialEq, Eq, PartialOrd, Ord)]
struct Tag {
    name: String,
    #[serde(default)]
    colour: String,
}

#[derive(Serialize, Deserialize, JsonSchema)]
struct Credit {
    #[serde(default = "ten")]
    #[schemars(extend("x-merge" = "sum"))]
    left: i64,
}

#[derive(Serialize, Deserialize, JsonSchema)]
struct Room {
    #[serde(default = "ten")]
    seats: i64,
    #[serde(default)]
    tags: std::collections::BTreeSet<Tag>,
    #[serde(default)]
    credits: std::collections::BTreeMap<String, Credit>,
}

fn ten() -> i64 {
    10
}

#[tokio::test(flavor = "multi_thread")]
async fn defaults_count_once_and_rewrite_no_element() {
    let cluster = TestCluster::start(1).await.unwrap();
    let rooms = cluster.client(1).ensure::<Room>("rooms").await.unwrap();
    rooms.keyspace().put("a", r#"{"tags": [{"name": "a"}, {"name": "b"}]}"#).await.unwrap();
    let mut one = rooms.read("a").await.unwrap().unwrap();
    let mut other = rooms.read("a").await.unwrap().unwrap();
    one.tags.pop_first();
    one.credits.insert("x".to_owned(), Credit { left: 9 });
    other.tags.insert(Tag { name: "c".to_owned(), colour: String::new() });
    other.credits.insert("x".to_owned(), Credit { left: 8 });
    rooms.save(one).await.unwrap();
    rooms.save(other).await.unwrap();
    let room = rooms.get("a").await.unwrap().unwrap();
    assert_eq!(room.tags.iter().map(|tag| &*tag.name).collect::<Vec<_>>(), ["b", "c"]);
    assert_eq!(room.credits["x"].left, 7);

    let with_ten_seats = || rooms.find(polyarch::Filter::new().equal("seats", 10));
    assert_eq!(with_ten_seats().sum("seats").await.unwrap(), "10");
    assert_eq!(with_ten_seats().with_default("seats", 4).count().await.unwrap(), 0);
}
