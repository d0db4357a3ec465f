//! The scenarios of `clients/document-scenarios.json`, and random ones whose oracle is what their programs meant.

use std::collections::BTreeMap;

use polyarch::TestCluster;
use polyarch_client::{Client, Error, FieldRule, KeyspaceKind, Record};
use polyarch_crdt::document;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::support::writers::Rng;
use crate::support::{Cluster, EQUAL_MAX};

const SHOP: &str = "shop";
const SITES: [u32; 3] = [1, 2, 3];

#[derive(Deserialize)]
struct Shared {
    declarations: Vec<String>,
    scenarios: Vec<Scenario>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Scenario {
    name: String,
    stored: Value,
    rounds: Vec<Vec<Step>>,
    result: Value,
    conflicts: BTreeMap<String, Vec<Value>>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Step {
    r#do: String,
    site: usize,
    way: String,
    model: String,
    decimal: bool,
    default: Option<Value>,
    set: BTreeMap<String, Value>,
    add: BTreeMap<String, f64>,
    value: Value,
    path: String,
    form: usize,
    error: Option<String>,
}

#[derive(Serialize, Deserialize)]
#[serde(default)]
struct Job {
    name: String,
    stage: String,
    hours: i64,
}

impl Default for Job {
    fn default() -> Self {
        Self { name: String::new(), stage: "new".to_owned(), hours: 2 }
    }
}

#[derive(Default, Serialize, Deserialize)]
struct Order {
    items: Vec<Item>,
}

#[derive(Serialize, Deserialize)]
struct Item {
    id: String,
    qty: i64,
}

#[derive(Default, Serialize, Deserialize)]
struct Labelled {
    labels: BTreeMap<String, i64>,
}

type Forms = BTreeMap<(String, usize), String>;

impl Step {
    fn change<T: Serialize + DeserializeOwned>(&self, value: &mut T) {
        let mut plain = json!(value);
        for (path, new) in &self.set {
            *member(&mut plain, path) = new.clone();
        }
        for (path, amount) in &self.add {
            let number = member(&mut plain, path);
            let sum = number.to_string().trim_matches('"').parse().unwrap_or(0.0) + amount;
            *number = if self.decimal { json!(format!("{sum:.2}")) } else { document::normalized(json!(sum)) };
        }
        *value = serde_json::from_value(plain).unwrap();
    }

    async fn edit<T: Default + Send + Serialize + DeserializeOwned>(
        &self,
        client: &Client,
        key: &str,
    ) -> Result<(), Error> {
        let shop = client.documents::<T>(SHOP);
        if self.way == "update" && shop.update(key, |value| self.change(value)).await?.is_some() {
            return Ok(());
        }
        let default = || self.default.as_ref().map_or_else(T::default, |default| T::deserialize(default).unwrap());
        if self.way != "save" {
            return shop.edit(key, |value| self.change(value)).or_insert_with(default).await;
        }
        let mut read = shop.read_or(key, default()).await?;
        self.change(&mut *read);
        shop.save(read).await.map(drop)
    }

    async fn perform(&self, client: &Client, key: &str, forms: &mut Forms) -> Result<(), Error> {
        let shop = client.documents::<Value>(SHOP);
        let form = (key.to_owned(), self.form);
        match (self.r#do.as_str(), self.model.as_str()) {
            ("edit", "") => self.edit::<Value>(client, key).await?,
            ("edit", "job") => self.edit::<Job>(client, key).await?,
            ("edit", "order") => self.edit::<Order>(client, key).await?,
            ("edit", "labelled") => self.edit::<Labelled>(client, key).await?,
            ("untyped", _) => _ = client.update(SHOP, key, |value| self.change(value)).await?,
            ("open", _) => _ = forms.insert(form, shop.read(key).await?.unwrap().to_json()),
            ("submit", _) => {
                let mut read = shop.restore(&forms[&form])?;
                self.change(&mut *read);
                shop.save(read).await?;
            }
            ("add", _) => {
                let (path, amount) = self.add.first_key_value().unwrap();
                shop.add(key, path, *amount).await?;
            }
            ("add_twice", _) => {
                let (path, amount) = self.add.first_key_value().unwrap();
                client
                    .batch()
                    .add_to_field(SHOP, key, path, *amount)
                    .add_to_field(SHOP, key, path, *amount)
                    .commit()
                    .await?;
            }
            ("set", _) => {
                let (path, value) = self.set.first_key_value().unwrap();
                client.set_field(SHOP, key, path, Some(value)).await?;
            }
            ("patch", _) => _ = shop.patch(key, &self.value).await?,
            ("resolve", _) => {
                let read = shop.read(key).await?.unwrap();
                assert!(shop.resolve(&read, &self.path, |values: Vec<i64>| values.into_iter().max()).await?);
            }
            unknown => panic!("unknown step {unknown:?}"),
        }
        Ok(())
    }
}

fn member<'a>(value: &'a mut Value, path: &str) -> &'a mut Value {
    let (outer, name) = path.rsplit_once('/').unwrap();
    &mut value.pointer_mut(outer).unwrap()[name]
}

fn conflicts(record: &Record) -> BTreeMap<String, Vec<Value>> {
    let mut all = BTreeMap::new();
    for conflict in record.conflicts() {
        let values = conflict.siblings.iter().map(|sibling| document::read(&sibling.value));
        all.insert(conflict.path.as_str().to_owned(), values.collect());
    }
    all
}

fn shared() -> Shared {
    serde_json::from_str(include_str!("../../clients/document-scenarios.json")).unwrap()
}

/// Three nodes: processes of the binary, or in this process.
enum Sites {
    Remote(Box<Cluster>),
    Embedded(TestCluster),
}

impl Sites {
    fn remote() -> Self {
        Self::Remote(Box::new(Cluster::start(3)))
    }

    fn client(&self, site: u32) -> Client {
        match self {
            Self::Remote(cluster) => cluster.client_of(site),
            Self::Embedded(cluster) => cluster.client(site),
        }
    }

    /// Runs `round` while equal sites are cut off from each other, and waits until they are equal again.
    async fn apart(&self, round: impl Future<Output = ()>) {
        match self {
            Self::Remote(cluster) => {
                cluster.wait_until_equal(&SITES, EQUAL_MAX);
                cluster.isolate(1);
                cluster.isolate(2);
                round.await;
                cluster.heal(1);
                cluster.heal(2);
                cluster.wait_until_equal(&SITES, EQUAL_MAX);
            }
            Self::Embedded(cluster) => {
                cluster.cut(1).await.unwrap();
                cluster.cut(2).await.unwrap();
                round.await;
                cluster.heal(1).await.unwrap();
                cluster.heal(2).await.unwrap();
            }
        }
    }
}

/// Runs all scenarios together. `outcome` returns the part of a document that must be its scenario's result.
async fn run(sites: Sites, scenarios: &[Scenario], outcome: impl Fn(Value) -> Value) {
    let clients = SITES.map(|site| sites.client(site));
    clients[0].create_keyspace(SHOP, KeyspaceKind::Doc).await.unwrap();
    for declaration in shared().declarations {
        let (pattern, form) = declaration.split_once('=').unwrap();
        clients[0].add_field_rule(SHOP, FieldRule::new(pattern, form)).await.unwrap();
    }
    for Scenario { name, stored, .. } in scenarios.iter().filter(|one| !one.stored.is_null()) {
        clients[0].put(SHOP, name, stored.to_string()).await.unwrap();
    }
    let mut forms = Forms::new();
    for round in 0..scenarios.iter().map(|one| one.rounds.len()).max().unwrap() {
        let steps = async {
            for Scenario { name, rounds, .. } in scenarios {
                for step in rounds.get(round).into_iter().flatten() {
                    match (step.perform(&clients[step.site - 1], name, &mut forms).await, &step.error) {
                        (Ok(()), None) => {}
                        (Err(error), Some(text)) if error.to_string().contains(text) => {}
                        (result, _) => panic!("{name}: {step:?} returned {result:?}"),
                    }
                }
            }
        };
        sites.apart(steps).await;
    }
    for scenario in scenarios {
        for client in &clients {
            let record = client.get(SHOP, &scenario.name).await.unwrap().unwrap();
            assert_eq!(outcome(document::read(record.single_value().unwrap())), scenario.result, "{scenario:?}");
            assert_eq!(conflicts(&record), scenario.conflicts, "{scenario:?}");
        }
    }
}

/// Three sites change a balance in every way. The result is the cents that they meant.
fn random_account(number: usize, below: &mut impl FnMut(usize) -> usize) -> Scenario {
    let starts = [(json!({"stock": 100.1}), 10_010), (json!({"stock": "7.50"}), 750), (json!({"stock": null}), 0)];
    let (stored, mut cents) = starts.get(number % 4).cloned().unwrap_or((Value::Null, 1_000));
    let creation = Step { r#do: "edit".into(), site: 3, default: Some(json!({"stock": 10})), ..Step::default() };
    let mut rounds = vec![vec![creation.clone()], Vec::new(), Vec::new()];
    for form in 0..12 {
        let amount = (below(10_000) as i64 - 5_000) * [1, 100][below(2)];
        let call = ["edit", "edit", "add", "add_twice", "untyped", "submit"][below(6)];
        let round = if stored.is_null() && matches!(call, "untyped" | "submit") { 1 } else { form % 2 };
        let step = Step {
            r#do: call.into(),
            site: 1 + below(3),
            way: ["update", "save", "edit"][below(3)].into(),
            decimal: below(3) == 0,
            add: [("/stock".to_owned(), amount as f64 / 100.0)].into(),
            form,
            ..creation.clone()
        };
        cents += if call == "add_twice" { 2 * amount } else { amount };
        if call == "submit" {
            rounds[round].insert(0, Step { r#do: "open".into(), ..step.clone() });
            rounds[round].push(step.clone());
            rounds[round + 1].push(Step { site: 1 + below(3), ..step.clone() });
        }
        rounds[round].push(step);
    }
    Scenario { name: format!("account/{number}"), stored, rounds, result: json!(cents), ..Scenario::default() }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_shared_scenario_has_its_result() {
    run(Sites::remote(), &shared().scenarios, |document| document).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn each_balance_is_what_its_programs_meant() {
    let (_, mut rng) = Rng::from_environment();
    let accounts: Vec<Scenario> =
        (0..40).map(|number| random_account(number, &mut |end| rng.below(end as u64) as usize)).collect();
    let sites = Sites::Embedded(TestCluster::start(3).await.unwrap());
    run(sites, &accounts, |document| json!((100.0 * document["stock"].as_f64().unwrap()).round() as i64)).await;
}

#[tokio::test]
async fn each_shared_scenario_has_its_result_in_embedded_nodes() {
    run(Sites::Embedded(TestCluster::start(3).await.unwrap()), &shared().scenarios, |document| document).await;
}
