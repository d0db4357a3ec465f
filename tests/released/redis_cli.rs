//! Repeats the `redis-cli -2 --json` commands that the fixtures have recorded, without that program.

use redis::Value as Reply;
use serde_json::Value;

use crate::support::Cluster;

/// Runs a command on node 1. The options `--user NAME --pass PASSWORD` or `-n DATABASE` can precede it.
pub(crate) fn run(cluster: &Cluster, arguments: &[String]) -> Value {
    let mut redis = cluster.redis(1);
    let command = match arguments {
        [option, user, _, password, command @ ..] if option == "--user" => {
            redis.expect(&format!("AUTH {user} {password}"), "OK");
            command
        }
        [option, database, command @ ..] if option == "-n" => {
            redis.expect(&format!("SELECT {database}"), "OK");
            command
        }
        command => command,
    };
    let reply = redis::Cmd::new().arg(command).query(&mut redis.0);
    to_json(reply.unwrap_or_else(|error| panic!("{command:?}: {error}")))
}

fn to_json(reply: Reply) -> Value {
    match reply {
        Reply::Nil => Value::Null,
        Reply::Int(number) => number.into(),
        Reply::BulkString(bytes) => String::from_utf8(bytes).expect("the recorded values are text").into(),
        Reply::Array(items) => items.into_iter().map(to_json).collect(),
        other => panic!("no fixture has a reply like {other:?}"),
    }
}
