//! The Redis commands that a transfer sends to a node.

use std::fmt::Display;

use bytes::Bytes;
use polyarch_client::redis::{DatabaseId, Invocation, Value};
use polyarch_client::{Client, Error};

/// Runs commands atomically.
pub(crate) async fn run(client: &Client, database: DatabaseId, commands: Vec<Invocation>) -> Result<Vec<Value>, Error> {
    Ok(client.redis_call(database, commands).await?.values)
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
