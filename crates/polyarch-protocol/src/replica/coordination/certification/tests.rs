//! The decisions of certification, without a replica.

use polyarch_crdt::{AppliedSet, Dot, Origin};
use polyarch_model::api::event::Event;
use polyarch_model::api::voter::VoterStatus;
use polyarch_model::api::{Refusal, Written};
use polyarch_model::cluster::catalog::SystemRecord;
use polyarch_model::cluster::certification::{Leader, VoterSet, certifier_key, leader_key};

use super::leader::Leadership;
use super::pending::{Outcome, Pending, Wait};
use super::route::Unrouted;
use super::{Certification, Certifier};
use crate::api::forward::Work;
use crate::replica::RequestTag;
use crate::replica::coordination::routing::{Queued, Route};
use crate::replica::fixture::{Fixture, at, dot};

const TAG: RequestTag = RequestTag { connection: 1, request: 1 };

/// Member 1 of three voters, without links.
fn led_by(server_id: u32) -> Fixture {
    let voters = VoterSet { version: Some((1, 1)), voters: [1, 2, 3].into(), learners: [].into() };
    let leader = Leader { group: dot(1), server_id, term: 1, voters };
    Fixture::new([(certifier_key(), SystemRecord::Certifier), (leader_key(), SystemRecord::Leader(leader))])
}

fn certification<'a>(fixture: &'a Fixture, state: &'a Certifier) -> Certification<'a> {
    Certification { state, server_id: 1, catalog: &fixture.catalog, peers: &fixture.peers, applied: &fixture.applied }
}

fn leading(id: u64) -> Certifier {
    Certifier { leadership: Some(Leadership::new(id, 1, None)), ..Certifier::default() }
}

fn read(leadership: u64) -> Pending {
    Pending {
        outcomes: None,
        tag: TAG.into(),
        result: Ok(Written { dot: None, hlc: None, token: Default::default() }),
        seen: AppliedSet::new(),
        concern: None,
        deadline_ms: 1_000,
        wait: Wait::Confirmation { head: None, leadership, is_requested: false },
    }
}

#[test]
fn a_confirmation_serves_only_the_reads_that_preceded_its_request() {
    let mut certifier = leading(7);
    certifier.pending.push(read(7));
    assert_eq!(certifier.request_confirmation(), Some(7));
    certifier.pending.push(read(7));
    assert_eq!(certifier.request_confirmation(), None);
    certifier.take_confirmation(7, None);
    assert_eq!(certifier.validate(), Ok(()));

    let fixture = led_by(1);
    let outcome = |pending: &Pending| certification(&fixture, &certifier).outcome(&pending.wait);
    assert_eq!(certifier.pending.iter().map(outcome).collect::<Vec<_>>(), [Some(Outcome::Stands), None]);
    assert_eq!(certifier.request_confirmation(), Some(7));
}

#[test]
fn a_proposal_is_void_only_once_its_leadership_has_ended_and_another_is_recorded() {
    let mut fixture = led_by(2);
    let proposed = Dot::new(Origin::new(0, 9), 4);
    let wait = Wait::Commit { dot: proposed, leadership: 7 };
    assert_eq!(certification(&fixture, &leading(7)).outcome(&wait), None);
    assert_eq!(certification(&fixture, &leading(8)).outcome(&wait), Some(Outcome::Void));
    fixture.applied.reach(proposed);
    assert_eq!(certification(&fixture, &leading(8)).outcome(&wait), Some(Outcome::Stands));
}

#[test]
fn a_request_waits_for_an_unreachable_leader_until_its_deadline() {
    let queued = Queued::of_client(TAG, Work::ReadBarrier { timeout_ms: 1_000 }.into(), at(0));
    let certifier = Certifier::default();
    let route = |fixture: &Fixture, ms| certification(fixture, &certifier).route(&queued, true, at(ms));
    assert_eq!(route(&led_by(2), 999), Ok(Route::Wait));
    assert_eq!(route(&led_by(2), 1_000), Err(Unrouted::NoQuorum));
    assert_eq!(route(&Fixture::new([]), 0), Err(Unrouted::NoVoters));
}

#[test]
fn a_stop_does_not_wait_for_a_handover_to_unreachable_voters() {
    let fixture = led_by(1);
    let certifier = Certifier { is_leaving: true, ..leading(7) };
    let certification = certification(&fixture, &certifier);
    assert!(!certification.is_handing_over());
    let group = certification.group(&[3].into(), true).unwrap();
    assert_eq!((group.can_lead, group.unreachable, group.excused), (false, [2, 3].into(), [3].into()));
}

#[test]
fn voters_must_be_distinct_active_members() {
    let fixture = led_by(1);
    let certifier = Certifier::default();
    let check = |voters: &[u32]| certification(&fixture, &certifier).check_voters(voters);
    assert_eq!(check(&[3, 1]), Ok([1, 3].into()));
    for invalid in [&[][..], &[1, 1], &[1, 4]] {
        assert!(matches!(check(invalid), Err(Refusal::InvalidVoters(_))), "{invalid:?}");
    }
}

#[test]
fn a_missing_leader_is_one_alarm_after_ten_seconds() {
    let mut certifier = Certifier::default();
    let mut status = VoterStatus::default();
    status.awaited = vec![2];
    assert_eq!(certifier.update_alarms(false, &status, at(0)), []);
    assert_eq!(certifier.update_alarms(false, &status, at(10_000)), [Event::NoQuorum { awaited: vec![2] }]);
    assert_eq!(certifier.update_alarms(false, &status, at(11_000)), []);
    certifier.update_alarms(true, &status, at(12_000));
    assert_eq!(certifier.alarms(), []);
}
