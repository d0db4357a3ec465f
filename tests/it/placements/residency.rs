//! Data of the placement `eu` reaches no disk and no link of a US node.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use polyarch_client::MemberStatus;
use polyarch_model::api::admin::Command;
use polyarch_model::api::{ClientRequest, ClientResponse, Request};
use polyarch_transport::{Alpn, Credentials, Endpoint, Expect, Holding, TransportConfig};

use crate::support::placements::HELD_WITHIN;
use crate::support::writers::Rng;
use crate::support::{Cluster, EQUAL_MAX, eventually};
use crate::wan::links::INTERCONTINENTAL;
use crate::wan::relay::{Relay, Site};
use crate::wan::sites::noise;

const EU: [u32; 3] = [1, 2, 3];
const US: [u32; 2] = [4, 5];
const MARKER: &str = "Qz7-stays-in-the-eu";
const VALUE_BYTES: usize = 250_000;
/// The least time over which traffic is averaged.
const WINDOW: Duration = Duration::from_secs(15);
/// Node 3 joins after the start of the log is gone, and so needs a snapshot.
const SHORT_LOG: &str = "[placement_storage]\nlog_hours_min = 0\nsegment_mib = 1\ncheckpoint_log_mib = 1\n";

/// Node 4 is the hub of the root, and the US nodes are across the relay.
fn start(relay: &Relay) -> Cluster {
    let mut cluster = Cluster::prepare(5);
    let listen = |id| cluster.address(id).parse::<SocketAddr>().unwrap();
    let expose = |id| (listen(id), relay.expose(listen(id), if US.contains(&id) { Site::Far } else { Site::Near }));
    let addresses: Vec<_> = (1..=5).map(expose).collect();
    cluster.permit(1, "eu");
    cluster.permit(2, "eu");
    for (id, (listen, public)) in (1..).zip(&addresses) {
        cluster.node(id).place(*listen, *public, &[addresses[0].1]);
    }
    cluster.begin(SHORT_LOG);
    cluster.at(1, "topology set star --hubs 4").ok();
    cluster.create_placement("eu", &[1, 2]);
    eventually("the root to be a star", HELD_WITHIN, || {
        let peers = cluster.status(5)?["peers"].as_array()?.clone();
        (peers.iter().filter(|peer| peer["linked"] == true).count() == 1).then_some(())
    });
    cluster
}

/// The bytes per second that are sent to the US during `work`, or during the window if that is longer.
fn rate_to_us(relay: &Relay, work: impl FnOnce()) -> f64 {
    let (since, before) = (Instant::now(), relay.bytes_to(Site::Far));
    work();
    std::thread::sleep(WINDOW.saturating_sub(since.elapsed()));
    (relay.bytes_to(Site::Far) - before) as f64 / since.elapsed().as_secs_f64()
}

fn eu_data_stays_in_the_eu(bytes: usize) {
    let (relay, (_, mut rng)) = (Relay::start(INTERCONTINENTAL), Rng::from_environment());
    let mut cluster = start(&relay);
    let idle = rate_to_us(&relay, || ());
    let before = relay.bytes_to(Site::Far);
    let busy = rate_to_us(&relay, || {
        for number in 0..bytes / VALUE_BYTES {
            let value = format!("{MARKER}{}", noise(&mut rng, VALUE_BYTES));
            cluster.at_with_input(1, &format!("put k {number} - --placement eu"), value.as_bytes()).ok();
        }
        cluster.wait_until_equal_in("eu", &[1, 2]);
        // The root could carry these writes through the hub.
        cluster.at(1, "link cut 2 --placement eu").ok();
        cluster.at(1, &format!("put k apart {MARKER} --placement eu")).ok();
    });
    assert!(busy <= 2.0 * idle, "{busy} bytes per second, and {idle} when idle");
    cluster.at(2, "get k apart --placement eu").exits(1);
    cluster.at(1, "link heal 2 --placement eu").ok();

    cluster.permit(3, "eu");
    cluster.wait_until_equal_in("eu", &EU);
    assert!(cluster.at(3, "events --placement eu").ok().text().contains("snapshot"));
    let backup = cluster.directory().join("backup").display().to_string();
    cluster.at(1, &format!("backup {backup} --placement eu")).ok();
    cluster.node(2).stop();
    std::fs::remove_dir_all(cluster.directory_of("eu", 2)).unwrap();
    let config = cluster.node(2).config().display().to_string();
    cluster.polyarch(["restore", &backup, "--placement", "eu", "--config", &config]).ok();
    cluster.node(2).serve();
    cluster.wait_until_equal_in("eu", &EU);

    let sent = relay.bytes_to(Site::Far) - before;
    println!("to the US: {idle:.0} bytes per second when idle, {busy:.0} when busy, {sent} bytes in total");
    assert!(sent < bytes as u64 / 10, "{sent} bytes");
    assert!(cluster.has_on_disk(1, MARKER));
    assert!(!US.iter().any(|id| cluster.has_on_disk(*id, MARKER) || cluster.directory_of("eu", *id).exists()));
}

#[test]
fn ten_megabytes_stay_in_the_eu() {
    eu_data_stays_in_the_eu(10_000_000);
}

fn credentials(cluster: &Cluster, name: &str) -> Credentials {
    let file = |name: String| cluster.directory().join(name);
    Credentials::load(file("ca.pem".to_owned()), file(format!("{name}.pem")), file(format!("{name}.key"))).unwrap()
}

/// Makes a node write the record by which holders advertise `eu`.
async fn forge_record(cluster: &Cluster, server_id: u32) {
    let endpoint = Endpoint::client(credentials(cluster, "client-admin"), TransportConfig::default()).unwrap();
    let address = cluster.address(server_id).parse().unwrap();
    let connection = endpoint.connect(address, Expect::AnyNode, Alpn::Client).await.unwrap();
    let (mut requests, mut responses) = connection.open_bi().await.unwrap();
    let command = Command::Advertise { placement: "eu".to_owned(), status: Some(MemberStatus::Active) };
    let request = Request::command(command, 0);
    requests.queue(&ClientRequest { id: 1, wait_ms: 0, token: None, home: None, request }.encode());
    requests.flush().await.unwrap();
    let response = ClientResponse::decode(&responses.next(1 << 20).await.unwrap().unwrap()).unwrap();
    assert!(response.result.is_ok(), "{response:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_forged_record_gives_a_member_no_link() {
    let mut cluster = Cluster::start_holding(&["eu", "us"], "");
    cluster.create_placement("eu", &[1]);
    cluster.at(1, &format!("put k key {MARKER} --placement eu")).ok();
    forge_record(&cluster, 2).await;
    let root = cluster.wait_until_equal(&[1, 2], EQUAL_MAX);
    assert_eq!(cluster.listed("eu", 1).unwrap()["holders"].as_array().unwrap().len(), 2);
    cluster.at(2, "put k key value --placement eu").exits(3).says("does not hold");

    // A program with the certificate of node 2 takes its address, claims to hold `eu`, and dials the holder.
    cluster.node(2).kill();
    let address = cluster.address(2).parse().unwrap();
    let forger = Endpoint::bind(credentials(&cluster, "node-2"), address, TransportConfig::default()).unwrap();
    forger.admit_placements(|_| Holding::Open);
    let dialler = forger.for_placement(Some("eu".parse().unwrap()));
    let dialled = dialler.connect(cluster.address(1).parse().unwrap(), Expect::AnyNode, Alpn::Peer).await;
    assert!(dialled.unwrap_err().to_string().contains("does not permit placement `eu`"));
    let dialled_by_holder = async {
        loop {
            let connection = forger.accept().await.unwrap();
            if connection.placement().is_some() {
                break connection.accept_bi().await;
            }
        }
    };
    let control_stream = tokio::time::timeout(HELD_WITHIN, dialled_by_holder).await.unwrap();
    assert!(control_stream.is_err(), "the holder closes the connection before its hello");

    assert_eq!(cluster.status_in("eu", 1).unwrap()["peers"], serde_json::json!([]));
    assert_eq!(cluster.status(1).unwrap()["applied"], root[0]["applied"]);
    assert!(!cluster.has_on_disk(2, MARKER));
}

mod long {
    use super::*;

    #[test]
    #[ignore = "long"]
    fn a_hundred_megabytes_stay_in_the_eu() {
        eu_data_stays_in_the_eu(100_000_000);
    }
}
