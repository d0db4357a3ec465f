//! The errors that 0.9.0 knows. Each substitute has the code, the outcome and the retry advice of its original.

use crate::api::causes::MemberObstacle;
use crate::api::{Refusal, WriteStop};

/// In the verb of [`Refusal::Forbidden`], before the placement.
const IN_THE_ROOT: &str = ", which is in the root, with a login of the placement ";

/// The error with a text in place of each part that 0.9.0 cannot read.
pub(in crate::api) fn substitute(refusal: Refusal) -> Refusal {
    fn as_text<T: From<String> + ToString>(cause: &T) -> T {
        cause.to_string().into()
    }
    match refusal {
        Refusal::Context(cause) => Refusal::Context(as_text(&cause)),
        Refusal::Document(cause) => Refusal::Document(as_text(&cause)),
        Refusal::FieldRules(cause) => Refusal::FieldRules(as_text(&cause)),
        Refusal::IdempotencyUnavailable(cause) => Refusal::IdempotencyUnavailable(as_text(&cause)),
        Refusal::InvalidRange(cause) => Refusal::InvalidRange(as_text(&cause)),
        Refusal::Malformed(cause) => Refusal::Malformed(as_text(&cause)),
        Refusal::Watch(cause) => Refusal::Watch(as_text(&cause)),
        Refusal::MemberChange { server_id, status, instead } => {
            Refusal::MemberChange { server_id, status, instead: as_text(&instead) }
        }
        Refusal::Forbidden { name, verb, placement: Some(placement) } => {
            let verb = format!("{verb}{IN_THE_ROOT}`{placement}`");
            Refusal::Forbidden { name, verb, placement: None }
        }
        Refusal::InBatch { cause, .. } => substitute(*cause),
        refusal => refusal,
    }
}

/// Restores the parts of an error on which its advice depends.
pub(super) fn restore(refusal: Refusal) -> Refusal {
    match refusal {
        Refusal::MemberChange { server_id, status, instead }
            if instead.to_string() == MemberObstacle::Voter.to_string() =>
        {
            Refusal::MemberChange { server_id, status, instead: MemberObstacle::Voter }
        }
        Refusal::Forbidden { name, verb, .. } => match verb.split_once(IN_THE_ROOT) {
            Some((verb, placement)) => Refusal::Forbidden {
                name,
                verb: verb.to_owned(),
                placement: Some(placement.trim_matches('`').to_owned()),
            },
            None => Refusal::Forbidden { name, verb, placement: None },
        },
        refusal => refusal,
    }
}

/// 0.9.0 reads the response to an inquiry as client protocol 6, which does not have these errors.
pub(in crate::api) fn for_inquiry(refusal: Refusal) -> Refusal {
    match refusal {
        Refusal::ClockBehind { .. } => {
            Refusal::Behind { missing: format!("no write, but it rejected the request ({refusal})") }
        }
        Refusal::Stuck => Refusal::WritesStopped(refusal.to_string()),
        Refusal::Restricted => Refusal::Topology(refusal.to_string()),
        refusal => refusal,
    }
}

/// A status of 0.9.0 has only the message.
pub(super) fn write_stop(message: &str) -> Option<WriteStop> {
    let beginnings = [
        ("this node has not yet received its cluster's data", WriteStop::NotJoined),
        ("this node's storage failed", WriteStop::StorageFailed),
        ("this node's disk is full", WriteStop::DiskFull),
    ];
    beginnings.into_iter().find(|(beginning, _)| message.starts_with(beginning)).map(|(_, stop)| stop)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::causes::{ContentsError, RequestError};
    use crate::api::{ClientResponse, WireLayout};

    #[test]
    fn a_cause_arrives_as_its_text_and_only_in_the_previous_layout() {
        for refusal in [Refusal::from(RequestError::IdCount { max: 3 }), ContentsError::SetTooLarge.into()] {
            let received = |layout| {
                let frame = ClientResponse { id: 1, result: Err(refusal.clone()) }.encode_as(layout);
                ClientResponse::decode(&frame).unwrap().result.unwrap_err()
            };
            assert_eq!(received(WireLayout::Current), refusal);
            let old = received(WireLayout::Previous);
            assert_ne!(old, refusal);
            assert_eq!((old.code(), old.to_string()), (refusal.code(), refusal.to_string()));
        }
    }

    #[test]
    fn the_errors_whose_advice_depends_on_a_field_get_it_back() {
        let status = crate::cluster::catalog::MemberStatus::Active;
        let voter = Refusal::MemberChange { server_id: 2, status, instead: MemberObstacle::Voter };
        let root = Refusal::Forbidden { name: "till".into(), verb: "read `k`".into(), placement: Some("eu".into()) };
        for refusal in [voter, root] {
            let frame = ClientResponse { id: 1, result: Err(refusal.clone()) }.encode_as(WireLayout::Previous);
            assert_eq!(ClientResponse::decode(&frame).unwrap().result, Err(refusal));
        }
    }

    #[test]
    fn an_inquiry_replaces_three_errors_and_keeps_their_meaning() {
        for refusal in [Refusal::ClockBehind { server_id: 2, behind_ms: 3 }, Refusal::Stuck, Refusal::Restricted] {
            let substitute = for_inquiry(refusal.clone());
            assert_ne!(substitute, refusal);
            assert_eq!((substitute.outcome(), substitute.retry_advice()), (refusal.outcome(), refusal.retry_advice()));
            assert!(substitute.to_string().contains(&refusal.to_string()), "{substitute}");
        }
    }
}
