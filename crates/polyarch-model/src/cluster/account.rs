//! A user's permissions, and the merge of concurrent changes to them.
//!
//! A record holds the whole account and its latest withdrawals. A withdrawal that is in one sibling and not in another was
//! concurrent with the other's change. All permissions of all siblings hold, except those that such a withdrawal concerns.

use std::collections::BTreeSet;

use polyarch_crdt::Dot;
use serde::{Deserialize, Serialize};

use crate::codec;
use crate::model::grant::{Grant, Role};

/// The most withdrawals in a record. A longer list is replaced by one withdrawal of everything.
const WITHDRAWALS_MAX: usize = 32;

/// A user's permissions.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Account {
    /// The cluster-wide role.
    pub role: Option<Role>,
    /// The grants, in order.
    #[serde(deserialize_with = "codec::changes")]
    pub grants: Vec<Grant>,
}

/// An account with the permissions that were withdrawn from it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccountHistory {
    account: Account,
    /// Each with its write set, in order.
    #[serde(deserialize_with = "codec::changes")]
    withdrawals: Vec<(Dot, Withdrawn)>,
}

/// What a change took from an account. Variants are appended only.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
enum Withdrawn {
    /// Possibly any permission that the account does not have.
    Everything,
    /// The role was removed or lowered.
    Role,
    Grant(Grant),
}

impl AccountHistory {
    /// The history of a record that lists no withdrawals, because a release before 0.4 must be able to read it.
    pub(super) fn unknown(account: Account, dot: Dot) -> Self {
        Self { account, withdrawals: vec![(dot, Withdrawn::Everything)] }
    }

    pub(super) fn account(&self) -> &Account {
        &self.account
    }

    /// The history after the write set `dot` has replaced the account.
    pub fn changed(&self, account: Account, dot: Dot) -> Self {
        let revoked = self.account.grants.iter().filter(|grant| !account.grants.contains(grant));
        let mut withdrawals = self.withdrawals.clone();
        withdrawals.extend(revoked.map(|grant| (dot, Withdrawn::Grant(grant.clone()))));
        if account.role < self.account.role {
            withdrawals.push((dot, Withdrawn::Role));
        }
        if withdrawals.len() > WITHDRAWALS_MAX {
            return Self::unknown(account, dot);
        }
        withdrawals.sort();
        Self { account, withdrawals }
    }

    /// Merges the siblings of a record. The result does not depend on their order.
    pub(super) fn merge(siblings: &[Self]) -> Self {
        let mut role = None;
        let mut grants = BTreeSet::new();
        let mut withdrawals = BTreeSet::new();
        for one in siblings {
            if !siblings.iter().any(|other| other.withdraws_role_of(one)) {
                role = role.max(one.account.role);
            }
            let holds = |grant: &&Grant| !siblings.iter().any(|other| other.withdraws_grant_of(one, grant));
            grants.extend(one.account.grants.iter().filter(holds).cloned());
            withdrawals.extend(one.withdrawals.iter().cloned());
        }
        let account = Account { role, grants: grants.into_iter().collect() };
        Self { account, withdrawals: withdrawals.into_iter().collect() }
    }

    /// The withdrawals that the writer of `other` had not seen.
    fn unseen_by<'a>(&'a self, other: &'a Self) -> impl Iterator<Item = &'a Withdrawn> {
        let unseen = self.withdrawals.iter().filter(|withdrawal| !other.withdrawals.contains(withdrawal));
        unseen.map(|(_, withdrawn)| withdrawn)
    }

    fn withdraws_role_of(&self, other: &Self) -> bool {
        // An administrator has every grant, so that role would undo any withdrawal.
        let concerns_role = |withdrawn: &Withdrawn| {
            other.account.role == Some(Role::Admin) || !matches!(withdrawn, Withdrawn::Grant(_))
        };
        self.account.role < other.account.role && self.unseen_by(other).any(concerns_role)
    }

    fn withdraws_grant_of(&self, other: &Self, grant: &Grant) -> bool {
        let is_covered = self.account.grants.iter().any(|own| own.covers(grant));
        self.unseen_by(other).any(|withdrawn| match withdrawn {
            Withdrawn::Everything => !is_covered,
            Withdrawn::Role => false,
            Withdrawn::Grant(revoked) if revoked == grant => !self.account.grants.contains(grant),
            Withdrawn::Grant(revoked) => !is_covered && (revoked.covers(grant) || grant.covers(revoked)),
        })
    }
}
