//! Records which generated events happened, so that a case can list and describe them.

use std::fmt;

use super::{Phase, World};
use crate::case::Step;
use crate::client_history::{Asked, Change, Over};

/// An event that a case can omit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Drawn {
    /// The n-th fault.
    Fault(u64),
    /// The n-th operator action.
    Act(u64),
    /// A step of a client.
    Step(Step),
}

/// Such an event that happened, or was due and had no target.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecordedEvent {
    /// The time.
    pub at_us: u64,
    /// The event.
    pub drawn: Drawn,
    /// The description.
    pub words: String,
}

impl fmt::Display for RecordedEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:>8}.{:03} ms  ", self.at_us / 1_000, self.at_us % 1_000)?;
        match self.drawn {
            Drawn::Fault(nth) => write!(f, "fault {nth}: {}", self.words),
            Drawn::Act(nth) => write!(f, "act {nth}: {}", self.words),
            Drawn::Step(step) => write!(f, "step {step}: {}", self.words),
        }
    }
}

impl World {
    /// Takes the omittable events since the last call, in order.
    pub fn take_happened(&mut self) -> Vec<RecordedEvent> {
        std::mem::take(&mut self.happened)
    }

    /// When all faults ended, if they have.
    pub fn healed_at_us(&self) -> Option<u64> {
        self.healed_at_us
    }

    /// The current virtual time.
    pub fn now_us(&self) -> u64 {
        self.now_us
    }

    pub(super) fn has_happened(&mut self, drawn: Drawn, words: String) {
        self.happened.push(RecordedEvent { at_us: self.now_us, drawn, words });
    }

    /// The step that a client is at.
    pub(super) fn step_of(&self, client: usize) -> Step {
        Step { client, step: self.streams.steps_drawn(client) }
    }

    /// Records the request of a client's step.
    pub(super) fn note_asked(&mut self, client: usize, asked: &Asked) {
        if self.phase == Phase::Safety {
            let node = self.nodes[self.clients[client].home].server_id;
            let words = format!("client {client} asks node {node} to {}", in_words(asked));
            self.has_happened(Drawn::Step(self.step_of(client)), words);
        }
    }
}

fn in_words(asked: &Asked) -> String {
    let change = |Change { key, put, over }: &Change| {
        let what = match put {
            Some(value) => format!("put {key} = {value}"),
            None => format!("delete {key}"),
        };
        match over {
            Over::Held => format!("{what} over what it holds"),
            Over::Nothing => format!("{what} over nothing"),
            Over::Shown(_) => format!("{what} over what a read had shown"),
        }
    };
    match asked {
        Asked::Get(key) => format!("get {key}"),
        Asked::Increment(key) => format!("add 1 to {key}"),
        Asked::Write(changes) => changes.iter().map(change).collect::<Vec<_>>().join(", "),
    }
}
