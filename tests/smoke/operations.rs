//! Starting, monitoring and recovering nodes.

use std::fs;

use crate::support::project::Project;
use crate::support::{Cluster, EQUAL_MAX, http};

#[test]
fn the_development_cluster_accepts_a_write_and_stops_on_ctrl_c() {
    let project = Project::new();
    let mut dev = project.spawn("dev --base-port 0 --json");
    assert_eq!(dev.ready()["nodes"][2]["server_id"], 3);
    project.run("put lww greeting hello --write-concern all").ok();
    assert_eq!(project.run("get lww greeting").ok().text(), "hello");
    assert_eq!(dev.interrupt(), Some(0));
}

#[test]
fn a_node_reports_its_readiness_and_metrics() {
    let mut cluster = Cluster::prepare(1);
    let address = cluster.unused_address();
    cluster.begin(&format!("[metrics]\nlisten = '{address}'"));
    assert_eq!(http::get(&format!("http://{address}/readyz")).status, 200);
    assert!(http::get(&format!("http://{address}/metrics")).text().contains("\npolyarch_"));
    cluster.at(1, "doctor").ok();
}

#[test]
fn data_survives_a_restore_a_change_of_the_backend_and_a_repair() {
    let mut cluster = Cluster::start(1);
    let paths = ["full", "increment", "node-1.toml"].map(|name| cluster.directory().join(name));
    let [full, increment, config] = paths.each_ref().map(|path| path.to_str().unwrap());
    cluster.at(1, "keyspace create k --kind lww").ok();
    cluster.at(1, "put k a 1").ok();
    cluster.polyarch(["backup", full]).ok();
    cluster.at(1, "put k b 2").ok();
    cluster.polyarch(["backup", increment, "--since", full]).ok();
    cluster.stop();
    fs::remove_dir_all(cluster.node(1).data_dir()).unwrap();

    let steps: [&[&str]; 3] =
        [&["restore", full, increment], &["storage", "convert", "--to", "fjall"], &["repair", "--force"]];
    for step in steps {
        cluster.polyarch([step, &["--config", config]].concat()).ok();
        cluster.node(1).serve();
        cluster.wait_for_links(EQUAL_MAX);
        cluster.prints(1, "scan k --keys-only", "a\nb");
        cluster.stop();
    }
}
