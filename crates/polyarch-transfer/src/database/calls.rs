//! The Redis commands that a transfer sends to a node.

use std::fmt::Display;

use bytes::Bytes;
use polyarch_client::redis::{DatabaseId, Invocation, Value};
use polyarch_client::{Client, Error, Refusal};
use polyarch_redis::to_typed;

/// Runs commands atomically. A node of release 0.3 receives their typed form.
pub(crate) async fn run(client: &Client, database: DatabaseId, commands: Vec<Invocation>) -> Result<Vec<Value>, Error> {
    let refusal = match client.redis_call(database, commands.clone()).await {
        Err(refusal @ Error::Refused(Refusal::UpgradeNotFinished { .. })) => refusal,
        result => return Ok(result?.values),
    };
    // The time serves only to detect an overflow, and the node repeats that check.
    let typed: Option<(Vec<_>, Vec<_>)> = commands.iter().map(|command| to_typed(command, 0)).collect();
    let (commands, shapes) = typed.ok_or(refusal)?;
    let replies = client.redis(database, commands).await?.replies;
    Ok(shapes.iter().zip(replies).map(|(shape, reply)| shape.apply(reply)).collect())
}

/// Its arguments are commands, each after its number of words. The last command sets the deadline.
const EXPIRE_IF_CREATED: &str = "\
local is_new = redis.call('exists', KEYS[1]) == 0
local replies = {}
local at = 1
while at <= #ARGV do
    local last = at + ARGV[at]
    if last < #ARGV then
        replies[#replies + 1] = redis.pcall(unpack(ARGV, at + 1, last))
    elseif is_new then
        redis.call(unpack(ARGV, at + 1, last))
    end
    at = last + 1
end
return replies";

/// A script that runs `commands`, and then `expire` if they have created the key. Its reply is an array of their replies.
pub(super) fn expire_if_created(key: &Bytes, commands: &[Invocation], expire: &Invocation) -> Invocation {
    let mut words = vec![Bytes::from("eval"), EXPIRE_IF_CREATED.into(), "1".into(), key.clone()];
    for command in commands.iter().chain([expire]) {
        words.push(text(command.words().len()));
        words.extend_from_slice(command.words());
    }
    Invocation::new(words).expect("`EVAL` has a script and a key")
}

/// `name` can include a subcommand.
pub(super) fn invocation(name: &'static str, key: &Bytes, arguments: impl IntoIterator<Item = Bytes>) -> Invocation {
    let words = name.split(' ').map(Bytes::from).chain([key.clone()]).chain(arguments);
    Invocation::new(words).expect("a transfer sends known commands with enough arguments")
}

pub(super) fn text(argument: impl Display) -> Bytes {
    argument.to_string().into()
}
