//! Redis requests: as bytes for the gateway's parser, and as commands for a replica.

use bytes::{Bytes, BytesMut};
use polyarch_model::api::redis::{Commands, DatabaseId, Mode};
use polyarch_redis::{Command, ExpireIf, Expiry, KeyFilter, Operation, Page, SetOperator};
use polyarch_resp::{Parser, ProtocolError, RequestLimits};

use crate::script::Script;

/// An upper bound of what the parser needs for an argument or a header, in addition to the argument's bytes.
const OVERHEAD_BYTES: usize = 64;

/// An input is two limits, the size of a read, and what a client sends. Requests and errors do not depend on how the
/// bytes are split, the limits hold, and a request that is sent again as an array is the same.
pub fn resp_requests(data: &[u8]) {
    let (mut script, mut limits) = (Script::new(data), RequestLimits::AUTHENTICATED);
    (limits.arguments_max, limits.bytes_max) = (script.byte().into(), script.byte().into());
    let (read_bytes, input) = (2 + usize::from(script.byte()), script.rest());
    let whole = parse(input, usize::MAX, limits);
    assert_eq!(parse(input, 1, limits), whole);
    assert_eq!(parse(input, read_bytes, limits), whole);
    for request in whole.0 {
        assert!((1..=limits.arguments_max).contains(&request.len()));
        assert!(request.iter().map(Bytes::len).sum::<usize>() <= limits.bytes_max);
        let mut array = format!("*{}\r\n", request.len()).into_bytes();
        for argument in &request {
            array.extend([format!("${}\r\n", argument.len()).as_bytes(), argument, b"\r\n"].concat());
        }
        assert_eq!(parse(&array, usize::MAX, limits), (vec![request], None));
    }
}

fn parse(input: &[u8], read_bytes: usize, limits: RequestLimits) -> (Vec<Vec<Bytes>>, Option<ProtocolError>) {
    let (mut parser, mut buffer, mut requests) = (Parser::default(), BytesMut::new(), Vec::new());
    for read in input.chunks(read_bytes) {
        buffer.extend_from_slice(read);
        while let Some(result) = parser.parse(&mut buffer, limits).transpose() {
            match result {
                Ok(request) => requests.push(request),
                Err(error) => return (requests, Some(error)),
            }
        }
        assert!(buffer.len() + parser.memory_bytes() <= limits.bytes_max + (limits.arguments_max + 1) * OVERHEAD_BYTES);
    }
    (requests, None)
}

/// A few commands on a few keys, including forms that the gateway never sends.
pub(super) fn commands(script: &mut Script<'_>) -> Commands {
    let modes = [Mode::Single, Mode::Single, Mode::Transaction, Mode::Watched, Mode::Watch, Mode::WatchMore];
    let mode = modes[script.below(modes.len())];
    Commands::of(mode, (0..script.below(4)).map(|_| (DatabaseId::default(), command(script).to_invocation())).collect())
}

fn command(script: &mut Script<'_>) -> Command {
    match script.below(14) {
        0 => Command::Delete(names(script)),
        1 => Command::Rename { keys: [name(script), name(script)], if_absent: script.coin() },
        2 => Command::Combine(SetOperator::Difference, names(script)),
        3 => Command::Flush { after: script.coin().then(|| name(script)) },
        4 => {
            let pattern = Some(Bytes::copy_from_slice(script.chunk(6)));
            let filter = KeyFilter { pattern, of: None, prefixes: Some(names(script)) };
            Command::Scan(filter.into(), Page { after: Some(name(script)), count: script.any_number() as u32 })
        }
        _ => Command::Key(name(script), operation(script)),
    }
}

fn operation(script: &mut Script<'_>) -> Operation {
    let number = script.any_number() as i64;
    match script.below(9) {
        0 => Operation::Append(name(script)),
        1 => Operation::Increment(number),
        2 => Operation::IncrementField(name(script), number),
        3 => Operation::RemoveFields(names(script)),
        4 => Operation::AddMembers(names(script)),
        5 => Operation::RemoveMembers(names(script)),
        6 => Operation::Expire(Expiry::In(number), ExpireIf::default()),
        7 => Operation::GetRange(number, script.any_number() as i64),
        _ => Operation::TimeToLive,
    }
}

fn name(script: &mut Script<'_>) -> Bytes {
    ["a", "", "\0", "1"][script.below(4)].into()
}

fn names(script: &mut Script<'_>) -> Vec<Bytes> {
    (0..script.below(3)).map(|_| name(script)).collect()
}
