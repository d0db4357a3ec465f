//! The open connections, for `CLIENT LIST` and `CLIENT INFO`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Instant;

use parking_lot::Mutex;
use polyarch_redis::{Arguments, ErrorReply, Value, echoed};

use crate::session::server::Client;

/// By id.
#[derive(Default)]
pub(crate) struct Clients(Mutex<BTreeMap<i64, Arc<Mutex<Activity>>>>);

/// What a connection is doing.
pub(super) struct Activity {
    /// A copy of its settings.
    pub(super) client: Client,
    /// The latest command, and when it began.
    pub(super) command: &'static str,
    pub(super) at: Instant,
    /// The number of commands since `MULTI`.
    pub(super) queued: Option<usize>,
    pub(super) is_blocked: bool,
    /// The numbers of channels, patterns and shard channels.
    pub(super) subscriptions: [usize; 3],
}

impl Clients {
    pub(super) fn add(&self, client: &Client) -> Arc<Mutex<Activity>> {
        let activity = Arc::new(Mutex::new(Activity {
            client: client.clone(),
            command: "NULL",
            at: client.since,
            queued: None,
            is_blocked: false,
            subscriptions: [0; 3],
        }));
        self.0.lock().insert(client.id, activity.clone());
        activity
    }

    pub(super) fn remove(&self, id: i64) {
        self.0.lock().remove(&id);
    }
}

impl Activity {
    fn is_subscribed(&self) -> bool {
        self.subscriptions != [0; 3]
    }

    fn line(&self, client: &Client, command: &str) -> String {
        let Client { id, peer, local, name, library, library_version, .. } = client;
        let [channels, patterns, shard_channels] = self.subscriptions;
        let flags = [(self.is_subscribed(), 'P'), (self.queued.is_some(), 'x'), (self.is_blocked, 'b')];
        let flags: String = flags.into_iter().filter_map(|(is_set, flag)| is_set.then_some(flag)).collect();
        format!(
            "id={id} addr={peer} laddr={local} name={name} age={} idle={} flags={} db={} sub={channels} psub={patterns} \
             ssub={shard_channels} multi={} cmd={command} user={} resp={} lib-name={library} lib-ver={library_version}\n",
            client.since.elapsed().as_secs(),
            self.at.elapsed().as_secs(),
            if flags.is_empty() { "N" } else { &flags },
            client.database.index(),
            self.queued.map_or(-1, |queued| queued as i64),
            client.user().replace(char::is_whitespace, "_"),
            client.protocol(),
        )
    }
}

pub(crate) fn info(client: &Client) -> Value {
    let own = client.gateway.monitoring.clients.0.lock().get(&client.id).cloned();
    Value::Text(own.map(|own| own.lock().line(client, "client|info")).unwrap_or_default())
}

pub(crate) fn list(client: &Client, arguments: Arguments<'_>) -> Result<Value, ErrorReply> {
    match (arguments.keyword(2).as_str(), &arguments.all[2..]) {
        (_, []) => Ok(lines(client, |_| true)),
        ("type", [_, name]) => match arguments.keyword(3).as_str() {
            "normal" => Ok(lines(client, |activity| !activity.is_subscribed())),
            "pubsub" => Ok(lines(client, Activity::is_subscribed)),
            // Members do not replicate through the gateway.
            "master" | "replica" | "slave" => Ok(Value::Text(String::new())),
            _ => Err(ErrorReply::new(format_args!("Unknown client type '{}'", echoed(name)))),
        },
        ("id", [_, _, ..]) => {
            let ids: Result<BTreeSet<i64>, _> =
                (3..arguments.all.len()).map(|index| arguments.integer(index)).collect();
            let ids = ids.map_err(|_| ErrorReply::new("Invalid client ID"))?;
            Ok(lines(client, |activity| ids.contains(&activity.client.id)))
        }
        _ => Err(ErrorReply::SYNTAX),
    }
}

/// Only an operator sees the connections of other users.
fn lines(client: &Client, is_selected: impl Fn(&Activity) -> bool) -> Value {
    let is_operator = client.is_operator();
    let all: Vec<_> = client.gateway.monitoring.clients.0.lock().values().cloned().collect();
    let mut text = String::new();
    for activity in all.iter().map(|activity| activity.lock()).filter(|activity| is_selected(activity)) {
        if activity.client.id == client.id {
            text += &activity.line(client, "client|list");
        } else if activity.client.placement() == client.placement()
            && (is_operator || activity.client.identity() == client.identity())
        {
            text += &activity.line(&activity.client, activity.command);
        }
    }
    Value::Text(text)
}
