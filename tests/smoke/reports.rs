//! Reports and CSV on the command line.

use serde_json::json;

use crate::shared::cluster_with;
use crate::support::Cluster;

#[test]
fn a_report_sees_merged_sums_and_lists_and_prints_text_json_and_csv() {
    let cluster = cluster_with("takings", "doc");
    cluster.at(1, "merge set takings /items=@list:sku /items/*/qty=@sum").ok();
    let sale = json!({"at": "2026-03-29T22:30:00Z", "items": [{"sku": "=tea", "qty": 1.5}, {"sku": "jam", "qty": 10}]});
    cluster.everywhere(&format!("put takings 1 {sale}"));
    let tea = "report takings /items/*/sku!=jam --by /at:day,/items/*/sku --zone Europe/Paris --sum /items/*/qty";
    cluster.prints(2, tea, "/at:day\t/items/*/sku\tcount\tsum(/items/*/qty)\n\"2026-03-30\"\t\"=tea\"\t1\t1.5");
    let row = json!({"group": ["2026-03-30", "=tea"], "count": 1, "sum": [1.5], "avg": [null], "min": [], "max": []});
    assert_eq!(cluster.at(2, &format!("{tea} --avg /tip --json")).ok().says("has `/tip`").json(), row);
    let csv = cluster.at(2, &format!("{tea} --csv=semicolon")).ok().text();
    assert!(csv.ends_with(";1;\"1,5\"\n") && csv.contains("=tea") && !csv.contains(";="), "{csv}");
    cluster.prints(2, "find takings --fields /at --csv", "\u{feff}key,/at~time\n1,2026-03-29T22:30:00Z");
    cluster.at(2, "find takings --by /at:day --zone UTC").exits(2).says("polyarch report");
    cluster.at(2, "report takings /at=2026-03[Europe/Paris] --by /at:day").says("does not apply to the groups");
    cluster.at(2, "report takings --zone Paris").exits(3).says("not a time zone");
}

#[test]
fn the_largest_group_of_all_placements_is_the_largest_of_none() {
    let cluster = Cluster::start_holding(&["shop-*"], "");
    for (shop, sales) in [("a", &[("jam", 0.4), ("tea", 0.3)][..]), ("b", &[("egg", 0.5), ("tea", 0.1), ("tea", 0.2)])]
    {
        cluster.create_placement(&format!("shop-{shop}"), &[1]);
        cluster.at(1, &format!("keyspace create sales --kind doc --placement shop-{shop}")).ok();
        for (key, (sku, total)) in sales.iter().enumerate() {
            cluster.at(1, &format!("put sales {key} {} --placement shop-{shop}", json!({"sku": sku, "n": total}))).ok();
        }
    }
    let best = "report sales --by /sku --sum /n --avg /n --top 1 --placement shop-*";
    cluster.prints(1, best, "/sku\tcount\tsum(/n)\tavg(/n)\n\"tea\"\t3\t0.6\t0.2");
    cluster.prints(1, "report sales --sum /n --placement shop-*", "count\tsum(/n)\n5\t1.5");
    cluster.at(1, "keyspace type sales /sku=text --placement shop-a").ok();
    cluster.at(1, best).exits(3).says("different types");
}
