//! The adapter between client protocol 3 and the older protocols.
//!
//! [`Request`](crate::api::Request) and [`Response`](crate::api::Response) are frozen, so release 0.4 disguised its new
//! messages as old ones. A node uses those disguises for older clients and for the frozen types of its in-process API,
//! and a client uses them for older nodes.
//!
//! **Architecture Invariant:** only this module converts between a message and its disguise, and a new message gets none.
//!
//! Protocol 2 has these disguises:
//!
//! | protocol 3 | request in protocol 2 | response in protocol 2 |
//! |---|---|---|
//! | `Placements` | the command `ListPlacements` | a `Page` whose keys are `'A' 1` and one placement |
//! | `SizeLimit` | the command `GetSizeLimit` | a `KeyspaceStats` whose `bytes` are the limit, or 0 |
//! | `Invocations` | `Commands` with argument lists | `Replies` that contain encoded values |
//! | `Documents` | unchanged | the `Record` or `Page` without the conflicts |

mod errors;
mod redis;
mod reports;

pub(super) use errors::KnownErrors;
pub(super) use redis::{EncodedCommands, NotFromClients};
pub use redis::{batched_commands, forwarded_commands};
