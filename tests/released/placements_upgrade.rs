//! Placements and members that run the binary that `POLYARCH_OLD_BINARY` names.

use std::path::Path;

use crate::old_binary::OldBinary;
use crate::support::{BINARY, Cluster, EQUAL_MAX};

#[test]
#[ignore = "needs a released binary in POLYARCH_OLD_BINARY"]
fn an_older_node_never_serves_its_root_to_a_client_of_a_placement() {
    let older = OldBinary::previous();
    let mut cluster = Cluster::start_of(&older.path, 2, "");
    cluster.at(1, "keyspace create k --kind mv").ok();
    cluster.node(1).stop();
    cluster.permit(1, "eu");
    cluster.node(1).set_binary(Path::new(BINARY));
    cluster.node(1).serve();
    cluster.wait_until_linked(EQUAL_MAX);
    let root = cluster.wait_until_equal(&[1, 2], EQUAL_MAX);
    assert_ne!(cluster.at(2, "put k key value --placement eu --timeout 2s").code, Some(0));
    assert_eq!(cluster.wait_until_equal(&[1, 2], EQUAL_MAX)[0]["applied"], root[0]["applied"]);

    cluster.node(2).stop();
    cluster.permit(2, "eu");
    cluster.node(2).set_binary(Path::new(BINARY));
    cluster.node(2).serve();
    cluster.wait_until_linked(EQUAL_MAX);
    cluster.at(1, "upgrade finish").ok();
    cluster.create_placement("eu", &[1, 2]);
}
