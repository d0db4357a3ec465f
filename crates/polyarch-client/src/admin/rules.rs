//! Merge rules in Lua, and single assignments of rules.

use bytes::Bytes;
use polyarch_crdt::document;
use polyarch_model::api::admin::Command;
use polyarch_model::api::rules::{RuleCheck, RuleQuery, RuleReport, RuleTrial, StoredRuleView};
use polyarch_model::api::{Report, Response, Written};
use polyarch_model::cluster::catalog::{FieldRule, RuleDefinition};
use serde_json::Value;

use crate::batch::written;
use crate::client::Client;
use crate::error::Error;

/// A merge rule to check or try.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum RuleRef<'a> {
    /// The built-in, custom or stored rule with this name.
    Named(&'a str),
    /// Lua source that is not stored yet.
    Draft {
        /// The name that it would have. A check also uses the values of the fields that are assigned to that name.
        name: &'a str,
        /// The source.
        source: &'a str,
    },
}

impl RuleRef<'_> {
    fn into_parts(self) -> (String, Option<String>) {
        match self {
            Self::Named(name) => (name.to_owned(), None),
            Self::Draft { name, source } => (name.to_owned(), Some(source.to_owned())),
        }
    }
}

/// # Schema: merge rules
///
/// All calls need the role `admin`.
impl Client {
    /// Stores a merge rule in Lua, or replaces it in all keyspaces that use it. `samples` are values that it merges.
    ///
    /// ```no_run
    /// use polyarch_client::FieldRule;
    /// use polyarch_client::serde_json::json;
    ///
    /// # async fn run(client: polyarch_client::Client) -> Result<(), polyarch_client::Error> {
    /// let source = "for _, one in ipairs(candidates) do if one.value == 'closed' then return one end end";
    /// let session = client.session();
    /// session.define_merge_rule("closed-wins", source, &[json!("open"), json!("closed")]).await?;
    /// session.add_field_rule("tickets", FieldRule::new("/state", "closed-wins")).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// As [`Client::put`]. [`Refusal::FieldRules`](crate::Refusal::FieldRules) if the name, the source or a sample is
    /// invalid. The rule need not pass [`Client::check_rule`].
    pub async fn define_merge_rule(&self, name: &str, source: &str, samples: &[Value]) -> Result<Written, Error> {
        let definition = RuleDefinition::new(source, texts(samples));
        self.administer(Command::DefineRule { rule: name.to_owned(), definition }, written).await
    }

    /// Removes a stored merge rule.
    ///
    /// # Errors
    /// As [`Client::put`]. [`Refusal::FieldRules`](crate::Refusal::FieldRules) if there is no such rule, or a keyspace
    /// uses it.
    pub async fn undefine_merge_rule(&self, name: &str) -> Result<Written, Error> {
        self.administer(Command::UndefineRule { rule: name.to_owned() }, written).await
    }

    /// Lists the stored merge rules, in order of names.
    ///
    /// # Errors
    /// As [`Client::get`].
    pub async fn stored_merge_rules(&self) -> Result<Vec<StoredRuleView>, Error> {
        let list = |response| match response {
            Response::Rules(RuleReport::List(rules)) => Some(rules),
            _ => None,
        };
        self.call(Report::Rules(Box::new(RuleQuery::List)), list).await
    }

    /// Runs the rule check with generated values, `samples` and, optionally, values from a keyspace. Returns
    /// how many cases the rule merged.
    ///
    /// # Errors
    /// As [`Client::get`]. [`Refusal::Unlawful`](crate::Refusal::Unlawful) with a counterexample if the rule breaks
    /// a law, and if a rule in Lua reaches a limit or merges no case.
    pub async fn check_rule(
        &self,
        rule: RuleRef<'_>,
        samples: &[Value],
        keyspace: Option<&str>,
    ) -> Result<RuleCheck, Error> {
        let (rule, source) = rule.into_parts();
        let query = RuleQuery::Check { rule, source, samples: texts(samples), keyspace: keyspace.map(str::to_owned) };
        let check = |response| match response {
            Response::Rules(RuleReport::Check(check)) => Some(check),
            _ => None,
        };
        self.call(Report::Rules(Box::new(query)), check).await
    }

    /// Returns a rule's result for concurrent values, of which the last is the latest. Writes nothing.
    ///
    /// # Errors
    /// As [`Client::get`]. [`Refusal::FieldRules`](crate::Refusal::FieldRules) if the rule is unknown or invalid, or
    /// there are no two different values.
    pub async fn try_rule(&self, rule: RuleRef<'_>, values: &[Value]) -> Result<RuleTrial, Error> {
        let (rule, source) = rule.into_parts();
        let trial = |response| match response {
            Response::Rules(RuleReport::Try(trial)) => Some(trial),
            _ => None,
        };
        self.call(Report::Rules(Box::new(RuleQuery::Try { rule, source, values: texts(values) })), trial).await
    }

    /// Assigns a rule to fields of a `doc` keyspace, and keeps the other assignments. It replaces an assignment with the
    /// same pattern, and takes precedence over more general patterns.
    ///
    /// # Errors
    /// As [`Client::set_field_rules`].
    pub async fn add_field_rule(&self, keyspace: &str, assignment: FieldRule) -> Result<Written, Error> {
        self.administer(Command::AssignRule { keyspace: keyspace.to_owned(), assignment }, written).await
    }

    /// Removes the assignment with this pattern from a `doc` keyspace, and keeps the others.
    ///
    /// # Errors
    /// As [`Client::put`]. [`Refusal::FieldRules`](crate::Refusal::FieldRules) if there is no such assignment.
    pub async fn remove_field_rule(&self, keyspace: &str, pattern: &str) -> Result<Written, Error> {
        let command = Command::UnassignRule { keyspace: keyspace.to_owned(), pattern: pattern.to_owned() };
        self.administer(command, written).await
    }
}

fn texts(values: &[Value]) -> Vec<Bytes> {
    values.iter().map(document::text).collect()
}
