//! Declarations in a placement, in a certified keyspace, and with a wrong clock.

use crate::support::clock::Clock;
use crate::support::{Cluster, EQUAL_MAX, eventually};

const DECLARE: [&str; 2] = ["keyspace create d --kind doc --require /name", "merge set d /stock=@sum /items=@list:id"];

#[test]
fn a_placement_has_its_own_declarations_and_a_certified_keyspace_rejects_them() {
    let cluster = Cluster::start_holding(&["eu", "eu"], "");
    cluster.create_placement("eu", &[1, 2]);
    let placed = |server_id, line: &str| cluster.at(server_id, &format!("{line} --placement eu"));
    DECLARE.iter().for_each(|line| _ = placed(1, line).ok());
    placed(1, r#"put d k {"name":"tea","stock":10} --write-concern all"#).ok();
    let context = placed(1, "get d k --json").ok().json()["context"].as_str().unwrap().to_owned();
    for server_id in [1, 2] {
        placed(server_id, &format!(r#"put d k {{"name":"tea","stock":9}} --context {context} --write-concern all"#))
            .ok();
    }
    assert_eq!(placed(1, "get d k").ok().text().trim_end(), r#"{"name":"tea","stock":8}"#);
    placed(2, "put d k {}").exits(3).says("/name");

    cluster.at(1, "certify voters 1").ok();
    cluster.at(1, "keyspace create d --kind doc --certified").ok();
    cluster.at(1, "put d k {}").ok();
    for line in ["merge add d /stock=@sum", "keyspace require d /name --force"] {
        cluster.at(1, line).exits(3).says("certified");
    }
    cluster.at(1, "increment d k 0.1 --field /stock").ok();
    cluster.at(1, "increment d k 0.2 --field /stock").ok();
    assert_eq!(cluster.at(1, "get d k").ok().text().trim_end(), r#"{"stock":0.3}"#);
    cluster.at(1, "increment d k 1 --field /stock/inner").exits(3).says("not an object");
}

mod long {
    use super::*;

    #[test]
    #[ignore = "needs libfaketime, named by POLYARCH_FAKETIME"]
    fn sums_and_the_order_of_a_list_do_not_depend_on_clocks() {
        let mut cluster = Cluster::start(2);
        let library = std::env::var("POLYARCH_FAKETIME").expect("POLYARCH_FAKETIME names libfaketime.so.1");
        let clock = Clock::of(&mut cluster, 2, &library);
        cluster.node(2).stop();
        cluster.node(2).serve();
        cluster.wait_until_linked(EQUAL_MAX);
        DECLARE.iter().for_each(|line| _ = cluster.at(1, line).ok());
        cluster.at(1, r#"put d k {"name":"tea","stock":0} --write-concern all"#).ok();

        let mut items = Vec::new();
        for seconds in [900, -300, 0] {
            clock.set_ahead(seconds);
            eventually("the step of the clock", EQUAL_MAX, || {
                let probe = cluster.at(2, r#"put d probe {"name":1} --ttl 100h --write-concern all"#);
                // A clock that has fallen behind the node's last write sets no deadline.
                if probe.code != Some(0) {
                    return (seconds < 0).then_some(());
                }
                let ttl_ms = cluster.at(1, "ttl d probe --json").ok().json()["ttl_ms"].as_i64()?;
                ((ttl_ms / 1_000 - 360_000 - seconds).abs() < 100).then_some(())
            });
            for server_id in [2, 1] {
                items.push(format!(r#"{{"id":{}}}"#, 9 - items.len()));
                let context =
                    cluster.at(server_id, "get d k --json").ok().json()["context"].as_str().unwrap().to_owned();
                let document = format!(r#"{{"name":"tea","stock":{},"items":[{}]}}"#, items.len(), items.join(","));
                cluster.at(server_id, &format!("put d k {document} --context {context} --write-concern all")).ok();
            }
        }
        let expected = format!(r#"{{"items":[{}],"name":"tea","stock":6}}"#, items.join(","));
        for server_id in [1, 2] {
            assert_eq!(cluster.at(server_id, "get d k").ok().text().trim_end(), expected);
        }
    }
}
