//! A first hub that keeps its links, but cannot store.

use std::time::{Duration, Instant};

use polyarch::client::{Client, Profile};

use crate::certified::slow_disk::SlowDisk;
use crate::disk_full::disk::SmallDisk;
use crate::disk_full::namespace::run_isolated;
use crate::support::writers::Rng;
use crate::support::{Cluster, eventually};

const WITHIN: Duration = Duration::from_secs(120);
const SITES: [u32; 4] = [1, 2, 3, 4];
/// The options that select the root and the placement.
const SCOPES: [&str; 2] = ["", " --placement eu"];

fn form_stars(cluster: &mut Cluster) {
    SITES.iter().for_each(|id| cluster.permit(*id, "eu"));
    cluster.begin("");
    cluster.at(1, "keyspace create k --kind mv").ok();
    cluster.create_placement("eu", &SITES);
    for scope in SCOPES {
        cluster.at(1, &format!("topology set star --hubs 1,2{scope}")).ok();
    }
    await_first_hub(cluster);
}

fn await_first_hub(cluster: &Cluster) {
    for scope in SCOPES {
        for spoke in [2, 3, 4] {
            eventually("one link, to the first hub", WITHIN, || {
                let status = cluster.at(spoke, &format!("status --json{scope}")).json();
                let linked = status["peers"].as_array()?.iter().filter(|peer| peer["linked"] == true);
                linked.map(|peer| peer["server_id"].as_u64()).eq([Some(1)]).then_some(())
            });
        }
    }
    cluster.wait_until_equal(&SITES, WITHIN);
    cluster.wait_until_equal_in("eu", &SITES);
}

/// Writes more at one shop than the hub's log has allocated, and waits until the other shop has it.
fn sell(cluster: &Cluster, sales: usize) {
    let (_, mut rng) = Rng::from_environment();
    let photo: Vec<u8> = (0..900_000).map(|_| rng.below(256) as u8).collect();
    let begun = Instant::now();
    for scope in SCOPES {
        (1..=sales).for_each(|sale| _ = cluster.at_with_input(3, &format!("put k {sale} -{scope}"), &photo).ok());
    }
    for scope in SCOPES {
        let has_sale = || cluster.at(4, &format!("get k {sales}{scope}")).code == Some(0);
        eventually("the sale at the other shop", WITHIN, || has_sale().then_some(()));
    }
    println!("the second hub has relayed after {:?}", begun.elapsed());
}

fn assert_one_pause(cluster: &Cluster) {
    for scope in SCOPES {
        let events = cluster.at(1, &format!("events --limit 1000{scope}")).ok().text();
        assert_eq!(events.matches("replicate around this node").count(), 1, "{events}");
    }
}

fn hang_first_disk(cluster: &mut Cluster) -> SlowDisk {
    let pid = cluster.node(1).pid().unwrap();
    let disk = SlowDisk::of(pid, 600_000);
    eventually("strace", WITHIN, || {
        let mut threads = std::fs::read_dir(format!("/proc/{pid}/task")).unwrap().flatten();
        let is_traced = |status: String| !status.contains("TracerPid:\t0");
        threads.all(|thread| std::fs::read_to_string(thread.path().join("status")).is_ok_and(is_traced)).then_some(())
    });
    disk
}

mod mounts {
    use super::*;

    #[test]
    #[ignore = "needs mounts (`unshare -rm` or root)"]
    fn the_second_hub_relays_while_the_first_one_is_full() {
        run_isolated(async || {
            let mut cluster = Cluster::prepare(4);
            let disk = SmallDisk::under(&mut cluster, 1, 512);
            form_stars(&mut cluster);
            disk.fill_leaving(0);
            sell(&cluster, 12);
            disk.remove_ballast();
            await_first_hub(&cluster);
            assert_one_pause(&cluster);
        });
    }
}

mod long {
    use super::*;

    #[test]
    #[ignore = "needs strace"]
    fn the_second_hub_relays_while_the_disk_of_the_first_one_hangs() {
        let mut cluster = Cluster::prepare(4);
        form_stars(&mut cluster);
        let disk = hang_first_disk(&mut cluster);
        sell(&cluster, 1);
        drop(disk);
        await_first_hub(&cluster);
        assert_one_pause(&cluster);
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "needs strace"]
    async fn clients_leave_the_hub_whose_disk_hangs() {
        let mut cluster = Cluster::prepare(4);
        form_stars(&mut cluster);
        let connected = Client::connect(Profile::load(cluster.profile()).unwrap()).unwrap();
        connected.put("k", "before", "v").await.unwrap();
        let _disk = hang_first_disk(&mut cluster);
        cluster.at(2, "put k hangs v").ok();
        let responder = || cluster.polyarch(["status", "--json", "--timeout", "2s"]);
        eventually("a new client at the second hub", WITHIN, || {
            Some(responder()).filter(|status| status.code == Some(0) && status.json()["server_id"] == 2)
        });
        cluster.polyarch(["put", "k", "new-client", "v", "--placement", "eu"]).ok();
        eventually("the first hub to be stuck", WITHIN, || {
            Some(cluster.at(1, "status --timeout 3s")).filter(|status| status.code == Some(3))
        })
        .says("its disk hangs");
        assert_eq!(connected.put("k", "old-client", "v").await.unwrap().dot.unwrap().origin.server_id, 2);
        cluster.at(1, "get k before").ok();
    }
}
