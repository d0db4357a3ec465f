//! Members that start from an old image of their data directory recover their lost writes and report the loss.

use super::load::{all, cluster, count, put};
use super::{EQUAL_WITHIN, turn};
use crate::support::{Cluster, eventually};

const LOST: u64 = 500;
const MEANWHILE: u64 = 50;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_missing_from_an_old_image_are_recovered_and_reported_each_time() {
    let _turn = turn().await;
    let mut cluster = cluster("").await;
    let image = cluster.node(2).stop_and_take_image();
    cluster.node(2).serve();
    put(&cluster.client_of(2), "lost", LOST).await;
    cluster.wait_until_equal(&[1, 2, 3], EQUAL_WITHIN);
    for round in 1..=2 {
        cluster.node(2).kill();
        cluster.node(2).restore_image(&image);
        cluster.node(2).serve();
        put(&cluster.client_of(2), &format!("round-{round}"), MEANWHILE).await;
        cluster.wait_until_equal(&[1, 2, 3], EQUAL_WITHIN);
        assert_loss_reported(&cluster, 2);
        assert_counts(&cluster, &[("lost", LOST), ("round-1", MEANWHILE)]).await;
    }
    assert_counts(&cluster, &[("round-2", MEANWHILE)]).await;
    finish(cluster).await;
}

/// Asserts that the node has reported the loss of its own writes, and their recovery.
fn assert_loss_reported(cluster: &Cluster, id: u32) {
    let said = |words: &str| {
        let events = cluster.polyarch(["events", "--json", "--limit", "1000", "--node", &cluster.address(id)]);
        events.ok().text().contains(words).then_some(())
    };
    eventually("the loss to be told", EQUAL_WITHIN, || said("this server lost"));
    eventually("the return to be told", EQUAL_WITHIN, || said("recovered all of this server's own lost writes"));
}

async fn assert_counts(cluster: &Cluster, expected: &[(&str, u64)]) {
    for id in [1, 2, 3] {
        let client = cluster.client_of(id);
        for (prefix, expected) in expected {
            let found = count(&client, prefix).await.expect("the node answers") as u64;
            assert_eq!(found, *expected, "{prefix} on node {id}");
        }
    }
}

async fn finish(mut cluster: Cluster) {
    let shown = all(&cluster.client_of(1)).await;
    for id in [2, 3] {
        assert!(all(&cluster.client_of(id)).await == shown, "equal digests, and yet another content");
    }
    cluster.stop();
    cluster.verify_equal_histories();
}

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "long"]
    async fn an_old_image_accepts_writes_while_its_peers_are_down_and_nothing_is_lost() {
        let _turn = turn().await;
        for down in [&[1][..], &[1, 3]] {
            let mut cluster = cluster("").await;
            let image = cluster.node(2).stop_and_take_image();
            cluster.node(2).serve();
            put(&cluster.client_of(2), "lost", LOST).await;
            cluster.wait_until_equal(&[1, 2, 3], EQUAL_WITHIN);
            cluster.node(2).kill();
            down.iter().for_each(|id| cluster.node(*id).kill());
            cluster.node(2).restore_image(&image);
            cluster.node(2).serve();
            put(&cluster.client_of(2), "meanwhile", MEANWHILE).await;
            down.iter().for_each(|id| cluster.node(*id).serve());
            cluster.wait_until_equal(&[1, 2, 3], EQUAL_WITHIN);
            assert_loss_reported(&cluster, 2);
            assert_counts(&cluster, &[("lost", LOST), ("meanwhile", MEANWHILE)]).await;
            finish(cluster).await;
        }
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "long"]
    async fn members_restored_from_images_of_different_ages_converge_to_their_union() {
        let _turn = turn().await;
        let mut cluster = cluster("").await;
        let mut images = Vec::new();
        for id in [2, 3, 1] {
            put(&cluster.client_of(id), &format!("of-{id}"), LOST).await;
            cluster.wait_until_equal(&[1, 2, 3], EQUAL_WITHIN);
            images.push((id, cluster.node(id).stop_and_take_image()));
            cluster.node(id).serve();
            cluster.wait_until_linked(EQUAL_WITHIN);
        }
        // These writes are in no image, and are lost with the disks.
        put(&cluster.client_of(2), "late", MEANWHILE).await;
        cluster.wait_until_equal(&[1, 2, 3], EQUAL_WITHIN);
        [1, 2, 3].into_iter().for_each(|id| cluster.node(id).kill());
        for (id, image) in &images {
            cluster.node(*id).restore_image(image);
        }
        [1, 2, 3].into_iter().for_each(|id| cluster.node(id).serve());
        put(&cluster.client_of(3), "meanwhile", MEANWHILE).await;
        cluster.wait_until_equal(&[1, 2, 3], EQUAL_WITHIN);
        let held = [("of-1", LOST), ("of-2", LOST), ("of-3", LOST), ("meanwhile", MEANWHILE), ("late", 0)];
        assert_counts(&cluster, &held).await;
        finish(cluster).await;
    }
}
