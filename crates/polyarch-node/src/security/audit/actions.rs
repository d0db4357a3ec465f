//! The requests that are audited, and their description.
//!
//! **Architecture Invariant:** a description names its arguments one by one, so that no secret, value or source of a rule
//! gets into it. Users' text is formatted with `{:?}`, which quotes and escapes it.

// A new request, command or change of a user must be named here, as audited or not.
#![deny(clippy::wildcard_enum_match_arm)]

use std::collections::BTreeSet;
use std::fmt::{self, Display, Write as _};

use polyarch_model::api::admin::Command;
use polyarch_model::api::redis::{Commands, DatabaseId, Mode};
use polyarch_model::api::users::{Grant, Role, UserChange};
use polyarch_model::api::{Admin, Read, Report, Request, Write};
use polyarch_model::cluster::catalog::{FieldRule, MemberChange};

use super::Category;

/// A longer description is truncated.
const DETAIL_BYTES_MAX: usize = 1_000;
const TOKEN_ID_CHARS: usize = 12;

/// An audited request.
pub(crate) struct Action {
    pub(crate) name: &'static str,
    pub(crate) detail: String,
    pub(crate) category: Category,
}

macro_rules! action {
    ($name:expr, $($detail:tt)+) => {
        Action { name: $name, detail: bounded(format_args!($($detail)+)), category: Category::Changes }
    };
}

impl Action {
    /// `None` for a request that is not audited.
    #[inline]
    pub(crate) fn of(request: &Request) -> Option<Self> {
        match request {
            Request::Read(Read::Report(Report::Sites(request))) => {
                let (member, command) = request.relayed_command()?;
                of_command(&command).map(|action| action!(action.name, "member {member} {}", action.detail))
            }
            Request::Read(_) | Request::Write(Write::Review(_) | Write::NextIds(_)) => None,
            Request::Write(Write::Batch(batch)) => batch.audit_note.as_ref().map(|note| action!("write", "{note:?}")),
            Request::Redis(commands) => of_commands(commands),
            Request::Admin(admin) => of_admin(admin),
        }
    }

    /// A flush by a script, which only its reply shows.
    pub(crate) fn script_flush(database: u8) -> Self {
        action!("flush", "redis-{database} in a script").operation()
    }

    fn operation(self) -> Self {
        Self { category: Category::Operations, ..self }
    }
}

fn of_commands(commands: &Commands) -> Option<Action> {
    let mut flushes = commands.invocations().iter().filter(|(_, invocation)| invocation.is_flush()).peekable();
    flushes.peek()?;
    let place = match commands.mode {
        Mode::Single => "",
        Mode::Transaction | Mode::Watched => " in a transaction",
        Mode::Watch | Mode::WatchMore | Mode::Unwatch => return None,
        _ => return None,
    };
    let databases: BTreeSet<DatabaseId> = flushes.map(|(database, _)| *database).collect();
    if databases.len() == DatabaseId::all().count() {
        return Some(action!("flush", "all databases{place}").operation());
    }
    let names: Vec<&str> = databases.into_iter().map(DatabaseId::keyspace).collect();
    Some(action!("flush", "{}{place}", names.join(", ")).operation())
}

fn of_admin(admin: &Admin) -> Option<Action> {
    Some(match admin {
        Admin::Command { command, .. } => of_command(command)?,
        Admin::ChangeUser { name, change } => of_user(name, change),
        Admin::CreateKeyspace { name, kind } => action!("keyspace-create", "{name:?} kind {}", kind.as_str()),
        Admin::SetFieldRules { keyspace, rules } => {
            action!("rule-set", "{keyspace:?}{}", each(&rules.rules, assignment))
        }
        Admin::ChangeMember { server_id, change } => match change {
            MemberChange::Drain => action!("member-drain", "{server_id}"),
            MemberChange::Remove { force } => action!("member-remove", "{server_id}{}", forced(*force)),
            MemberChange::Rejoin => action!("member-rejoin", "{server_id}"),
        },
        Admin::SetTopology(topology) => action!("topology-set", "{topology}").operation(),
        Admin::CutLink { server_id } => action!("link-cut", "{server_id}").operation(),
        Admin::HealLink { server_id } => action!("link-heal", "{server_id}").operation(),
        Admin::RetryOrigin(origin) => action!("quarantine-retry", "{}", or(origin.as_ref(), "all")).operation(),
        Admin::AuditUndo(description) => action!("undo", "{description:?}"),
    })
}

fn of_command(command: &Command) -> Option<Action> {
    Some(match command {
        Command::Drop { keyspace } => action!("keyspace-drop", "{keyspace:?}"),
        Command::Truncate { keyspace } => action!("keyspace-truncate", "{keyspace:?}"),
        Command::Rename { keyspace, name } => action!("keyspace-rename", "{keyspace:?} to {name:?}"),
        Command::Alter { keyspace, kind, is_dry_run: false } => {
            action!("keyspace-alter", "{keyspace:?} kind {}", kind.as_str())
        }
        Command::Create { name, kind, .. } => action!("keyspace-create", "{name:?} kind {}", kind.as_str()),
        Command::CreateCertified { name, kind, .. } => {
            action!("keyspace-create", "{name:?} kind {} certified", kind.as_str())
        }
        Command::CreateDatabase(database) => action!("keyspace-create", "{:?} kind redis", database.keyspace()),
        Command::CertifyDatabase(database) => action!("keyspace-certify", "{:?}", database.keyspace()),
        Command::CancelConversion(database) => action!("keyspace-certify-cancel", "{:?}", database.keyspace()),
        Command::SetSizeLimit { keyspace, bytes } => {
            action!("keyspace-limit", "{keyspace:?} bytes {}", or(bytes.as_ref(), "unlimited"))
        }
        Command::SetStrict { keyspace, is_strict } => action!("keyspace-strict", "{keyspace:?} {is_strict}"),
        Command::ResetTimestamps { force } => action!("member-reset-timestamps", "force={force}"),
        Command::SkipIds { keyspace, count } => action!("keyspace-skip-ids", "{keyspace:?} {count}"),

        Command::DefineRule { rule, .. } => action!("rule-define", "{rule:?}"),
        Command::UndefineRule { rule } => action!("rule-undefine", "{rule:?}"),
        Command::AssignRule { keyspace, assignment: rule } => {
            action!("rule-add", "{keyspace:?}{}", each(std::slice::from_ref(rule), assignment))
        }
        Command::UnassignRule { keyspace, pattern } => action!("rule-remove", "{keyspace:?} {pattern:?}"),
        Command::CreateRequiring { name, members, .. } => {
            action!(
                "keyspace-create",
                "{name:?} kind doc requiring{}",
                each(members, |member, f| write!(f, " {member:?}"))
            )
        }
        Command::Ensure { keyspace, wanted } => {
            action!(
                "schema-ensure",
                "{keyspace:?}{} requiring {:?} indexes {:?}",
                each(wanted.fields.all(), |one, f| write!(f, " {:?}", one.to_string())),
                wanted.model.required,
                wanted.indexes
            )
        }
        Command::ClaimInvitation { invitation, .. } => action!("invitation-claim", "{invitation:?}"),
        Command::RecordSite(site) => action!("site-record", "{:?} member {}", site.name, site.server_id),
        Command::Restrict(site) => action!("site-restrict", "member {}", site.server_id),
        Command::Reclaim { hubs, .. } => action!("site-reclaim", "for members {hubs:?}"),
        Command::AbandonMachines(server_id) => action!("site-abandon", "member {server_id}"),
        Command::Renew(renewals) => action!("certificates-renew", "{}", renewals.len()),
        Command::Require { keyspace, members } => {
            action!("keyspace-require", "{keyspace:?}{}", each(members, |member, f| write!(f, " {member:?}")))
        }
        Command::AddIndex { keyspace, paths } => {
            action!("index-add", "{keyspace:?}{}", each(paths, |path, f| write!(f, " {path:?}")))
        }
        Command::RemoveIndex { keyspace, paths } => {
            action!("index-remove", "{keyspace:?}{}", each(paths, |path, f| write!(f, " {path:?}")))
        }
        Command::SetBlocked { login, is_blocked: true } => action!("user-block", "{login:?}"),
        Command::SetBlocked { login, .. } => action!("user-unblock", "{login:?}"),
        Command::SetHistory { keyspace, history } => {
            action!(
                "keyspace-history",
                "{keyspace:?} {:?}",
                history.as_ref().map_or("off".to_owned(), ToString::to_string)
            )
        }
        Command::SetGuard { keyspace, name, guard: Some(_) } => action!("guard-set", "{keyspace:?} {name:?}"),
        Command::SetGuard { keyspace, name, .. } => action!("guard-remove", "{keyspace:?} {name:?}"),
        Command::SetRanges { keyspace, ranges } => {
            let owners = each(ranges, |(range, owner), f| write!(f, " {:?}={owner}", range.to_string()));
            action!("ranges-set", "{keyspace:?}{owners}")
        }
        Command::MoveRange { keyspace, range, to, force } => {
            action!("ranges-move", "{keyspace:?} {:?} to {to}{}", range.to_string(), forced(*force))
        }
        Command::SetPolicy { keyspace, policy } => action!("ranges-policy", "{keyspace:?} {policy:?}"),
        Command::Pin { keyspace, to } => action!("ranges-pin", "{keyspace:?} to {}", or(to.as_ref(), "none")),

        Command::FinishUpgrade { without } if without.is_empty() => action!("upgrade-finish", ""),
        Command::FinishUpgrade { without } => action!("upgrade-finish", "without {without:?}"),
        Command::Confirm { without } if !without.is_empty() => action!("member-confirm", "without {without:?}"),
        Command::Quiesce { keyspace: Some(keyspace), for_ms } => action!("quiesce", "{keyspace:?} for {for_ms} ms"),
        Command::Quiesce { for_ms, .. } => action!("quiesce", "all keyspaces for {for_ms} ms"),
        Command::Release(release) => action!("quiesce-release", "{release:?}"),
        Command::SetVoters { voters, is_new_group } => {
            action!("member-voters", "{voters:?}{}", if *is_new_group { " as a new group" } else { "" })
        }
        Command::Revoke(revocation) => {
            action!("certificate-revoke", "{:?} fingerprint {}", revocation.holder, revocation.key_hex())
        }
        Command::CreatePlacement(placement) => action!("placement-create", "{placement:?}"),
        Command::ErasePlacement { placement, force } => action!("placement-erase", "{placement:?}{}", forced(*force)),

        // These change nothing.
        Command::Alter { .. }
        | Command::Confirm { .. }
        | Command::Barrier { .. }
        | Command::TryWrite { .. }
        | Command::GetSizeLimit { .. }
        | Command::ListPlacements => return None,
        // These continue a command that is audited.
        Command::ContinueConversion(_) | Command::Advertise { .. } | Command::AdvertiseSite { .. } => return None,
        // It has an alarm instead.
        Command::RecordRevokedMachine(_) => return None,
        _ => return None,
    })
}

fn of_user(name: &str, change: &UserChange) -> Action {
    let permissions = |action, role: &Option<Role>, grants: &[Grant]| {
        let grants = each(grants, |grant, f| write!(f, " {:?}", grant.to_string()));
        let role = role.map(|role| format!(" role {}", role.as_str())).unwrap_or_default();
        action!(action, "{name:?}{role}{grants}")
    };
    match change {
        UserChange::Add { role, grants } => permissions("user-add", role, grants),
        UserChange::Set { role, grants } => permissions("user-set", role, grants),
        UserChange::Grant { role, grants } => permissions("user-grant", role, grants),
        UserChange::Revoke { role, grants } => permissions("user-revoke", role, grants),
        UserChange::CreateToken { .. } => action!("user-token-create", "{name:?}"),
        UserChange::RevokeToken { id } => {
            // A longer text may be the token itself.
            let id: String = id.chars().take(TOKEN_ID_CHARS).collect();
            action!("user-token-revoke", "{name:?} token {id:?}")
        }
        UserChange::SetPassword(password) if password.is_some() => action!("user-password-set", "{name:?}"),
        UserChange::SetPassword(_) => action!("user-password-remove", "{name:?}"),
        UserChange::Join(groups) => action!("user-grant", "{name:?} groups {groups:?}"),
        UserChange::Leave(groups) => action!("user-revoke", "{name:?} groups {groups:?}"),
        UserChange::Remove => action!("user-remove", "{name:?}"),
        _ => action!("user-change", "{name:?}"),
    }
}

fn assignment(rule: &FieldRule, f: &mut fmt::Formatter<'_>) -> fmt::Result {
    write!(f, " {:?}={:?}", rule.pattern, rule.rule)
}

fn each<T>(items: &[T], write: fn(&T, &mut fmt::Formatter<'_>) -> fmt::Result) -> impl Display {
    fmt::from_fn(move |f| items.iter().try_for_each(|item| write(item, f)))
}

fn or(value: Option<&impl Display>, otherwise: &str) -> String {
    value.map_or_else(|| otherwise.to_owned(), ToString::to_string)
}

fn forced(is_forced: bool) -> &'static str {
    if is_forced { " by force" } else { "" }
}

/// Formats no more than the limit, however long the arguments are.
fn bounded(arguments: fmt::Arguments<'_>) -> String {
    struct Bounded(String);
    impl fmt::Write for Bounded {
        fn write_str(&mut self, text: &str) -> fmt::Result {
            let fits = text.floor_char_boundary(DETAIL_BYTES_MAX - self.0.len());
            self.0.push_str(&text[..fits]);
            if fits == text.len() { Ok(()) } else { Err(fmt::Error) }
        }
    }
    let mut detail = Bounded(String::new());
    if detail.write_fmt(arguments).is_err() {
        detail.0.push('…');
    }
    detail.0
}
