//! Queries and pages in the JSON of the HTTP API, which the oracle reads.

use bytes::Bytes;
use polyarch_crdt::document;
use polyarch_model::api::query::{
    Condition, GroupTotal, Operator, PAGE_DOCUMENTS_MAX, Query, QueryPage, ReportRequest, Totals,
};
use serde_json::{Value, json};

use super::oracle::text;

pub(super) fn query(route: &str, body: &Value) -> Query {
    let string = |name: &str| body[name].as_str().map(str::to_owned);
    let list = |name: &str| body[name].as_array().cloned().unwrap_or_default();
    let mut query = Query::new("doc");
    query.conditions = list("where").iter().map(condition).collect();
    query.prefix = string("prefix").unwrap_or_default().into();
    query.start = string("start").unwrap_or_default().into();
    query.end = string("end").map(Bytes::from);
    query.sort = string("sort");
    list("order").iter().for_each(|path| query.add_sort(text(path).to_owned()));
    query.is_reverse = body["reverse"] == true;
    query.limit = body["limit"].as_u64().map_or(PAGE_DOCUMENTS_MAX, |limit| limit as u32);
    query.totals = (route == "totals").then(|| Totals::new(string("sum"), string("by")));
    if route == "report" {
        let paths = |name: &str| list(name).iter().map(|path| text(path).to_owned()).collect();
        let mut request = ReportRequest::of_measures(["sum", "avg", "min", "max"].map(paths));
        request.by = paths("by");
        request.zone = string("zone");
        request.top = body["top"].as_u64().map(|top| top as u32);
        query.report = Some(request.into());
    }
    query.after = string("after").map(|cursor| cursor.chars().map(|byte| byte as u8).collect());
    query.options.skip = body["skip"].as_u64().unwrap_or(0) as u32;
    query.options.fields = list("fields").iter().map(|path| text(path).to_owned()).collect();
    for (path, value) in body["defaults"].as_object().into_iter().flatten() {
        query.options.defaults.push((path.clone(), document::text(value)));
    }
    query
}

fn condition(condition: &Value) -> Condition {
    let operator = Operator::named(condition["op"].as_str().unwrap_or("eq")).unwrap();
    Condition::of_text(text(&condition["path"]), operator, condition.get("value").map(document::text))
}

pub(super) fn page(page: &QueryPage) -> Value {
    let items = page.documents.iter().map(|(key, read)| {
        json!({"key": String::from_utf8_lossy(key), "document": document::read(&read.view.siblings[0].value)})
    });
    json!({
        "items": items.collect::<Value>(),
        "totals": page.next.is_none().then(|| page.totals.iter().map(total).collect::<Value>()),
        "next": page.next.as_ref().map(|cursor| cursor.iter().copied().map(char::from).collect::<String>()),
        "index": page.index,
        "examined": page.examined,
        "warnings": page.warnings.iter().map(|warning| warning.cause.code()).collect::<Value>(),
    })
}

fn total(total: &GroupTotal) -> Value {
    let mut object = json!({"count": total.count, "sum": total.sum.as_ref().map(|sum| sum.parse::<f64>().unwrap())});
    if let Some(group) = &total.group {
        object["group"] = document::read(group);
    }
    object
}
