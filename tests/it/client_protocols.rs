//! The client protocol at a real node.

use crate::support::Cluster;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_reads_placements_and_size_limits() {
    let cluster = Cluster::start_holding(&["eu"], "");
    cluster.create_placement("eu", &[1]);
    let client = cluster.client_of(1);
    assert_eq!(client.size_limit("redis-0").await.unwrap(), None);
    client.set_size_limit("redis-0", Some(5_000)).await.unwrap();
    assert_eq!(client.size_limit("redis-0").await.unwrap(), Some(5_000));
    assert_eq!(client.coordination().await.unwrap().unwrap().eviction.limits, [("redis-0".to_owned(), 5_000)]);
    assert_eq!(client.placements().await.unwrap()[0].name, "eu");
}
