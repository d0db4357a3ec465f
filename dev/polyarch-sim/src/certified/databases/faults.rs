//! The faults that only these scenarios have: interrupted conversions, lost and late batches, and wrong
//! [clocks](super::clocks).

use polyarch_model::api::admin::Command;
use polyarch_protocol::call::CallBody;
use polyarch_protocol::peer::PeerMessage;
use polyarch_protocol::{Input, LinkId};

use super::database;
use super::requests::Request;
use crate::Rng;
use crate::certified::cluster::{Cluster, Event, HELD_MS, server_id};
use crate::certified::network::Frame;
use crate::certified::{COMMAND_TIMEOUT_MS, PROGRESS_MS};
use crate::invariants::Checked;

type Inject = fn(&mut Cluster, usize) -> Checked;

/// The list that only [`Cluster::delay_idle_pop`] uses.
const SPARE: &str = "spare";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fault {
    /// Any fault of the list-append scenarios.
    OfVoters,
    Interruption,
    IsolatedLeader,
    LostResponses,
    LateBatch,
    NudgedClock,
    WrongClock,
    WrongClockAtRestart,
    AllClocksWrong,
}

impl Fault {
    const WEIGHTS: [(Self, u64); 9] = [
        (Self::OfVoters, 5),
        (Self::Interruption, 6),
        (Self::IsolatedLeader, 2),
        (Self::LostResponses, 1),
        (Self::LateBatch, 1),
        (Self::NudgedClock, 1),
        (Self::WrongClock, 1),
        (Self::WrongClockAtRestart, 1),
        (Self::AllClocksWrong, 1),
    ];

    /// Consecutive seeds begin with each fault in turn.
    pub(super) fn first_of(seed: u64) -> Self {
        Self::WEIGHTS[(seed % Self::WEIGHTS.len() as u64) as usize].0
    }

    pub(super) fn draw(rng: &mut Rng) -> Self {
        rng.weighted(&Self::WEIGHTS)
    }
}

/// What happens to forwarded requests and responses, besides random faults.
#[derive(Default)]
pub(super) enum Interception {
    #[default]
    Off,
    LosingResponses,
    /// The next batch that names [`SPARE`] will be held.
    Armed,
    Holding(usize, LinkId, Frame),
}

impl Cluster {
    pub(super) fn inject_database_fault(&mut self, fault: Fault) -> Checked {
        let at = self.draw_target();
        match fault {
            Fault::OfVoters => self.inject_fault(),
            Fault::Interruption => self.interrupt(at),
            Fault::IsolatedLeader => self.isolate_leader(),
            Fault::LostResponses => self.lose_responses(),
            Fault::LateBatch => self.delay_idle_pop(),
            Fault::NudgedClock => self.nudge_clock(at),
            Fault::WrongClock => self.set_clock_wrong(at),
            Fault::WrongClockAtRestart => self.restart_with_wrong_clock(),
            Fault::AllClocksWrong => self.set_all_clocks_wrong(),
        }
    }

    fn draw_target(&mut self) -> usize {
        if self.rng.chance(600) { self.leader() } else { self.rng.index(self.machines.len()) }
    }

    fn draw_other_than_leader(&mut self) -> usize {
        let others = self.machines.len() - 1;
        (self.leader() + 1 + self.rng.index(others)) % self.machines.len()
    }

    pub(super) fn interrupt_any(&mut self) -> Checked {
        let target = self.draw_target();
        self.interrupt(target)
    }

    /// A fault that loses no data, at a moment when batches are under way.
    fn interrupt(&mut self, at: usize) -> Checked {
        let faults: [(Inject, u64); 5] = [
            (Self::partition_around, 3),
            (Self::disturb_link, 2),
            (Self::pause, 2),
            (Self::crash, 3),
            (Self::crash_all, 1),
        ];
        self.run_until(200, |cluster| !cluster.connections.are_idle())?;
        self.run_within((0, 3 * self.settings.delay_ms_max))?;
        self.counts.faults += 1;
        self.rng.weighted(&faults)(self, at)
    }

    /// Lets the leader continue with its own clients while the others elect a successor. Some requests outlast their deadline.
    fn isolate_leader(&mut self) -> Checked {
        self.counts.faults += 1;
        let leader = self.leader();
        let partition = self.partition([leader].into());
        self.schedule_within((3_000, 12_000), Event::Heal(partition));
        if self.sees_certified(leader) {
            self.send_alone(leader, database(), |id| Request::new(format!("RPUSH queue {id}; ZADD scores {id} {id}")));
            self.send_alone(leader, database(), |_| Request::read_all());
        }
        self.run_within((0, 3_000))
    }

    /// Loses half of the leader's responses for a while, and waits for the retries.
    fn lose_responses(&mut self) -> Checked {
        self.counts.faults += 1;
        self.connections.interception = Interception::LosingResponses;
        self.run_within((1_500, 1_500))?;
        self.connections.interception = Interception::Off;
        self.connections.are_stopping = true;
        self.run_until(PROGRESS_MS, |cluster| cluster.connections.are_idle())?;
        self.connections.are_stopping = false;
        Ok(())
    }

    /// Starts or resumes the conversion, and runs until the leader has reserved the name.
    fn reserve_database(&mut self) -> Checked {
        self.administer_anywhere(Command::CertifyDatabase(database()));
        let is_reserved = |cluster: &Self| {
            let leader = cluster.process(cluster.leader());
            leader.is_some_and(|process| !database().is_active_active(process.replica.catalog()))
        };
        self.run_until(2_000, is_reserved).map(drop)
    }

    /// Cuts off a node that has passed the first barrier, and that writes before it learns of the reservation.
    pub(super) fn isolate_writer_in_conversion(&mut self) -> Checked {
        self.reserve_database()?;
        self.counts.faults += 1;
        let writer = self.draw_other_than_leader();
        let partition = self.partition([writer].into());
        self.schedule_within((500, 2_000), Event::Heal(partition));
        self.send_alone(writer, database(), |id| Request::new(format!("RPUSH queue {id}")));
        self.run_within((500, 500))
    }

    /// Starts or resumes the conversion, and disturbs or cancels it.
    pub(super) fn interrupt_conversion(&mut self) -> Checked {
        if self.rng.chance(800) {
            self.reserve_database()?;
        } else {
            self.administer_anywhere(Command::CertifyDatabase(database()));
        }
        self.run_within((0, 12 * self.settings.delay_ms_max))?;
        if self.rng.chance(300) {
            self.administer_anywhere(Command::CancelConversion(database()));
            return Ok(());
        }
        self.interrupt_any()
    }

    fn administer_anywhere(&mut self, command: Command) {
        let at = self.rng.index(self.machines.len());
        self.note(format_args!("node {} is asked for {command:?}", server_id(at)));
        self.administer(at, |tag| Input::Administer(tag, command, COMMAND_TIMEOUT_MS));
    }

    /// Sends a message, unless it is a forwarded request or response that a relay loses or delays.
    pub(in crate::certified) fn send_unreliably(&mut self, at: usize, link: LinkId, message: &PeerMessage) {
        let frame = Frame::Control(message.encode());
        let PeerMessage::Call(call) = message else { return self.send(at, link, frame) };
        let (CallBody::Forward(body) | CallBody::Forwarded(body)) = &call.body else {
            return self.send(at, link, frame);
        };
        let is_armed = matches!(self.connections.interception, Interception::Armed);
        let is_lossy = matches!(self.connections.interception, Interception::LosingResponses);
        if is_lossy && matches!(call.body, CallBody::Forwarded(_)) && self.rng.chance(500) {
            self.note(format_args!("FAULT the response to call {} of node {} is lost", call.id, call.to));
        } else if is_armed && body.windows(SPARE.len()).any(|bytes| bytes == SPARE.as_bytes()) {
            self.connections.interception = Interception::Holding(at, link, frame);
        } else if !self.rng.chance(self.faults.held_permille) {
            self.send(at, link, frame);
        } else if self.rng.chance(500) {
            self.note(format_args!("FAULT call {} from node {} is delayed", call.id, call.from));
            self.schedule_within(HELD_MS, Event::Resend(at, link, frame));
        } else {
            self.note(format_args!("FAULT call {} from node {} is lost", call.id, call.from));
        }
    }

    /// Delays the first copy of a pop until its retry has found the list empty, and an element has been pushed. A push at the
    /// same node takes over the slot of the pop's receipt.
    fn delay_idle_pop(&mut self) -> Checked {
        let at = self.draw_other_than_leader();
        if !self.sees_certified(at) {
            return Ok(());
        }
        self.note(format_args!("FAULT a batch of node {} is delayed", server_id(at)));
        self.counts.faults += 1;
        self.connections.are_stopping = true;
        self.connections.interception = Interception::Armed;
        self.send_alone(at, database(), |_| Request::new(format!("LPOP {SPARE}")));
        self.run_until(PROGRESS_MS, |cluster| cluster.connections.are_idle())?;
        let intercepted = std::mem::take(&mut self.connections.interception);
        let pusher = if self.rng.chance(500) { at } else { self.leader() };
        if let Interception::Holding(from, link, frame) = intercepted
            && self.sees_certified(pusher)
        {
            self.send_alone(pusher, database(), |id| Request::new(format!("RPUSH {SPARE} {id}")));
            self.run_until(PROGRESS_MS, |cluster| cluster.connections.are_idle())?;
            self.send(from, link, frame);
            self.run_within((200, 200))?;
        }
        self.connections.are_stopping = false;
        Ok(())
    }
}
