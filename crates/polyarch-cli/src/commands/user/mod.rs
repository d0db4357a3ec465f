//! `polyarch user`: manage users, their permissions and their credentials.

mod logins;
pub(crate) mod password;
mod permissions;

use clap::{ArgGroup, Args, Subcommand};
use polyarch_client::{Error, Refusal, Session, UserChange, UserView};

use crate::commands::announce;
use crate::connection::ConnectionArguments;
use crate::coverage::note_if_root_only;
use crate::failure::Failure;
use crate::json::users::{NewTokenObject, UserObject};
use crate::signals::StopSignals;
use crate::terminal::{Output, moment, note, printable_line};
use permissions::Permissions;

/// Manage users, their permissions, tokens and passwords
#[derive(Debug, Args)]
#[command(after_help = "\
Users are replicated to all members, and have no access until it is granted. A user logs in to the Redis and HTTP gateways \
with a token or password, or connects with a client certificate of its name.

A grant belongs to a keyspace's name. The keyspace need not exist yet, and the grant does not follow a rename.

The role `admin` permits everything. The role `operate` permits `status`, `alarms`, `events`, `audit` and other \
diagnostics, which can name keys of any keyspace. It also permits cutting and healing links, setting the topology, \
and `quarantine retry`. Values still need grants.

For a user without a role, `status`, `keyspace list` and `doctor` note what they omit. `alarms`, `events`, `upgrade \
status` and `certify status` need the role `operate`.

A change waits until every member has it, and also applies to open connections and watches. If a member is \
unreachable, the command exits with status 5. The change stands, and that member enforces it after it reconnects. \
`polyarch events` lists the changes.

With --json, a change prints {\"gtid\", \"hlc\", \"token\"}, where \"token\" is a session token.

Example:
  polyarch user add shop --write carts --read products
  polyarch user token shop")]
pub(crate) struct User {
    #[command(subcommand)]
    action: Action,
    /// Print JSON
    #[arg(long, global = true)]
    json: bool,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Create a user
    #[command(
        after_help = "Examples:\n  polyarch user add cache --write 'redis-*'\n  polyarch user add ops --role admin"
    )]
    Add {
        /// 1 to 63 lower-case letters, digits, `.`, `_` and `-`
        name: String,
        #[command(flatten)]
        permissions: Permissions,
    },
    /// List users with their permissions and credentials
    #[command(after_help = "\
With --json, one line per user: {\"name\", \"role\", \"grants\": [{\"access\", \"keyspace\", \"prefix\"}], \
\"groups\", \"has_password\", \"tokens\": [{\"id\", \"label\", \"created_ms\"}]}

Example:
  polyarch user list")]
    List,
    /// Add grants or groups to a user, or set its role
    #[command(group = any_permission(), after_help = "Example:\n  polyarch user grant shop --read orders:eu/")]
    Grant {
        /// The user
        name: String,
        #[command(flatten)]
        permissions: Permissions,
    },
    /// Remove grants, groups or the role from a user
    #[command(group = any_permission(), after_help = "\
Name each grant exactly as it was granted. The command cannot exclude keys from a broader grant. To revoke a token, \
use `polyarch user token --revoke`.

Example:
  polyarch user revoke shop --read orders:eu/")]
    Revoke {
        /// The user
        name: String,
        #[command(flatten)]
        permissions: Permissions,
    },
    /// Create or revoke a token
    #[command(after_help = "\
Prints the new token, which cannot be retrieved later. With --json: {\"user\", \"id\", \"secret\"}

A token does not expire. Redis's AUTH without a name accepts the token of any user. With a pattern or a list in \
--placement, the command skips a user who already has a token with that --label.

Examples:
  polyarch user token shop --label web
  polyarch user token shop --revoke 5c1f09a2b7e4")]
    Token {
        /// The user
        name: String,
        /// Description of the new token
        #[arg(long, value_name = "TEXT")]
        label: Option<String>,
        /// Revoke the token with this id, from `polyarch user list`
        #[arg(long, value_name = "ID", conflicts_with = "label")]
        revoke: Option<String>,
    },
    /// Set or remove a password
    #[command(after_help = "\
Prompts for the password on a terminal, and otherwise reads the first line of standard input. A password has 8 to 1024 \
bytes. Changing it ends the access of connections that logged in with the old one. Redis's AUTH without a name accepts \
the password of a user named `default`.

After 10 wrong passwords for one user from one address, a node allows one attempt every 6 seconds, and rejects even \
the right password in between. Clients behind one proxy share an address. The limit reveals which names have a \
password. Logins with tokens are not limited.

Example:
  polyarch user password ops")]
    Password {
        /// The user
        name: String,
        /// Remove the password instead
        #[arg(long)]
        remove: bool,
    },
    /// Remove a user with its tokens and password
    #[command(after_help = "A role that [roles] gives to a certificate of the same name is not affected.\n\n\
        Example:\n  polyarch user remove shop")]
    Remove {
        /// The user
        name: String,
    },
    Top(logins::Top),
    /// Reject all JWTs of a subject, on every member and in every placement
    #[command(after_help = "Its open streams end before their next event.\n\nExample:\n  polyarch user block jwt:ada")]
    Block {
        /// `jwt:` and the claim `sub`
        login: String,
    },
    /// Accept the JWTs of a blocked subject again
    #[command(after_help = "Example:\n  polyarch user unblock jwt:ada")]
    Unblock {
        /// `jwt:` and the claim `sub`
        login: String,
    },
    /// List the blocked subjects
    #[command(after_help = "With --json, one line per subject: {\"name\"}\n\nExample:\n  polyarch user blocked")]
    Blocked,
}

impl User {
    pub(crate) fn reads_password(&self) -> bool {
        matches!(self.action, Action::Password { remove: false, .. })
    }

    pub(crate) fn run(self, connection: ConnectionArguments) -> Result<(), Failure> {
        let is_repeatable = connection.part.is_some();
        connection.run(async |connection| {
            if is_repeatable && self.action.is_done(&connection.client.users().await?) {
                note(match self.action {
                    Action::Token { .. } => "the user has such a token; a second one needs another --label",
                    _ => "already done, so nothing was changed",
                });
                return Ok(());
            }
            if matches!(self.action, Action::Remove { .. }) {
                note_if_root_only("a placement has its own users, so the removal covers", &connection.client).await;
            }
            // Without a handler, Ctrl-C at a password prompt would leave the terminal's echo off.
            let (mut signals, session) = (StopSignals::listen()?, connection.client.session());
            tokio::select! {
                result = self.action.run(&session, self.json) => result,
                signal = signals.next() => Err(Failure::stopped(signal, format_args!("interrupted by {}", signal.name()))),
            }
        })
    }
}

impl Action {
    /// Whether an earlier run for several placements has made the change.
    fn is_done(&self, users: &[UserView]) -> bool {
        let user = |name: &String| users.iter().find(|user| user.name == *name);
        match self {
            Self::Add { name, permissions } => user(name).is_some_and(|user| {
                user.role == permissions.role
                    && permissions.group.iter().all(|group| user.groups.contains(group))
                    && permissions.clone().grants().iter().all(|grant| user.grants.contains(grant))
            }),
            Self::Remove { name } => user(name).is_none(),
            Self::Token { name, label, revoke: None } => {
                let label = label.as_deref().unwrap_or_default();
                user(name).is_some_and(|user| user.tokens.iter().any(|token| token.label == label))
            }
            Self::Revoke { name, permissions } => user(name).is_some_and(|user| {
                (permissions.role.is_none() || user.role != permissions.role)
                    && !permissions.group.iter().any(|group| user.groups.contains(group))
                    && !permissions.clone().grants().iter().any(|grant| user.grants.contains(grant))
            }),
            _ => false,
        }
    }

    /// Groups have records of their own, and change in a second write.
    fn group_change(&self) -> Option<UserChange> {
        let groups = |permissions: &Permissions| Some(permissions.group.clone()).filter(|groups| !groups.is_empty());
        match self {
            Self::Add { permissions, .. } | Self::Grant { permissions, .. } => {
                groups(permissions).map(UserChange::Join)
            }
            Self::Revoke { permissions, .. } => groups(permissions).map(UserChange::Leave),
            _ => None,
        }
    }

    async fn run(self, session: &Session, json: bool) -> Result<(), Failure> {
        let mut groups = self.group_change();
        let (name, change) = match self {
            Self::Top(top) => return top.run(session, json).await,
            Self::Block { login } => return logins::set_blocked(session, &login, true, json).await,
            Self::Unblock { login } => return logins::set_blocked(session, &login, false, json).await,
            Self::Blocked => return logins::print_blocked(session, json).await,
            Self::List => return print_users(&session.users().await?, json),
            Self::Token { name, label, revoke: None } => {
                return create_token(session, &name, &label.unwrap_or_default(), json).await;
            }
            Self::Token { name, revoke: Some(id), .. } => (name, UserChange::RevokeToken { id }),
            Self::Add { name, permissions: it } => (name, UserChange::Add { role: it.role, grants: it.grants() }),
            Self::Grant { name, permissions: it } => (name, UserChange::Grant { role: it.role, grants: it.grants() }),
            Self::Revoke { name, permissions: it } => (name, UserChange::Revoke { role: it.role, grants: it.grants() }),
            Self::Password { name, remove: true } => (name, UserChange::SetPassword(None)),
            Self::Password { name, .. } => (name, UserChange::SetPassword(Some(password::read().await?))),
            Self::Remove { name } => (name, UserChange::Remove),
        };
        let is_empty = match &change {
            UserChange::Grant { role, grants } | UserChange::Revoke { role, grants } => {
                role.is_none() && grants.is_empty()
            }
            _ => false,
        };
        let first = groups.take_if(|_| is_empty).unwrap_or(change);
        let mut written = session.change_user(&name, first).await.map_err(with_hint)?;
        if let Some(groups) = groups {
            let failed = |error| with_hint(error).after("the user was changed, except for its groups");
            written = session.change_user(&name, groups).await.map_err(failed)?;
        }
        announce(session, &written, json).await?;
        if json {
            return Ok(());
        }
        // The result shows, for example, that a broader grant remains after a revocation.
        let mut users = session.users().await.map_err(|error| Failure::from(error).after("the change succeeded"))?;
        users.retain(|user| user.name == name);
        print_users(&users, false)
    }
}

/// Prints the token before it waits for the members, so that a failed wait does not lose it.
async fn create_token(session: &Session, user: &str, label: &str, json: bool) -> Result<(), Failure> {
    let (token, mut output) = (session.create_token(user, label).await.map_err(with_hint)?, Output::stdout());
    match json {
        true => output.json(&NewTokenObject { user, id: &token.id, secret: token.secret.expose() })?,
        false => output.line(token.secret.expose())?,
    }
    output.flush()?;
    if !json {
        note(&format!("store this token now, because it cannot be shown again; its id is {}", token.id));
    }
    announce(session, &token.written, false).await
}

fn print_users(users: &[UserView], json: bool) -> Result<(), Failure> {
    let mut output = Output::stdout();
    for user in users {
        match json {
            true => output.json(&UserObject::from(user))?,
            false => lines(user).iter().try_for_each(|line| output.line(printable_line(line.trim_end())))?,
        }
    }
    output.flush()
}

fn lines(user: &UserView) -> Vec<String> {
    let mut lines = vec![user.name.clone()];
    lines.extend(user.role.map(|role| format!("  role      {}", role.as_str())));
    lines.extend(user.grants.iter().map(|grant| format!("  grant     {}", permissions::describe(grant))));
    if lines.len() == 1 {
        lines.push("  no access".to_owned());
    }
    lines.extend(user.groups.iter().map(|group| format!("  group     {group}")));
    lines.extend(user.has_password.then(|| "  password  set".to_owned()));
    lines
        .extend(user.tokens.iter().map(|it| format!("  token     {}  {}  {}", it.id, moment(it.created_ms), it.label)));
    lines
}

fn any_permission() -> ArgGroup {
    ArgGroup::new("any").args(["role", "read", "write", "group"]).multiple(true).required(true)
}

fn with_hint(error: Error) -> Failure {
    let hint = match error.refusal() {
        Some(Refusal::NoSuchUser(_)) => "`polyarch user list` shows the users, and `polyarch user add` creates one",
        Some(Refusal::NoSuchToken(_)) => "`polyarch user list` shows the ids of tokens",
        Some(Refusal::UserExists(_)) => "`polyarch user grant` adds permissions to an existing user",
        _ => return error.into(),
    };
    Failure::from(error).hint(hint)
}
