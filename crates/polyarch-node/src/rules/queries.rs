//! Listing, checking and trying merge rules.

use bytes::Bytes;
use polyarch_crdt::document;
use polyarch_crdt::merge::{is_field_result, law};
use polyarch_model::api::Refusal;
use polyarch_model::api::causes::RequestError;
use polyarch_model::api::rules::{RuleQuery, RuleReport, RuleTrial, StoredRuleView};
use polyarch_model::cluster::catalog::{Catalog, RuleDefinition};

use super::check::{RuleChecks, check_source, field_values};

impl RuleChecks<'_> {
    pub(crate) fn query_rules(&self, query: RuleQuery) -> Result<RuleReport, Refusal> {
        let catalog = self.view.published().catalog;
        match query {
            RuleQuery::List => Ok(RuleReport::List(StoredRuleView::all_of(&catalog))),
            RuleQuery::Check { rule, source: Some(source), samples, keyspace } => self
                .check_definition(&rule, RuleDefinition::new(source, samples), keyspace.as_deref())
                .map(RuleReport::Check),
            RuleQuery::Check { rule, source: None, samples, keyspace } => {
                self.check_merge_rule(&rule, &samples, keyspace.as_deref()).map(RuleReport::Check)
            }
            RuleQuery::Try { rule, source, values } => {
                self.try_rule(&catalog, &rule, source.as_deref(), &values).map(RuleReport::Try)
            }
            _ => Err(RequestError::Unsupported.into()),
        }
    }

    /// Unlike a read, it raises no alarm and withdraws no rule.
    fn try_rule(
        &self,
        catalog: &Catalog,
        rule: &str,
        source: Option<&str>,
        texts: &[Bytes],
    ) -> Result<RuleTrial, Refusal> {
        let values = field_values(texts)?;
        if values.windows(2).all(|pair| document::is_same_value(&pair[0], &pair[1])) {
            return Err(Refusal::FieldRules("a rule runs only for two or more different values".into()));
        }
        source.map_or(Ok(()), |source| check_source(rule, &RuleDefinition::new(source, Vec::new())))?;
        let candidates = law::candidates(&values);
        let result = match source.or(catalog.stored_rule(rule).map(|stored| stored.definition.source.as_str())) {
            Some(source) => polyarch_lua::rule::run(source, "", &candidates).map_err(|failure| failure.reason),
            None => self
                .merging
                .try_rule(catalog, rule, candidates.clone())
                .map_err(|cause| Refusal::FieldRules(cause.into()))?,
        };
        Ok(match result {
            Ok(Some(value)) if is_field_result(&value, &candidates) => RuleTrial::Merged(document::text(&value)),
            Ok(Some(_)) => RuleTrial::Failed(
                "its result is a new value, but a rule cannot create an object or replace one".to_owned(),
            ),
            Ok(None) => RuleTrial::Open,
            Err(reason) => RuleTrial::Failed(reason),
        })
    }
}
