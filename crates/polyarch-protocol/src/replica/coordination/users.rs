//! Changes of users. The replica stores the records, and each node's request pipeline enforces them.
//!
//! Concurrent grants merge, except at every 32nd revocation of a user. A change that is concurrent with that revocation
//! keeps only the lower role, and the grants that both sides cover.

use std::collections::BTreeSet;

use bytes::Bytes;
use polyarch_model::api::causes::RequestError;
use polyarch_model::api::controls::check_group;
use polyarch_model::api::event::Event;
use polyarch_model::api::users::{UserChange, UserUpdate};
use polyarch_model::api::{Refusal, Written};
use polyarch_model::cluster::catalog::{Catalog, SystemRecord, is_keyspace_name};
use polyarch_model::cluster::users::{Account, Token, User, UserPart, UserRecord, Users, group_key, is_user_name};
use polyarch_model::model::grant::{Grant, Role};
use polyarch_model::storage::Storage;

use crate::replica::write::catalog::system_change;
use crate::replica::{Now, Replica};

// Each write to the system keyspace reads all users, and their listing must fit one response.
const USERS_MAX: usize = 1_024;
const GRANTS_MAX: usize = 32;
const GROUPS_MAX: usize = 32;
const TOKENS_MAX: usize = 16;
const PREFIX_BYTES_MAX: usize = 256;
const LABEL_BYTES_MAX: usize = 128;

impl<S: Storage> Replica<S> {
    pub(in crate::replica) fn update_user(
        &mut self,
        name: &str,
        update: UserUpdate,
        now: Now,
    ) -> Result<Written, Refusal> {
        self.admission().check_administrable()?;
        if let UserUpdate::Change(UserChange::Join(groups)) = &update {
            return self.join_groups(name, groups, now);
        }
        let generation = self.catalog.users().generation(name);
        let (put, deleted) = plan(self.catalog.users(), name, update)?;
        let mut changes = self.plan_catalog(|editor| editor.system_deletes(deleted))?;
        if let Some(mut part) = put {
            if let UserPart::Account(Some(account)) = &part {
                let dot = self.dot_of_next_write(now);
                part = UserPart::History(self.catalog.users().history(name).changed(account.clone(), dot));
            }
            let key = part.key(name);
            let held = self.held(&key).map_err(|error| Refusal::StorageFailed(error.into_reason()))?;
            changes.push(system_change(key, held, &SystemRecord::User(UserRecord { generation, part })));
        }
        self.write_view().check_length(&changes)?;
        self.write_changes(now, |_, _| changes)
    }

    /// A group that the user has is not written again, which would override a concurrent removal.
    fn join_groups(&mut self, name: &str, groups: &[String], now: Now) -> Result<Written, Refusal> {
        let users = self.catalog.users();
        users.get(name).ok_or_else(|| Refusal::NoSuchUser(shortened(name)))?;
        groups.iter().try_for_each(|group| check_group(group)).or_else(invalid)?;
        let new: BTreeSet<&String> = groups.iter().filter(|group| !users.groups(name).contains(group)).collect();
        if new.is_empty() {
            return Ok(self.nothing_written());
        }
        if users.groups(name).len() + new.len() > GROUPS_MAX {
            return invalid(format!("a user can have at most {GROUPS_MAX} groups"));
        }
        let record = SystemRecord::Group(users.generation(name));
        let records = new.into_iter().map(|group| (group_key(name, group), record.clone())).collect();
        let changes = self.plan_catalog(|editor| editor.puts(records))?;
        self.write_changes(now, |_, _| changes)
    }

    pub(super) fn log_user_changes(&mut self, before: &Catalog, after: &Catalog) {
        let before = before.users();
        let after = after.users();
        let changed = after.iter().filter_map(|(name, user)| match before.get(name) {
            None => Some((name, "added")),
            Some(old) if old.account != user.account || before.groups(name) != after.groups(name) => {
                Some((name, "permissions changed"))
            }
            Some(old) if old.password != user.password => Some((name, "password changed")),
            Some(old) => (old.tokens != user.tokens).then_some((name, "tokens changed")),
        });
        let removed = before.iter().filter(|(name, _)| after.get(name).is_none()).map(|(name, _)| (name, "removed"));
        for (name, change) in changed.chain(removed) {
            self.event(Event::UserChanged { name: name.to_owned(), change: change.to_owned() });
        }
    }
}

/// The record that an update writes, and the keys that it deletes.
#[deny(clippy::wildcard_enum_match_arm)]
fn plan(users: &Users, name: &str, update: UserUpdate) -> Result<(Option<UserPart>, Vec<Bytes>), Refusal> {
    let user = users.get(name).ok_or_else(|| Refusal::NoSuchUser(shortened(name)));
    let put = |part| (Some(part), Vec::new());
    let change = match update {
        UserUpdate::Token(token) => return check_token(user?, &token).map(|()| put(UserPart::Token(token))),
        UserUpdate::Password(hash) => return user.map(|_| put(UserPart::Password(Some(hash)))),
        UserUpdate::Change(change) => change,
    };
    let account = match change {
        UserChange::Add { .. } if user.is_ok() => return Err(Refusal::UserExists(name.to_owned())),
        UserChange::Add { role, grants } | UserChange::Set { role, grants } => {
            check_vacancy(users, name)?;
            granted(Account::default(), role, grants)?
        }
        UserChange::Grant { role, grants } => granted(user?.account.clone(), role, grants)?,
        UserChange::Revoke { role, grants } => revoked(user?.account.clone(), role, &grants)?,
        UserChange::SetPassword(None) => return user.map(|_| put(UserPart::Password(None))),
        UserChange::RevokeToken { id } => {
            let token = user?.tokens.iter().find(|token| token.id() == id);
            return Ok((None, vec![token.ok_or_else(|| Refusal::NoSuchToken(shortened(&id)))?.key(name)]));
        }
        UserChange::Remove => {
            let tokens = user?.tokens.iter().map(|token| token.key(name));
            let groups = users.groups(name).iter().map(|group| group_key(name, group));
            let deleted = tokens.chain(groups).chain([UserPart::Password(None).key(name)]);
            return Ok((Some(UserPart::Account(None)), deleted.collect()));
        }
        UserChange::Leave(groups) => {
            user?;
            if groups.is_empty() {
                return invalid("name a group");
            }
            if let Some(group) = groups.iter().find(|group| !users.groups(name).contains(group)) {
                return invalid(format!("the user is not in the group `{}`", shortened(group).escape_debug()));
            }
            let left = users.groups(name).iter().filter(|group| groups.contains(group));
            return Ok((None, left.map(|group| group_key(name, group)).collect()));
        }
        UserChange::Join(_) => unreachable!("it writes several records"),
        UserChange::CreateToken { .. } | UserChange::SetPassword(_) => {
            return invalid("the secret is not hashed");
        }
        _ => return Err(RequestError::Unsupported.into()),
    };
    Ok(put(UserPart::Account(Some(account))))
}

fn granted(mut account: Account, role: Option<Role>, grants: Vec<Grant>) -> Result<Account, Refusal> {
    grants.iter().try_for_each(check_grant)?;
    account.role = role.or(account.role);
    account.grants.extend(grants);
    account.grants.sort();
    account.grants.dedup();
    if account.grants.len() > GRANTS_MAX {
        return invalid(format!("a user can have at most {GRANTS_MAX} grants"));
    }
    Ok(account)
}

/// A revocation that matches nothing is an error, because the administrator would otherwise rely on it.
fn revoked(mut account: Account, role: Option<Role>, grants: &[Grant]) -> Result<Account, Refusal> {
    grants.iter().try_for_each(check_grant)?;
    if let Some(grant) = grants.iter().find(|grant| !account.grants.contains(grant)) {
        return invalid(format!("the user does not have the grant `{grant}`"));
    }
    if let Some(role) = role
        && account.role.take() != Some(role)
    {
        return invalid(format!("the user does not have the role `{}`", role.as_str()));
    }
    account.grants.retain(|grant| !grants.contains(grant));
    Ok(account)
}

fn check_vacancy(users: &Users, name: &str) -> Result<(), Refusal> {
    if !is_user_name(name) {
        return invalid(
            "a user name has 1 to 63 lower-case letters, digits, `.`, `_` and `-`, starts with a letter or digit, and is \
             not `anonymous`",
        );
    }
    if users.get(name).is_none() && users.iter().len() >= USERS_MAX {
        return invalid(format!("the limit of {USERS_MAX} users is reached"));
    }
    Ok(())
}

fn check_grant(Grant { keyspace, prefix, .. }: &Grant) -> Result<(), Refusal> {
    if keyspace != "*" && !is_keyspace_name(keyspace.strip_suffix('*').unwrap_or(keyspace)) {
        let keyspace = shortened(keyspace);
        return invalid(format!(
            "`{}` is not a keyspace name, or the start of one followed by `*`",
            keyspace.escape_debug()
        ));
    }
    if prefix.len() > PREFIX_BYTES_MAX {
        return invalid(format!("a key prefix has {} bytes, and the limit is {PREFIX_BYTES_MAX}", prefix.len()));
    }
    Ok(())
}

fn check_token(user: &User, token: &Token) -> Result<(), Refusal> {
    if token.label.len() > LABEL_BYTES_MAX || token.label.chars().any(char::is_control) {
        return invalid(format!("a token label has at most {LABEL_BYTES_MAX} bytes and no control characters"));
    }
    if user.tokens.len() >= TOKENS_MAX {
        return invalid(format!("a user can have at most {TOKENS_MAX} tokens, so revoke one first"));
    }
    Ok(())
}

fn invalid<T>(problem: impl Into<String>) -> Result<T, Refusal> {
    Err(Refusal::InvalidUserChange(problem.into()))
}

fn shortened(text: &str) -> String {
    text.chars().take(128).collect()
}
