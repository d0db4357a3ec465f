//! `polyarch keyspace strict`.

use clap::Args;
use polyarch_client::Client;

use crate::commands::announce;
use crate::failure::Failure;

/// Make a keyspace strict, so that a put in an mv keyspace does not even replace its writer's own puts
#[derive(Debug, Args)]
#[command(after_help = "\
By default, a put in an mv keyspace keeps the values of other writers, and replaces those of its own login and node. Two \
programs that share both look like one writer. In a strict mv keyspace, a put without --context always adds a sibling, and \
a delete without it is rejected, unless they have --replace or a condition.

In a strict keyspace of any kind, the HTTP headers If-Match and If-None-Match need `?local` for a \
key without an owner. `polyarch keyspace list` shows the setting.

The command waits until every member has the change. If a member does not respond, the change stands and the exit status \
is 5.

With --json: {\"gtid\", \"hlc\", \"token\"}; gtid and hlc are null if nothing changed.

Examples:
  polyarch keyspace strict carts
  polyarch keyspace strict carts --off")]
pub(crate) struct Strict {
    /// Keyspace name or id
    name: String,
    /// Let a write without a context replace its writer's own puts again
    #[arg(long)]
    off: bool,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

impl Strict {
    pub(super) async fn run(self, client: &Client) -> Result<(), Failure> {
        let session = client.session();
        announce(&session, &session.set_strict(&self.name, !self.off).await?, self.json).await
    }
}
