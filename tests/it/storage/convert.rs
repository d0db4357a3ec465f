//! `polyarch storage convert`.

use std::fs;
use std::process::Stdio;

use polyarch_client::Supersede;
use serde_json::Value;

use crate::storage::{WITHIN, configured, fill, names, node_with};
use crate::support::{Cluster, Finished, as_soon_as, bytes_of, finish, programs};

fn convert(cluster: &mut Cluster, to: &str) -> Finished {
    finish(configured(cluster, "", &["storage", "convert", "--json", "--to", to]), b"")
}

/// Kills a conversion once its copy has a batch of records.
fn kill_conversion(cluster: &mut Cluster, to: &str) {
    let states = cluster.node(1).data_dir().join("state");
    let copy = states.join(format!("{:04}", names(&states)[0].parse::<u32>().unwrap() + 1));
    let mut process =
        configured(cluster, "", &["storage", "convert", "--to", to]).stdout(Stdio::null()).spawn().unwrap();
    // fjall's empty journal is a sparse file, and does not count.
    let records = copy.join(if to == "sled" { "slabs" } else { "keyspaces" });
    as_soon_as("the copy to grow", WITHIN, || (records.exists() && bytes_of(&records) > 1 << 20).then_some(()));
    programs::kill(&mut process);
}

/// The backend, and the digest and the conflict ledger.
fn contents(cluster: &mut Cluster) -> (Value, (Value, Vec<Value>)) {
    cluster.node(1).serve();
    let status = cluster.wait_until_equal(&[1], WITHIN).remove(0);
    let ledger = cluster.polyarch(["conflicts", "list", "--all", "--json"]).ok().json_lines();
    cluster.stop();
    (status["disk"]["backend"].clone(), (status["digest"].clone(), ledger))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_configured_backend_must_match_the_directory() {
    let mut cluster = node_with("state_backend = 'sled'").await;
    cluster.stop();
    convert(&mut cluster, "fjall").ok().says("remove `state_backend`");
    finish(configured(&mut cluster, "", &["start"]), b"").exits(78).says("polyarch storage convert --to sled");
    let config = cluster.node(1).config();
    cluster.polyarch(["config", "check", config.to_str().unwrap()]).exits(3).says("the state store uses fjall");
}

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "long"]
    async fn a_conversion_keeps_the_digest_and_the_ledger_and_survives_being_killed() {
        let mut cluster = node_with("").await;
        let (client, data) = (cluster.client_of(1), cluster.node(1).data_dir());
        for number in 0..20 {
            for sibling in ["a", "b"] {
                client.put_with("k", number.to_string(), sibling.repeat(2_000), Supersede::Nothing).await.unwrap();
            }
            if number % 2 == 0 {
                client.put_with("k", number.to_string(), "resolved", Supersede::all()).await.unwrap();
            }
        }
        fill(&client, "k", 20).await;
        convert(&mut cluster, "fjall").exits(3).says("is in use");
        cluster.stop();
        fs::create_dir(data.join("other")).unwrap();
        fs::write(data.join("other/file"), "not part of the state store").unwrap();
        let (mut from, before) = contents(&mut cluster);
        assert!(before.1.len() >= 20, "open and resolved conflicts: {:?}", before.1);

        for _ in 0..2 {
            let to = if from == "sled" { "fjall" } else { "sled" };
            kill_conversion(&mut cluster, to);
            let (backend, after_kill) = contents(&mut cluster);
            assert_eq!((after_kill, names(&data.join("state")).len()), (before.clone(), 1));

            let report = convert(&mut cluster, to).ok().json();
            assert_eq!((&report["from"], &report["converted"]), (&backend, &Value::from(backend != to)));
            assert_eq!(names(&data.join("state")).len(), 1);
            cluster.verify_equal_histories();
            assert_eq!(contents(&mut cluster), (to.into(), before.clone()));
            assert_eq!(convert(&mut cluster, to).ok().keeps_silent().json()["converted"], false);
            from = to.into();
        }
        assert_eq!(fs::read_to_string(data.join("other/file")).unwrap(), "not part of the state store");
    }
}
