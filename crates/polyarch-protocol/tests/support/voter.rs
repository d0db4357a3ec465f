//! A Raft group of one voter, which commits every proposal immediately.

use bytes::Bytes;
use polyarch_crdt::Dot;
use polyarch_model::api::voter::{FromVoter, ToVoter};
use polyarch_model::cluster::certification::VoterSet;
use polyarch_model::model::write_set::WriteSet;

#[derive(Default)]
pub(super) struct SoleVoter {
    group: Option<Dot>,
    /// It is 0 until the group starts on this node.
    term: u64,
    log: Vec<Bytes>,
}

impl SoleVoter {
    pub(super) fn restart(&mut self) {
        self.group = None;
    }

    pub(super) fn respond(&mut self, server_id: u32, message: ToVoter) -> Vec<(Dot, FromVoter)> {
        let responses = match message {
            ToVoter::Follow(group) if self.group.replace(group.id).is_none() && self.term > 0 => self.lead(server_id),
            ToVoter::Start(change) if change.voters == [server_id].into() => self.lead(server_id),
            ToVoter::Propose { write_set, .. } => {
                self.log.push(write_set.clone());
                vec![FromVoter::Committed(vec![write_set])]
            }
            ToVoter::Confirm { leadership } => vec![FromVoter::Confirmed { leadership, last: self.last() }],
            _ => Vec::new(),
        };
        responses.into_iter().map(|response| (self.group.expect("it follows a group"), response)).collect()
    }

    fn lead(&mut self, server_id: u32) -> Vec<FromVoter> {
        self.term += 1;
        vec![
            FromVoter::Committed(self.log.clone()),
            FromVoter::Voters(VoterSet { version: Some((1, 1)), voters: [server_id].into(), learners: [].into() }),
            FromVoter::Leading { leadership: self.term, term: self.term, last: self.last() },
        ]
    }

    fn last(&self) -> Option<Dot> {
        self.log.last().map(|bytes| WriteSet::peek_dot(bytes).expect("it is a write set"))
    }
}
