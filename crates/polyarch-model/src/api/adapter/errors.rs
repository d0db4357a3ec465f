//! The substitutes for errors that an older client cannot decode.
//!
//! A substitute makes the client conclude the same about the request's effect and about a retry. Where it can, it also
//! carries the text of the original.
//!
//! A node sends the errors that the protocol of the connection has. On protocol 2, it also sends the errors 82 to 90 if
//! the client is of release 0.4.0. The node knows that on `polyarch-placement-client/2`, and on a stream that has
//! carried argument lists or a command from `SetSizeLimit` on.
//!
//! A few errors have a substitute of their own, which their documentation names. The node replaces any other error
//! according to its meaning:
//!
//! | meaning | on protocol 1 | on later protocols |
//! |---|---|---|
//! | It may have had an effect. | `StorageFailed` | `VoterChange` if a repetition finishes it, else `StorageFailed` |
//! | A retry would fail again. | `Context` | `Topology`, or `DeleteTooLarge` for `CertifiedDeleteTooLarge` |
//! | A later retry can succeed. | `Context` | `OwnerUnavailable`, with the node as the owner |
//! | Any node can accept a retry. | `NotJoined` | `NotJoined` |
//! | Another node can accept a retry. | `Behind` | `Behind` |

use crate::api::admin::Command;
use crate::api::{Refusal, RefusalOutcome, Request, RetryAdvice};
use crate::codec;

/// The errors that a client can decode: the variants of [`Refusal`] before this number.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::api) struct KnownErrors(u32);

impl KnownErrors {
    const OF_0_2: Self = Self(37);
    const OF_0_3: Self = Self(82);
    const OF_0_4: Self = Self(91);
    /// Release 0.5 added no error.
    const OF_0_5: Self = Self::OF_0_4;
    const OF_0_6: Self = Self(93);
    const OF_0_7: Self = Self(94);
    const OF_0_8: Self = Self(98);
    const ALL: Self = Self(u32::MAX);

    /// What every client of a connection knows. Releases 0.3 and 0.4 share protocol 2, but only 0.4 has placements.
    pub(in crate::api) fn of(version: u8, is_placed: bool) -> Self {
        match version {
            ..2 => Self::OF_0_2,
            2 if is_placed => Self::OF_0_4,
            2 => Self::OF_0_3,
            3 => Self::OF_0_5,
            4 => Self::OF_0_6,
            5 => Self::OF_0_7,
            6 => Self::OF_0_8,
            7.. => Self::ALL,
        }
    }

    /// A request that only 0.4 has identifies its client. That client needs the real errors, for example to follow a
    /// conversion.
    pub(in crate::api) fn learn(&mut self, request: &Request) {
        if *self == Self::OF_0_3 && is_of_0_4(request) {
            *self = Self::OF_0_4;
        }
    }

    /// The error, or its substitute. `server_id` is that of the responding node.
    pub(in crate::api) fn adapt(self, refusal: Refusal, server_id: u32) -> Refusal {
        if self.includes(&refusal) {
            refusal
        } else if let Refusal::Query { fault, cause } = refusal {
            fault.because(cause)
        } else if self == Self::OF_0_2 {
            refusal.for_version_1()
        } else if let Refusal::Guarded(violation) = refusal {
            Refusal::Forbidden { verb: violation.action(), name: violation.login }
        } else if let Refusal::Outdated { keyspace, key, dots, .. } = refusal {
            Refusal::Changed { keyspace, key, dots }
        } else {
            for_version_2(&refusal, server_id)
        }
    }

    fn includes(self, refusal: &Refusal) -> bool {
        postcard::take_from_bytes::<u32>(&codec::encode_unframed(refusal)).is_ok_and(|(variant, _)| variant < self.0)
    }
}

impl Refusal {
    /// The nearest error that a client of protocol 1 can decode.
    #[must_use]
    pub fn for_version_1(self) -> Self {
        match (&self, self.retry_advice()) {
            _ if KnownErrors::OF_0_2.includes(&self) => self,
            (Self::Query { fault, cause }, _) => fault.because(cause),
            (Self::Stuck, _) => Self::WritesStopped(self.to_string()),
            // It is the only error of protocol 1 after which a request may have had an effect.
            (Self::OutcomeUnknown { owner }, _) => {
                Self::StorageFailed(format!("no response from the owner, member {owner}"))
            }
            (Self::Undecided, _) => Self::StorageFailed("no quorum confirmed the write".to_owned()),
            _ if self.outcome() != RefusalOutcome::NoEffect => Self::StorageFailed(self.to_string()),
            // The client returns both kinds to its caller. That variant prints its text unchanged.
            (_, RetryAdvice::Never | RetryAdvice::Later) => Self::Context(self.to_string()),
            (_, RetryAdvice::AnyNode) => Self::NotJoined,
            _ => elsewhere(&self),
        }
    }
}

fn for_version_2(refusal: &Refusal, server_id: u32) -> Refusal {
    let text = refusal.to_string();
    match (refusal.outcome(), refusal.retry_advice()) {
        _ if *refusal == Refusal::CertifiedDeleteTooLarge => Refusal::DeleteTooLarge,
        _ if *refusal == Refusal::Stuck => Refusal::WritesStopped(text),
        (RefusalOutcome::Partial, _) => Refusal::VoterChange(text),
        (RefusalOutcome::Unknown | RefusalOutcome::Applied, _) => Refusal::StorageFailed(text),
        // It prints its text unchanged. `Context` does too, but a transaction of these clients would start again.
        (_, RetryAdvice::Never) => Refusal::Topology(text),
        (_, RetryAdvice::Later) => Refusal::OwnerUnavailable { owner: server_id, reason: text },
        (_, RetryAdvice::AnyNode) => Refusal::NotJoined,
        _ => elsewhere(refusal),
    }
}

/// An error with a text that makes every released client try the other nodes.
fn elsewhere(refusal: &Refusal) -> Refusal {
    Refusal::Behind { missing: format!("no write, but it rejected the request ({refusal})") }
}

fn is_of_0_4(request: &Request) -> bool {
    match request {
        Request::Commands(commands) => commands.typed().is_none(),
        Request::Administer { command, .. } => matches!(
            command,
            Command::SetSizeLimit { .. }
                | Command::GetSizeLimit { .. }
                | Command::CertifyDatabase(_)
                | Command::CancelConversion(_)
                | Command::ContinueConversion(_)
                | Command::CreatePlacement(_)
                | Command::ErasePlacement { .. }
                | Command::ListPlacements
                | Command::Advertise { .. }
        ),
        _ => false,
    }
}
