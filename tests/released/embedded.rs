//! The directory of an embedded node, with an invitation and a stored document of the Rust client.
//!
//! The certificates in `embedded.tar.gz` are valid from 1970 to 2169. Their keys belong to no other cluster.

use std::fs::{self, File};
use std::path::Path;

use flate2::Compression;
use flate2::write::GzEncoder;
use polyarch::{Client, FieldRule, KeyspaceKind, Node, Profile};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::invitations::refreshed;
use crate::new_fixtures;
use crate::support::archives::unpack_released;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_directory_the_invitation_and_the_form_of_0_7_0_work() {
    check(unpack_released("0.7.0", "embedded").path()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_directory_the_invitation_and_the_form_of_0_8_0_work() {
    check(unpack_released("0.8.0", "embedded").path()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_directory_the_invitation_and_the_form_of_0_9_0_work() {
    check(unpack_released("0.9.0", "embedded").path()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_newest_code_writes_such_a_fixture() {
    let temporary = TempDir::with_prefix("polyarch-test-").unwrap();
    let directory = temporary.path();
    let office = Node::open(directory.join("office")).await.unwrap();
    let client = office.client();
    client.ensure_keyspace("shop", KeyspaceKind::Doc).await.unwrap();
    client.add_field_rule("shop", FieldRule::new("/stock", "@sum")).await.unwrap();
    let shop = client.documents::<Value>("shop");
    shop.put("tea", &json!({"stock": 10})).await.unwrap();
    fs::write(directory.join("form.json"), shop.read("tea").await.unwrap().unwrap().to_json()).unwrap();
    fs::write(directory.join("invitation.txt"), office.invite(2).unwrap().to_string()).unwrap();
    shop.add("tea", "stock", -3).await.unwrap();
    office.stop().await;

    if let Some(folder) = new_fixtures() {
        let file = File::create_new(folder.join("embedded.tar.gz")).unwrap();
        let mut archive = tar::Builder::new(GzEncoder::new(file, Compression::best()));
        archive.append_dir_all(".", directory).unwrap();
        archive.into_inner().unwrap().finish().unwrap();
    }
    check(directory).await;
}

async fn check(directory: &Path) {
    let read = |name: &str| fs::read_to_string(directory.join(name)).unwrap();
    let office = Node::open(directory.join("office")).await.unwrap();
    let admin = Client::connect(Profile::load(directory.join("office/client.toml")).unwrap()).unwrap();
    let shop = admin.documents::<Value>("shop");
    // The second submission must not count.
    for _ in 0..2 {
        let mut form = shop.restore(&read("form.json")).unwrap();
        form["stock"] = json!(9);
        shop.save(form).await.unwrap();
    }
    // A node moves if its port is taken, and the invitation then names the port of another program.
    let released = refreshed(&read("invitation.txt"), &office.address().to_string(), &directory.join("office/certs"));
    for invitation in [released, office.invite(3).unwrap()] {
        let branch = Node::join(directory.join(invitation.server_id().to_string()), &invitation).await.unwrap();
        let tea = branch.client().documents::<Value>("shop").get("tea").await.unwrap();
        assert_eq!(tea, Some(json!({"stock": 6})));
        branch.stop().await;
    }
    office.stop().await;
}
