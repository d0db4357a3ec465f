//! A program's way to add its schema to a cluster, and the warnings for that program.

use std::collections::BTreeSet;

use polyarch_crdt::document::{Form, printable};
use polyarch_model::api::rules::{RuleQuery, RuleReport};
use polyarch_model::api::survey::{SurveyPage, SurveySubject};
use polyarch_model::api::{Refusal, Report, Request, Response};
use polyarch_model::cluster::catalog::{Aspect, ModelFields, RuleDefinition, Setting};
use serde_json::Value;

use crate::cluster::{Cluster, held, unexpected};
use crate::{KeyspaceSchema, Mode, Obstacle, Schema, Target, steps};

/// The result of [`Schema::ensure`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Ensured {
    /// The settings that were missing, such as `products: /stock=@sum`.
    pub added: Vec<String>,
    /// The number of documents that need converting to the added forms.
    pub unconverted: u64,
    /// What is left to an operator, each with its command.
    pub warnings: Vec<String>,
}

impl Schema {
    /// Adds what the cluster is missing. All keyspaces are checked before the first change.
    ///
    /// # Errors
    /// [`Refusal::FieldRules`] if a stored setting or document contradicts the schema, and the errors of the requests.
    pub async fn ensure<C: Cluster>(&self, cluster: &C) -> Result<Ensured, C::Error> {
        let mut targets = Vec::new();
        for name in self.keyspaces.keys() {
            targets.push(self.target(cluster, name).await?);
        }
        let rules = self.missing_rules(cluster).await?;
        for step in steps(&rules, &targets) {
            step.run(cluster).await?;
        }
        let added = rules.iter().map(|(name, _)| format!("rule {name}")).collect();
        let mut ensured = Ensured { added, ..Ensured::default() };
        for target in &targets {
            target.report(cluster, &mut ensured).await?;
            ensured.warnings.extend(self.findings.warnings(&target.name, &target.settings));
            ensured.warnings.extend(target.guard_warnings());
            if self.is_of_model {
                ensured.warnings.extend(target.rename_warning(&self.findings.formless));
            }
            ensured.warnings.extend(target.default_warnings(cluster, &self.findings.filled).await?);
        }
        Ok(ensured)
    }

    async fn target<C: Cluster>(&self, cluster: &C, name: &str) -> Result<Target, C::Error> {
        let refused = |cause: &str| C::refused(KeyspaceSchema::refusal(name, cause));
        let held = held(cluster, name).await?;
        let mut wanted = self.keyspaces[name].clone();
        match &held {
            Some(held) if self.is_of_model => {
                wanted.fields = wanted.fields.all().iter().filter(|one| !self.findings.implies(one)).cloned().collect();
                adapt(&mut wanted, held);
            }
            None if wanted.kind.is_none() && wanted.is_certified => {
                return Err(refused("a certified Redis database is created by `polyarch schema apply`"));
            }
            _ => {}
        }
        Target::survey(cluster, name, held, wanted, Mode::Add).await?.map_err(|obstacle| refused(&explained(obstacle)))
    }

    async fn missing_rules<C: Cluster>(&self, cluster: &C) -> Result<Vec<(String, RuleDefinition)>, C::Error> {
        if self.rules.is_empty() {
            return Ok(Vec::new());
        }
        let stored = match cluster.read(Request::from(Report::Rules(Box::new(RuleQuery::List)))).await {
            Ok(Response::Rules(RuleReport::List(stored))) => stored,
            Ok(_) => return Err(unexpected::<C>()),
            // Only an administrator can read sources. A rule that a keyspace uses exists.
            Err(error) if matches!(C::refusal(&error), Some(Refusal::Forbidden { .. })) => return Ok(Vec::new()),
            Err(error) => return Err(error),
        };
        let mut missing = self.rules.clone();
        for rule in stored {
            let lines = rule.definition.source.trim().lines();
            if missing.remove(&rule.name).is_some_and(|own| own.source.trim().lines().ne(lines)) {
                return Err(C::refused(Refusal::FieldRules(format!(
                    "the stored merge rule `{}` has another source than the program's, so nothing was changed. Give \
                     the new rule another name, or use `polyarch schema apply`",
                    rule.name
                ).into())));
            }
        }
        Ok(missing.into_iter().collect())
    }
}

impl Target {
    /// The probable mistakes in the program's guards. In a new keyspace, no document can justify an odd path.
    fn guard_warnings(&self) -> Vec<String> {
        let declarations = self.settings.fields.declarations();
        let mut all = Vec::new();
        for name in self.wanted.controls.guards.keys() {
            let Ok(guard) = self.settings.controls.guards[name].parse() else { continue };
            let mut warnings = guard.warnings(&declarations);
            if self.held.is_none() {
                warnings.extend(guard.probes().into_iter().filter(|probe| probe.is_suspect).map(|probe| probe.warning));
            }
            all.extend(warnings.into_iter().map(|warning| format!("guard `{name}` of `{}`: {warning}", self.name)));
        }
        all
    }

    /// A JSON Schema has no aliases, so the only trace of a renamed sum is that one sum takes the place of another.
    fn rename_warning(&self, formless: &[String]) -> Option<String> {
        let name = &self.name;
        let held = sums_of(self.held.as_ref()?);
        let wanted = sums_of(&self.wanted);
        let new = wanted.difference(&held).next()?;
        let old = held.difference(&wanted).find(|path| !formless.iter().any(|own| own == **path))?;
        Some(format!(
            "the model of `{name}` has the new sum `{new}`, and lacks the sum `{old}`. If that is a rename, `add`, \
             conditions and totals miss the stored values until you run `polyarch update {name} --rename {}`",
            assignment(old, new),
            new = printable(new),
            old = printable(old)
        ))
    }

    /// The first edit of an absent set or map adds the other elements of its default, which undoes their concurrent
    /// removal. Only a new version of a model pays for this survey.
    async fn default_warnings<C: Cluster>(
        &self,
        cluster: &C,
        defaults: &[(String, Value)],
    ) -> Result<Vec<String>, C::Error> {
        let name = &self.name;
        let mut warnings = Vec::new();
        if self.held.as_ref().is_none_or(|held| held.is_certified || *held == self.settings) {
            return Ok(warnings);
        }
        for (path, default) in defaults {
            let found = self.find(cluster, SurveySubject::Incomplete(vec![path.clone()])).await?.found;
            if found > 0 {
                warnings.push(format!(
                    "`{name}` has documents without `{}` ({found}). Their first edits store its default, which can undo \
                     a concurrent removal; run `polyarch update {name} --fill {}`",
                    printable(path),
                    assignment(path, &default.to_string())
                ));
            }
        }
        Ok(warnings)
    }

    async fn report<C: Cluster>(&self, cluster: &C, ensured: &mut Ensured) -> Result<(), C::Error> {
        let Self { name, held, wanted, settings: target, .. } = self;
        ensured.added.extend(self.plan().iter().map(|one| format!("{name}: {}", one.setting)));
        let Some(held) = held else { return Ok(()) };
        let needs_conversion = |setting: &Setting| matches!(setting, Setting::Form(form) if *form != Form::Sum);
        if target.fields.missing_from(&held.fields).any(|new| needs_conversion(&new.setting)) {
            let found = self.find(cluster, SurveySubject::Unconverted).await?.found;
            ensured.unconverted += found;
            if found > 0 {
                ensured.warnings.push(format!(
                    "`{name}` has documents that need converting ({found}); run `polyarch merge convert {name}`"
                ));
            }
        }
        let is_written = |field: &&String| {
            let parent = field.rsplit_once('/').unwrap_or_default().0;
            wanted.model.objects.contains(parent)
                || (!parent.is_empty() && wanted.model.objects.contains(&format!("{parent}/**")))
        };
        let omitted: Vec<String> = held.required.difference(&wanted.required).filter(is_written).cloned().collect();
        if !omitted.is_empty() {
            ensured.warnings.push(format!(
                "`{name}` requires {}, and this program does not. A new document without them is rejected, until \
                 `polyarch keyspace require` makes them optional",
                listed(&omitted)
            ));
        }
        let unrequired: Vec<String> = wanted.required.difference(&target.required).cloned().collect();
        if !unrequired.is_empty() {
            ensured.warnings.push(format!(
                "`{name}` does not require {}, because older programs may omit them. A delete and a concurrent edit \
                 can therefore leave a document that the model cannot read. Give the fields a default, or run \
                 `polyarch keyspace require` once all programs write them",
                listed(&unrequired)
            ));
        }
        Ok(())
    }
}

/// The argument `PATH=VALUE` of `polyarch update`, quoted for a shell.
fn assignment(path: &str, value: &str) -> String {
    let is_plain = path.chars().all(|c| c.is_alphanumeric() || "/_*".contains(c));
    let path = if is_plain { path.to_owned() } else { Value::from(path).to_string() };
    format!("'{}'", format!("{path}={value}").replace('\'', r"'\''"))
}

fn sums_of(keyspace: &KeyspaceSchema) -> BTreeSet<&str> {
    let sums = keyspace.fields.all().iter().filter(|one| one.setting == Setting::Form(Form::Sum));
    sums.map(|one| one.pattern.as_str()).collect()
}

/// A certified keyspace has no concurrent writes, so it gets only the types and indexes of a model.
fn adapt(wanted: &mut KeyspaceSchema, held: &KeyspaceSchema) {
    wanted.sequence = held.sequence;
    wanted.is_certified = held.is_certified;
    if held.is_certified {
        wanted.fields = wanted.fields.all().iter().filter(|one| one.aspect() == Aspect::Type).cloned().collect();
        wanted.required.clear();
        wanted.model = ModelFields::default();
    }
}

/// The cause, and the remedy for a program.
fn explained(obstacle: Obstacle) -> String {
    let examples = |page: SurveyPage| {
        format!("({}, such as {:?})", page.found, String::from_utf8_lossy(&page.first.unwrap_or_default()))
    };
    match obstacle {
        Obstacle::OtherDefinition { held, wanted } => format!("it exists as {held}, and the program needs {wanted}"),
        Obstacle::Invalid(cause) => cause,
        Obstacle::InUse => "it has documents, so it cannot store a history".to_owned(),
        Obstacle::Incomplete { fields, found } => format!(
            "the program requires {}, and stored documents are incomplete {}. Give new fields a default",
            listed(&fields),
            examples(*found)
        ),
        Obstacle::Mistyped { types, found } => format!(
            "stored documents do not fit one of {} {}. Correct them, or give that field `x-type: any`",
            listed(&Vec::from_iter(types.all().iter().map(ToString::to_string))),
            examples(*found)
        ),
    }
}

fn listed(fields: &[String]) -> String {
    fields.iter().map(|field| format!("`{}`", field.escape_debug())).collect::<Vec<_>>().join(", ")
}
