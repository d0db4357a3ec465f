//! The table of all commands: those of the gateway, and the data commands of [`polyarch_redis`].

use std::sync::LazyLock;

use bytes::Bytes;
use polyarch_model::replication::pubsub::SubscriptionKind;
use polyarch_redis::{Arguments, ErrorReply, Invocation, Value, check_arity, command_named, commands, echoed};

use crate::monitor::slowlog;
use crate::session::info::info;
use crate::session::sentinel::{role, sentinel};
use crate::session::server::{self, Client};

#[derive(Clone, Copy)]
pub(crate) struct Spec {
    pub(crate) name: &'static str,
    /// The number of arguments including the name, or the negative minimum.
    pub(crate) arity: i64,
    pub(crate) handler: Handler,
}

#[derive(Clone, Copy)]
pub(crate) enum Handler {
    /// The node runs this data command.
    Data(&'static polyarch_redis::Spec, Databases),
    /// The gateway replies by itself.
    Local(fn(&mut Client, Arguments<'_>) -> Result<Value, ErrorReply>),
    /// The command runs when all earlier ones of its connection have replies, unless it is part of a transaction.
    Control(Control),
}

/// The databases in which a data command runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Databases {
    Selected,
    All,
}

impl Databases {
    /// Makes a request an invocation of `data`. It gets that command's name, by which another member decodes it.
    pub(crate) fn invoke(
        self,
        data: &'static polyarch_redis::Spec,
        mut request: Vec<Bytes>,
    ) -> Result<Invocation, ErrorReply> {
        if self == Self::All {
            request[0] = data.name.into();
        }
        data.invoke(request)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Control {
    Auth,
    Hello,
    Quit,
    Reset,
    Multi,
    Exec,
    Discard,
    Watch,
    Unwatch,
    Wait,
    Token,
    After,
    Explain,
    PubSub(PubSub),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PubSub {
    Subscribe(SubscriptionKind),
    Unsubscribe(SubscriptionKind),
    /// `PUBSUB`.
    Count,
}

/// Sorted by name.
pub(crate) static COMMANDS: LazyLock<Vec<Spec>> = LazyLock::new(|| {
    use self::Control::*;
    use Handler::{Control, Data, Local};
    let flush = command_named(b"flushdb").expect("it is a data command");
    let mut all = vec![
        spec("auth", -2, Control(Auth)),
        spec("client", -2, Local(server::client)),
        spec("command", -1, Local(server::command)),
        spec("config", -2, Local(server::config)),
        spec("discard", 1, Control(Discard)),
        spec("echo", 2, Local(|_, a| Ok(Value::Bulk(a.at(1))))),
        spec("exec", 1, Control(Exec)),
        spec("flushall", flush.arity, Data(flush, Databases::All)),
        spec("hello", -1, Control(Hello)),
        spec("info", -1, Local(info)),
        spec("latency", -2, Local(slowlog::latency)),
        spec("multi", 1, Control(Multi)),
        spec("ping", -1, Local(server::ping)),
        spec("polyarch.after", 3, Control(After)),
        spec("polyarch.explain", 2, Control(Explain)),
        spec("polyarch.token", 1, Control(Token)),
        spec("quit", -1, Control(Quit)),
        spec("reset", 1, Control(Reset)),
        spec("role", 1, Local(role)),
        spec("select", 2, Local(server::select)),
        spec("sentinel", -2, Local(sentinel)),
        spec("slowlog", -2, Local(slowlog::slowlog)),
        spec("time", 1, Local(server::time)),
        spec("unwatch", 1, Control(Unwatch)),
        spec("wait", 3, Control(Wait)),
        spec("waitaof", 4, Control(Wait)),
        spec("watch", -2, Control(Watch)),
    ];
    all.extend(pubsub_commands());
    all.extend(commands().iter().map(|data| spec(data.name, data.arity, Data(data, Databases::Selected))));
    all.sort_unstable_by_key(|spec| spec.name);
    all
});

/// The [`prefix`] of each name in [`COMMANDS`]. A search compares these instead of the names.
static PREFIXES: LazyLock<Vec<u64>> =
    LazyLock::new(|| COMMANDS.iter().map(|spec| prefix(spec.name.as_bytes())).collect());

impl Spec {
    pub(crate) fn named(name: &[u8]) -> Option<&'static Self> {
        let wanted = prefix(name);
        let first = PREFIXES.partition_point(|other| *other < wanted);
        let count = PREFIXES[first..].iter().take_while(|other| **other == wanted).count();
        COMMANDS[first..first + count].iter().find(|spec| spec.name.as_bytes().eq_ignore_ascii_case(name))
    }

    /// The command of a request, if the request has a valid number of arguments.
    pub(crate) fn of(request: &[Bytes]) -> Result<&'static Self, ErrorReply> {
        let unknown = || {
            ErrorReply::new(format_args!(
                "unknown command '{}'. COMMAND LIST shows what Polyarch supports",
                echoed(&request[0])
            ))
        };
        let spec = Self::named(&request[0]).ok_or_else(unknown)?;
        check_arity(spec.name, spec.arity, request.len()).map(|()| spec)
    }
}

/// The first eight bytes of a name in lower case, as a number that sorts like them.
fn prefix(name: &[u8]) -> u64 {
    let mut bytes = [0; 8];
    for (lower, byte) in bytes.iter_mut().zip(name) {
        *lower = byte.to_ascii_lowercase();
    }
    u64::from_be_bytes(bytes)
}

fn pubsub_commands() -> [Spec; 7] {
    use SubscriptionKind::{Channel, Pattern, Shard};
    [
        ("psubscribe", -2, PubSub::Subscribe(Pattern)),
        ("pubsub", -2, PubSub::Count),
        ("punsubscribe", -1, PubSub::Unsubscribe(Pattern)),
        ("ssubscribe", -2, PubSub::Subscribe(Shard)),
        ("subscribe", -2, PubSub::Subscribe(Channel)),
        ("sunsubscribe", -1, PubSub::Unsubscribe(Shard)),
        ("unsubscribe", -1, PubSub::Unsubscribe(Channel)),
    ]
    .map(|(name, arity, command)| spec(name, arity, Handler::Control(Control::PubSub(command))))
}

const fn spec(name: &'static str, arity: i64, handler: Handler) -> Spec {
    Spec { name, arity, handler }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_is_found_by_its_whole_name_in_any_case() {
        let found = |name: &str| Spec::named(name.as_bytes()).map(|spec| spec.name);
        for spec in COMMANDS.iter() {
            assert_eq!(found(spec.name), Some(spec.name));
            assert_eq!(found(&spec.name.to_uppercase()), Some(spec.name));
            assert_eq!(found(&format!("{}\0", spec.name)), None);
        }
        assert_eq!(["", "se", "polyarch", "~"].map(found), [None; 4]);
    }
}
