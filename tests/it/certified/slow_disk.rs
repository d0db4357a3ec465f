//! A leader whose disk is slow.

use std::process::{Child, Command};

use crate::certified::group::{SLOW_ELECTIONS, VOTERS, certified, other_voters};
use crate::coordination::ring::WITHIN;
use crate::ownership::load::Load;
use crate::support::{eventually, programs};

/// Delays each sync of a process, until it is dropped.
pub(crate) struct SlowDisk(Child);

impl SlowDisk {
    pub(crate) fn of(pid: u32, delay_ms: u32) -> Self {
        let mut strace = Command::new("strace");
        strace.args(["-f", "-qq", "-o", "/dev/null", "-e", "trace=fsync,fdatasync"]);
        strace.args(["-e", &format!("inject=fsync,fdatasync:delay_exit={}", delay_ms * 1_000), "-p", &pid.to_string()]);
        Self(strace.spawn().expect("this test needs strace"))
    }
}

impl Drop for SlowDisk {
    fn drop(&mut self) {
        // It ends by itself with its process.
        programs::kill(&mut self.0);
    }
}

mod long {
    use super::*;

    /// The heartbeat is so long that the leader would keep its majority.
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "needs strace"]
    async fn a_leader_with_a_slow_disk_hands_over_and_raises_an_alarm() {
        let mut cluster = certified(3, SLOW_ELECTIONS);
        let slow = cluster.wait_for_voters(&VOTERS);
        let others = other_voters(slow);
        let load = Load::start(others.map(|id| cluster.client_of(id)), async |client, key| {
            (client.put("accounts", key, "v").await.is_ok(), ())
        });
        load.advance(20);
        let disk = SlowDisk::of(cluster.node(slow).pid().unwrap(), 1_500);
        eventually("the alarm", WITHIN, || cluster.has_alarm(slow, "voter-disk-slow").then_some(()));
        cluster.wait_for_group(others[0], "another leader", |status| others.iter().any(|id| status["leader"] == *id));
        load.advance(300);
        drop(disk);
        eventually("the alarm to end", WITHIN, || (!cluster.has_alarm(slow, "voter-disk-slow")).then_some(()));
        load.finish().await;
        cluster.assert_one_history(&VOTERS);
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "needs strace"]
    async fn a_leader_stays_if_all_disks_are_slow() {
        let mut cluster = certified(3, SLOW_ELECTIONS);
        let leader = cluster.wait_for_voters(&VOTERS);
        let term = cluster.term(leader);
        let load = Load::start([cluster.client_of(leader)], async |client, key| {
            (client.put("accounts", key, "v").await.is_ok(), ())
        });
        let disks = VOTERS.map(|id| SlowDisk::of(cluster.node(id).pid().unwrap(), 700));
        eventually("the alarm", WITHIN, || cluster.has_alarm(leader, "voter-disk-slow").then_some(()));
        load.advance(6);
        drop(disks);
        load.finish().await;
        assert_eq!(cluster.term(leader), term);
    }
}
