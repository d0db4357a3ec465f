//! Types whose JSON differs from what is stored.

use std::collections::BTreeSet;

use polyarch::{Error, TestCluster};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// A decimal that reads only strings.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(try_from = "String", into = "String")]
#[schemars(extend("format" = "decimal"))]
pub(crate) struct Money(pub(crate) f64);

impl TryFrom<String> for Money {
    type Error = std::num::ParseFloatError;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        text.parse().map(Self)
    }
}

impl From<Money> for String {
    fn from(money: Money) -> Self {
        format!("{:.2}", money.0)
    }
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
enum Tag {
    Hot,
    New,
    #[serde(other)]
    Unknown,
}

#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
struct Stock {
    id: u8,
    tag: Option<Tag>,
    #[schemars(extend("x-merge" = "sum"))]
    #[serde(skip_serializing_if = "is_zero")]
    count: i64,
    #[schemars(extend("x-merge" = "sum"))]
    takings: Money,
}

#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
struct Dish {
    tags: Vec<Tag>,
    labels: BTreeSet<Tag>,
    #[serde(alias = "comment", skip_serializing_if = "Option::is_none")]
    note: Option<String>,
    #[serde(flatten)]
    stock: Stock,
    #[schemars(extend("x-merge" = "list:id"))]
    sizes: Vec<Stock>,
}

fn is_zero(number: &i64) -> bool {
    *number == 0
}

#[tokio::test(flavor = "multi_thread")]
async fn an_edit_changes_exactly_what_the_program_has_changed() {
    let cluster = TestCluster::start(1).await.unwrap();
    let dishes = cluster.client(1).ensure::<Dish>("dishes").await.unwrap();
    let plain = cluster.client(1).documents::<Value>("dishes");
    let edited = async |stored: Value, change: fn(&mut Dish)| {
        plain.replace("a", &stored).await.unwrap();
        dishes.edit("a", change).await?;
        dishes.get("a").await?;
        plain.get("a").await.map(Option::unwrap)
    };
    let tags = edited(json!({"tags": ["Hot", "Vegan"]}), |dish| dish.tags.insert(0, Tag::New)).await;
    assert_eq!(tags.unwrap(), json!({"tags": ["New", "Hot", "Vegan"]}));
    let labels = edited(json!({"labels": ["Cold", "Hot", "Vegan"]}), |dish| _ = dish.labels.remove(&Tag::Hot)).await;
    assert_eq!(labels.unwrap(), json!({"labels": ["Cold", "Vegan"]}));
    let ambiguous = edited(json!({"tags": ["Cold", "Vegan"]}), |dish| _ = dish.tags.remove(0)).await;
    assert!(matches!(ambiguous, Err(Error::UnknownMembers { .. })), "{ambiguous:?}");
    let sizes = edited(json!({"sizes": [{"id": 1, "tag": "Vegan", "count": 1}]}), |dish| dish.sizes[0].count = 0).await;
    assert_eq!(sizes.unwrap(), json!({"sizes": [{"id": 1, "tag": "Vegan", "count": 0}]}));
    let noted = json!({"comment": "a", "author": "a"});
    assert_eq!(edited(noted.clone(), |dish| dish.note = None).await.unwrap(), json!({"author": "a"}));
    assert_eq!(
        edited(noted, |dish| dish.note = Some("b".into())).await.unwrap(),
        json!({"comment": "b", "author": "a"})
    );
    let takings = edited(json!({"takings": "10.00", "count": 12}), |dish| dish.stock.takings.0 += 2.0).await;
    assert_eq!(takings.unwrap(), json!({"takings": 12, "count": 12}));
    assert!(matches!(edited(json!({"note": 5}), |_| {}).await, Err(Error::Decode { .. })));

    plain.put("last", &json!({"count": 1})).await.unwrap();
    for mut sale in [dishes.read("last").await, dishes.read("last").await].map(|read| read.unwrap().unwrap()) {
        sale.stock.count -= 1;
        dishes.save(sale).await.unwrap();
    }
    assert_eq!(plain.get("last").await.unwrap(), Some(json!({"count": -1})));
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
struct Route {
    grades: Vec<f32>,
    start: [f32; 2],
    #[schemars(extend("x-merge" = "list:id"))]
    legs: Vec<Leg>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
struct Leg {
    id: u8,
    km: f32,
    is_done: bool,
}

#[tokio::test(flavor = "multi_thread")]
async fn an_edit_does_not_round_the_untouched_numbers_of_an_array() {
    let cluster = TestCluster::start(1).await.unwrap();
    let routes = cluster.client(1).ensure::<Route>("routes").await.unwrap();
    let plain = cluster.client(1).documents::<Value>("routes");
    let legs = |first| json!([{"id": 1, "km": 0.1, "is_done": first}, {"id": 2, "km": 2.123456789, "is_done": false}]);
    plain
        .put("a", &json!({"grades": [0.1, 16_777_216, 16_777_217], "start": [48.85, 2.35], "legs": legs(false)}))
        .await
        .unwrap();
    let change = |route: &mut Route| {
        route.grades.push(0.5);
        route.start[0] = 48.5;
        route.legs[0].is_done = true;
    };
    routes.edit("a", change).await.unwrap();
    let expected = json!({"grades": [0.1, 16_777_216, 16_777_217, 0.5], "start": [48.5, 2.35], "legs": legs(true)});
    assert_eq!(plain.get("a").await.unwrap(), Some(expected));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_default_with_elements_names_the_command_that_stores_it() {
    let cluster = TestCluster::start(1).await.unwrap();
    let client = cluster.client(1);
    let warnings = async |properties: Value| {
        let schema = polyarch::client::Schema::from_json_schema("users", &json!({"properties": properties})).unwrap();
        client.ensure_schema(&schema).await.unwrap().warnings
    };
    warnings(json!({"name": {}})).await;
    client.put("users", "ada", r#"{"name": "Ada"}"#).await.unwrap();
    let model = json!({
        "name": {},
        "roles": {"type": "array", "uniqueItems": true, "default": ["read", "write"]},
        "a=b's": {"type": "object", "additionalProperties": {"type": "integer"}, "default": {"day": 5}},
        "tags": {"type": "array", "uniqueItems": true, "default": []},
        "steps": {"type": "array", "default": [1]},
        "home": {"properties": {"city": {}}, "default": {"city": "Rome"}},
    });
    let first = warnings(model.clone()).await;
    let commands: Vec<&str> = first.iter().filter_map(|warning| Some(warning.split_once("--fill ")?.1)).collect();
    assert_eq!(commands, [r#"'"/a=b'\''s"={"day":5}'`"#, r#"'/roles=["read","write"]'`"#], "{first:?}");
    assert_eq!(warnings(model).await, Vec::<String>::new());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sum_that_takes_the_place_of_another_is_reported_as_a_possible_rename() {
    let cluster = TestCluster::start(1).await.unwrap();
    let warnings = async |names: &[&str]| {
        let sums: Value = names.iter().map(|name| (*name, json!({"type": "integer", "x-merge": "sum"}))).collect();
        let schema = polyarch::client::Schema::from_json_schema("shop", &json!({"properties": sums})).unwrap();
        cluster.client(1).ensure_schema(&schema).await.unwrap().warnings
    };
    for names in [&["qty"][..], &["qty", "sold"], &["qty"]] {
        assert_eq!(warnings(names).await, Vec::<String>::new());
    }
    let renamed = warnings(&["stock", "sold"]).await;
    assert!(renamed.len() == 1 && renamed[0].contains("update shop --rename '/qty=/stock'"), "{renamed:?}");
}
