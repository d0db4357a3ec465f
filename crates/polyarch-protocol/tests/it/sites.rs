//! The states of sites, and machines that dial with a revoked key.

use polyarch_model::api::admin::Command;
use polyarch_model::api::certificates::Revocation;
use polyarch_model::cluster::catalog::{MemberChange, MemberStatus};
use polyarch_model::cluster::enrolment::{InvitationName, RevokedMachine, SiteRecord};

use crate::support::Cluster;
use crate::twins::twin_of;

const SHOP: u32 = 3;
const EXPIRY_MS: u64 = 1_000;

/// Two hubs, and a shop that is away. Its first machine has the key 1.
fn chain() -> Cluster {
    let mut cluster = Cluster::connected(3);
    cluster.stop(2);
    cluster.live_ms(5_000);
    invite(&mut cluster, 1);
    claim(&mut cluster, 1, 1);
    cluster
}

fn run(cluster: &mut Cluster, command: Command) {
    cluster.command(0, command).unwrap();
    cluster.settle();
}

fn invite(cluster: &mut Cluster, key: u8) {
    run(cluster, Command::RecordSite(Box::new(SiteRecord::new(SHOP, "shop".into(), [key; 32], EXPIRY_MS))));
}

fn claim(cluster: &mut Cluster, key: u8, machine: u8) {
    let invitation = InvitationName::new(SHOP, true, &[key; 32], 7).to_string();
    run(cluster, Command::ClaimInvitation { invitation, claim: [machine; 16] });
}

fn revoke(cluster: &mut Cluster, key: u8) {
    run(cluster, Command::Revoke(Revocation { key_sha256: [key; 32], holder: String::new() }));
}

/// Gives a machine the key after this one.
fn replace(cluster: &mut Cluster, key: u8, machine: u8) {
    revoke(cluster, key);
    invite(cluster, key + 1);
    claim(cluster, key + 1, machine);
}

fn dial(key: u8) -> Command {
    Command::RecordRevokedMachine(Box::new(RevokedMachine::new(SHOP, [key; 32], "192.0.2.9:7400".into())))
}

/// The keys for which the second hub has an alarm.
fn alarms(cluster: &Cluster) -> Vec<u8> {
    cluster.nodes[1].replica.catalog().revoked_machines().map(|machine| machine.key_sha256[0]).collect()
}

fn state(cluster: &Cluster, now_ms: u64) -> &'static str {
    cluster.nodes[1].replica.catalog().site_state(SHOP, false, now_ms).as_str()
}

#[test]
fn the_alarm_lasts_until_the_same_machine_has_a_new_key() {
    let mut cluster = chain();
    run(&mut cluster, dial(1));
    assert_eq!(alarms(&cluster), [0; 0], "the key is valid");
    replace(&mut cluster, 1, 2);
    run(&mut cluster, dial(1));
    assert_eq!(alarms(&cluster), [1]);
    replace(&mut cluster, 2, 3);
    assert_eq!(alarms(&cluster), [1], "a third machine does not have the writes");
    replace(&mut cluster, 3, 1);
    assert_eq!(alarms(&cluster), [0; 0]);
    run(&mut cluster, dial(1));
    assert_eq!(alarms(&cluster), [1], "the key has gone to a copy of the machine's disk");
}

#[test]
fn an_abandoned_machine_raises_no_alarm_even_if_another_hub_records_it_later() {
    let mut cluster = chain();
    replace(&mut cluster, 1, 2);
    cluster.unlink_all();
    run(&mut cluster, dial(1));
    run(&mut cluster, Command::AbandonMachines(SHOP));
    cluster.run_ms(1_000);
    cluster.command(1, dial(1)).unwrap();
    assert_eq!(alarms(&cluster), [1]);
    cluster.link(0, 1);
    cluster.live_ms(2_000);
    run(&mut cluster, dial(1));
    assert_eq!(alarms(&cluster), [0; 0]);
}

#[test]
fn a_removed_site_has_an_alarm_only_for_a_machine_that_was_not_drained() {
    for (status, expected) in [(MemberStatus::Down, vec![1]), (MemberStatus::Active, vec![1, 2])] {
        let mut cluster = Cluster::connected(3);
        cluster.command(2, Command::Advertise { placement: "shop".into(), status: Some(status) }).unwrap();
        cluster.live_ms(1_000);
        invite(&mut cluster, 2);
        cluster.nodes[0].change_member(SHOP, MemberChange::Remove { force: true }).unwrap();
        for key in [1, 2] {
            revoke(&mut cluster, key);
            run(&mut cluster, dial(key));
        }
        assert_eq!(alarms(&cluster), expected, "{status}");
        assert_eq!(state(&cluster, 0), "removed");
    }
}

#[test]
fn the_state_of_a_site_follows_its_last_key() {
    let mut cluster = chain();
    assert_eq!(state(&cluster, 0), "active");
    revoke(&mut cluster, 1);
    assert_eq!(state(&cluster, 0), "revoked");
    invite(&mut cluster, 2);
    assert_eq!([state(&cluster, 0), state(&cluster, EXPIRY_MS)], ["invited", "expired"]);
    claim(&mut cluster, 2, 2);
    assert_eq!(state(&cluster, EXPIRY_MS), "active");
}

#[test]
fn a_site_that_ran_twice_stays_recorded_until_it_is_abandoned() {
    let mut cluster = Cluster::connected(3);
    cluster.stop(2);
    cluster.live_ms(5_000);
    claim(&mut cluster, 1, 1);
    let twin = twin_of(&cluster.nodes[2]);
    cluster.nodes.push(twin);
    cluster.stopped.clear();
    cluster.live_ms(5_000);
    let is_recorded = |cluster: &Cluster| cluster.nodes[1].replica.catalog().enrolment().copies.contains_key(&SHOP);
    assert!(is_recorded(&cluster));
    let refusal = cluster.command(0, Command::AbandonMachines(SHOP)).unwrap_err();
    assert!(refusal.to_string().contains("still runs on two machines"), "{refusal}");
    cluster.stop(3);
    cluster.live_ms(60_000);
    assert!(is_recorded(&cluster));
    run(&mut cluster, Command::AbandonMachines(SHOP));
    cluster.live_ms(1_000);
    assert!(!is_recorded(&cluster));
}
