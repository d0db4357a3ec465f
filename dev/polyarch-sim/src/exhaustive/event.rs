//! The events of an ordering, and their text form.

use std::fmt;
use std::str::FromStr;

use super::NODES;

/// An event on the three nodes.
///
/// Nodes and keys are identified by index. The order of the variants and their fields determines the least of
/// equivalent orderings. Fields that name nodes are declared in the order in which those nodes count as named.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Event {
    /// A client writes a key.
    Write {
        /// The node.
        at: usize,
        /// The key.
        key: usize,
        /// Whether the write puts a value. `false` deletes.
        puts: bool,
        /// What it replaces.
        context: Context,
        /// Whether the sync and the response follow immediately. Otherwise the write is still staged at the next event.
        is_synced: bool,
    },
    /// A node receives its missing write sets from another node's log.
    Feed {
        /// The receiver.
        to: usize,
        /// The sender.
        from: usize,
        /// How much is transferred.
        how: Feeding,
    },
    /// A node's process ends, and a new one starts on what remains on its disk.
    End {
        /// The node.
        at: usize,
        /// How the process ends.
        how: Ending,
    },
    /// A node writes a checkpoint, and prunes the absorb entries that it no longer needs.
    Checkpoint {
        /// The node.
        at: usize,
    },
    /// A node starts to fetch a snapshot, and the donor starts its scan.
    Walk {
        /// The receiver.
        to: usize,
        /// The donor.
        from: usize,
        /// The number of keys that the scan passes before the next event.
        keys: usize,
    },
    /// The rest of the snapshot arrives, and is merged while the store keeps running.
    Merge {
        /// The receiver.
        to: usize,
        /// The donor.
        from: usize,
    },
    /// The rest of the snapshot arrives, and is merged and installed.
    Join {
        /// The receiver.
        to: usize,
        /// The donor.
        from: usize,
    },
    /// All steps of a snapshot in one event.
    Snapshot {
        /// The receiver.
        to: usize,
        /// The donor.
        from: usize,
    },
}

/// What a client's write replaces.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Context {
    /// No context: whatever the node holds.
    Held,
    /// An empty context, which replaces nothing.
    Nothing,
    /// The values that the node returned before the key's last change.
    Stale,
    /// The current values on this node, which may be the node that accepts the write.
    ShownBy(usize),
}

/// How many of its missing write sets a node receives.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Feeding {
    /// All.
    Whole,
    /// One write set; then the link is lost.
    One,
    /// All, and they are still unsynced at the next event.
    Unsynced,
}

/// How a process ends, which determines what its disk keeps.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Ending {
    /// A power cut, which keeps only synced data.
    Cut,
    /// A kill between the log's write and its sync. All staged data remains, although a power cut could still lose it.
    Killed,
    /// The disk is restored to its initial image.
    SetBack,
}

impl Event {
    /// The nodes that the event changes or reads, one bit each. Events without a common node can be swapped without any
    /// effect.
    pub(super) fn nodes(self) -> u8 {
        self.named().into_iter().flatten().fold(0, |nodes, at| nodes | 1 << at)
    }

    /// The nodes that it names, in the order of its fields.
    pub(super) fn named(self) -> [Option<usize>; 2] {
        match self {
            Self::Write { at, context: Context::ShownBy(other), .. } => [Some(at), Some(other)],
            Self::Write { at, .. } | Self::End { at, .. } | Self::Checkpoint { at } => [Some(at), None],
            Self::Feed { to, from, .. }
            | Self::Walk { to, from, .. }
            | Self::Merge { to, from }
            | Self::Join { to, from }
            | Self::Snapshot { to, from } => [Some(to), Some(from)],
        }
    }

    /// All expressible events.
    fn all(keys: usize) -> Vec<Self> {
        let mut all = Vec::new();
        let contexts =
            [Context::Held, Context::Nothing, Context::Stale].into_iter().chain((0..NODES).map(Context::ShownBy));
        let contexts: Vec<Context> = contexts.collect();
        for at in 0..NODES {
            for key in 0..keys {
                for (puts, is_synced) in [(true, true), (false, true), (true, false), (false, false)] {
                    all.extend(contexts.iter().map(|context| Self::Write {
                        at,
                        key,
                        puts,
                        context: *context,
                        is_synced,
                    }));
                }
            }
            all.extend([Ending::Cut, Ending::Killed, Ending::SetBack].map(|how| Self::End { at, how }));
            all.push(Self::Checkpoint { at });
            for from in (0..NODES).filter(|from| *from != at) {
                let to = at;
                all.extend([Feeding::Whole, Feeding::One, Feeding::Unsynced].map(|how| Self::Feed { to, from, how }));
                all.extend((0..=keys).map(|keys| Self::Walk { to, from, keys }));
                all.extend([Self::Merge { to, from }, Self::Join { to, from }, Self::Snapshot { to, from }]);
            }
        }
        all
    }
}

fn node(at: usize) -> char {
    char::from(b'a' + at as u8)
}

fn key(key: usize) -> char {
    char::from(b'k' + key as u8)
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::Write { at, key: of, puts, context, is_synced } => {
                let verb = if puts { "puts" } else { "deletes" };
                write!(f, "{} {verb} {}", node(at), key(of))?;
                match context {
                    Context::Held => {}
                    Context::Nothing => write!(f, " beside")?,
                    Context::Stale => write!(f, " as once shown")?,
                    Context::ShownBy(by) => write!(f, " as {} shows", node(by))?,
                }
                f.write_str(if is_synced { "" } else { " unsynced" })
            }
            Self::Feed { to, from, how } => {
                write!(f, "{} <- {}", node(to), node(from))?;
                f.write_str(match how {
                    Feeding::Whole => "",
                    Feeding::One => " one",
                    Feeding::Unsynced => " unsynced",
                })
            }
            Self::End { at, how: Ending::Cut } => write!(f, "{} cut", node(at)),
            Self::End { at, how: Ending::Killed } => write!(f, "{} killed", node(at)),
            Self::End { at, how: Ending::SetBack } => write!(f, "{} set back", node(at)),
            Self::Checkpoint { at } => write!(f, "{} checkpoint", node(at)),
            Self::Walk { to, from, keys } => write!(f, "{} fetches {} of {}", node(to), keys, node(from)),
            Self::Merge { to, from } => write!(f, "{} merges {}", node(to), node(from)),
            Self::Join { to, from } => write!(f, "{} joins {}", node(to), node(from)),
            Self::Snapshot { to, from } => write!(f, "{} snapshot {}", node(to), node(from)),
        }
    }
}

impl FromStr for Event {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let found = Self::all(super::KEYS_MAX).into_iter().find(|event| event.to_string() == text);
        found.ok_or_else(|| format!("`{text}` is nothing that can happen"))
    }
}
