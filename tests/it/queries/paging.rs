//! Paging while documents change.

use serde_json::{Value, json};

use super::documents::Documents;
use super::oracle::{self, Scan};
use super::pages::Pages;
use crate::http::api::{Sites, text};
use crate::support::writers::Rng;

/// It has ties in both sort paths, and two entries in an index of its tags.
fn document(rng: &mut Rng) -> Value {
    json!({"tags": ["x", "y"], "short": rng.below(4), "long": format!("{:070}", rng.below(4))})
}

/// The keys with even numbers keep their sort values, and keep matching.
fn is_stable(key: &str) -> bool {
    key.parse::<u64>().unwrap().is_multiple_of(2)
}

fn disturb(documents: &Documents, rng: &mut Rng, key: &str) {
    if is_stable(key) {
        documents.edit(key, json!({"patch": {"note": rng.below(1_000)}}));
        return;
    }
    match rng.below(4) {
        0 => documents.delete(key),
        1 => _ = documents.put(key, &json!({"tags": []})),
        _ => _ = documents.put(key, &document(rng)),
    }
}

/// The pages come from the nodes in turn. The last document of each page changes before the next, as does one other.
fn check_paging(nodes: &[Documents; 2], rng: &mut Rng, query: &Value) {
    let writer = nodes[0].with("Polyarch-Write-Concern", "all");
    let mut scan: Scan = (0..24).map(|number| (number.to_string(), document(rng))).collect();
    writer.fill(scan.clone());
    let mut pages = Pages::of(query);
    while !pages.is_finished() {
        pages.advance(&nodes[pages.responses.len() % 2]);
        for key in pages.keys().pop().into_iter().chain([rng.below(24).to_string()]) {
            disturb(&writer, rng, &key);
        }
    }
    for item in pages.items() {
        assert_eq!(item["document"]["tags"], json!(["x", "y"]), "{} does not match {query}", text(&item["key"]));
    }
    let mut returned = pages.keys();
    returned.retain(|key| is_stable(key));
    scan.retain(|key, _| is_stable(key));
    assert_eq!(returned, oracle::keys(&scan, query), "{query} with the index {}", pages.index());
}

#[test]
fn paging_under_writes_returns_each_unchanged_document_once() {
    let sites = Sites::start(2, "");
    let nodes = [1, 2].map(|server_id| Documents::at(sites.admin(server_id)));
    let mut rng = Rng(1);
    let conditions = json!([{"path": "/tags/*", "op": "in", "value": ["x", "y"]}]);
    for is_indexed in [false, true] {
        if is_indexed {
            for index in [["/tags/*", "/short"], ["/tags/*", "/long"]] {
                nodes[0].add_index(&index);
                nodes[1].wait_for_index(&index);
            }
        }
        for sort in [None, Some("/short"), Some("/long")] {
            for reverse in [false, true] {
                check_paging(
                    &nodes,
                    &mut rng,
                    &json!({"where": conditions, "sort": sort, "reverse": reverse, "limit": 3}),
                );
            }
        }
    }
}
