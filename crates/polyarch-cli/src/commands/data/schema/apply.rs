//! `polyarch schema apply`: prints the plan of each keyspace, and makes its calls.
//!
//! Each call is atomic, and the next run finds what remains. Rules come before their assignments.

use std::collections::BTreeSet;
use std::path::Path;

use clap::Args;
use polyarch_client::redis::DatabaseId;
use polyarch_client::{
    Client, Error, FieldRule, Filter, HistorySetting, KeyspaceKind, Misfits, Refusal, RuleRef, Survey, SurveySubject,
};
use polyarch_crdt::document::{self, Types, ValueType};
use polyarch_protocol::catalog::{Aspect, FieldSetting};
use polyarch_schema::{Change, KeyspaceSchema, Part, Schema, applied, plan, samples_of};
use serde::Serialize;

use crate::commands::data::forms::survey;
use crate::commands::data::guard_survey::GuardSurvey;
use crate::commands::data::history::{await_retention, extend_entries};
use crate::commands::data::types::note_misfits;
use crate::commands::spinner;
use crate::failure::Failure;
use crate::terminal::{Output, counted, note, printable_line, quoted, shell_word, warn};

#[derive(Debug, Clone, Copy, Default, Args)]
pub(crate) struct ApplyOptions {
    /// Print the differences, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Also remove the settings that a keyspace of the file has in addition, such as types, indexes and guards
    #[arg(long)]
    prune: bool,
    /// Print JSON lines
    #[arg(long)]
    json: bool,
    /// Print nothing on standard output.
    #[arg(skip)]
    quiet: bool,
}

impl ApplyOptions {
    pub(crate) fn quiet(self, quiet: bool) -> Self {
        Self { quiet, ..self }
    }
}

#[derive(Serialize)]
struct Difference<'a> {
    change: &'static str,
    /// `None` for a stored rule.
    keyspace: Option<&'a str>,
    setting: &'a str,
}

struct Applying<'a> {
    client: &'a Client,
    options: ApplyOptions,
    differences: u64,
    /// The steps that could not be made, each with its remedy.
    remaining: Vec<String>,
}

pub(crate) async fn apply(schema: &Schema, client: &Client, options: ApplyOptions) -> Result<(), Failure> {
    let session = client.session();
    let held = super::of_cluster(&session, |name| schema.keyspaces.contains_key(name)).await?;
    let mut targets = Vec::new();
    for (name, wanted) in &schema.keyspaces {
        targets.push(checked_target(&session, name, held.keyspaces.get(name), wanted, options.prune).await?);
    }
    check_rules(&session, schema, &held).await?;
    let mut applying = Applying { client: &session, options, differences: 0, remaining: Vec::new() };
    for (name, rule) in schema.changed_rules(&held) {
        if applying.announce("add", None, &format!("rule {name}"))? {
            session.define_merge_rule(name, &rule.source, &samples_of(rule)).await?;
        }
    }
    for ((name, wanted), target) in schema.keyspaces.iter().zip(&targets) {
        for surplus in plan(Some(target), wanted) {
            note(&printable_line(&format!("`{name}` also has {}; --prune removes it", surplus.setting)));
        }
        let applied = applying.keyspace(name, held.keyspaces.get(name), target).await;
        applied.map_err(|failure| failure.or_hint("fix the cause; the command is safe to repeat"))?;
    }
    // A history needs its keyspace.
    for (name, target) in schema.keyspaces.keys().zip(&targets) {
        applying.controls(name, held.keyspaces.get(name), target).await?;
    }
    if !applying.remaining.is_empty() {
        return Err(Failure::incomplete(applying.remaining.join("; ")));
    }
    match applying.differences {
        0 => note("the cluster has this schema, so nothing was changed"),
        count if options.dry_run => note(&format!("{}; nothing was changed", counted(count, "difference"))),
        count => note(&format!("made {}", counted(count, "change"))),
    }
    Ok(())
}

/// The settings that a keyspace will have, unless a node would reject them.
async fn checked_target(
    client: &Client,
    name: &str,
    held: Option<&KeyspaceSchema>,
    wanted: &KeyspaceSchema,
    prunes: bool,
) -> Result<KeyspaceSchema, Failure> {
    let refused = |cause: &str| Failure::refused(format_args!("`{name}`: {cause}; nothing was changed"));
    let bare = wanted.bare();
    let own = held.unwrap_or(&bare);
    if own.bare() != bare {
        let message = format!("`{name}` exists as {}, and the file has {}", own.definition(), wanted.definition());
        return Err(Failure::refused(format_args!("{message}; nothing was changed"))
            .hint("correct the file, or see `polyarch keyspace alter` and `polyarch keyspace certify`"));
    }
    if wanted.controls.history_of.is_some()
        && held.is_some_and(|held| held.controls.history_of != wanted.controls.history_of)
        && (own.controls.history_of.is_some() || client.scan(name, "").limit(1).next().await?.is_some())
    {
        return Err(refused("it has documents or another history, so it cannot store this one"));
    }
    let target = applied(own, wanted, prunes);
    target.check(name, own).map_err(|cause| refused(&cause))?;
    if wanted.is_certified && held.is_none() && client.certification().await?.group.is_none() {
        return Err(refused("a certified keyspace needs voters").hint("run `polyarch certify voters`"));
    }
    Ok(target)
}

async fn check_rules(client: &Client, schema: &Schema, held: &Schema) -> Result<(), Failure> {
    for (name, rule) in schema.changed_rules(held) {
        match client.check_rule(RuleRef::Draft { name, source: &rule.source }, &samples_of(rule), None).await {
            Err(Error::Refused(Refusal::Unlawful(finding))) => warn(&finding),
            checked => _ = checked?,
        }
    }
    let assigned = schema.keyspaces.values().flat_map(|keyspace| keyspace.fields.all());
    let names: BTreeSet<&str> = assigned.filter_map(FieldSetting::rule).collect();
    let is_known = |name: &str| {
        schema.rules.contains_key(name) || held.rules.contains_key(name) || polyarch_crdt::merge::is_built_in(name)
    };
    for name in names.into_iter().filter(|name| !is_known(name)) {
        match client.check_merge_rule(name, None).await {
            // The assignment decides about that.
            Err(Error::Refused(Refusal::Unlawful(_))) => {}
            checked => checked?,
        }
    }
    Ok(())
}

async fn create(client: &Client, name: &str, keyspace: &KeyspaceSchema) -> Result<(), Error> {
    let database = || DatabaseId::named(name).expect("the file was checked");
    match (keyspace.kind, keyspace.is_certified) {
        (None, true) => client.certify_database(database(), |_| {}).await?,
        (None, false) => client.create_database(database()).await?,
        (Some(kind), true) => client.create_certified_keyspace_with(name, kind, keyspace.sequence).await?,
        (Some(kind), false) => client.create_keyspace_with_sequence(name, kind, keyspace.sequence).await?,
    };
    Ok(())
}

/// The documents that would not fit a type. No node can select them before it is declared.
async fn future_misfits(
    client: &Client,
    name: &str,
    setting: &FieldSetting,
    wanted: ValueType,
) -> Result<Misfits, Error> {
    let types: Types = [(setting.pattern.clone(), wanted)].into_iter().collect();
    let mut misfits = Misfits::default();
    let mut find = client.find(name, Filter::new()).without_contexts();
    while let Some((key, record)) = find.next().await? {
        if types.check("", &document::read(record.single_value()?)).is_err() {
            misfits.count += 1;
            if misfits.keys.len() < Misfits::KEYS_MAX as usize {
                misfits.keys.push(key);
            }
        }
    }
    Ok(misfits)
}

impl Applying<'_> {
    /// Prints a difference, and returns whether to remove it.
    fn announce(&mut self, change: &'static str, keyspace: Option<&str>, setting: &str) -> Result<bool, Failure> {
        self.differences += 1;
        let mut output = Output::stdout();
        if self.options.json {
            // Released programs match this word.
            let released = setting.strip_prefix("required field ").map(|field| format!("required member {field}"));
            output.json(&Difference { change, keyspace, setting: released.as_deref().unwrap_or(setting) })?;
        } else if !self.options.quiet {
            let place = keyspace.map(|name| format!("{name}: ")).unwrap_or_default();
            output.line(printable_line(&format!("{place}{change} {setting}")))?;
        }
        output.flush().map(|()| !self.options.dry_run)
    }

    /// The same for one part of a plan. It returns false if that has no differences.
    fn announce_part(&mut self, name: &str, plan: &[polyarch_schema::Difference], part: Part) -> Result<bool, Failure> {
        let mut is_due = false;
        for difference in plan.iter().filter(|difference| difference.part == part) {
            let change = if difference.change == Change::Add { "add" } else { "remove" };
            is_due = self.announce(change, Some(name), &difference.setting)?;
        }
        Ok(is_due)
    }

    async fn keyspace(
        &mut self,
        name: &str,
        held: Option<&KeyspaceSchema>,
        target: &KeyspaceSchema,
    ) -> Result<(), Failure> {
        let plan = plan(held, target);
        let has_documents = held.is_some() && target.kind == Some(KeyspaceKind::Doc);
        let bare = target.bare();
        let held = held.unwrap_or(&bare);
        if self.announce_part(name, &plan, Part::Keyspace)? {
            create(self.client, name, target).await?;
        }
        if self.announce_part(name, &plan, Part::Strict)? {
            self.client.set_strict(name, target.is_strict).await?;
        }
        if self.announce_part(name, &plan, Part::SizeLimit)? {
            self.client.set_size_limit(name, target.max_bytes).await?;
        }
        if self.announce_part(name, &plan, Part::Fields)? {
            self.client.set_field_rules(name, target.fields.clone().into()).await?;
        }
        if has_documents {
            self.note_effects(name, target.fields.missing_from(&held.fields.effective()).collect()).await?;
        }
        if has_documents && !target.is_certified {
            self.convert(name).await?;
        }
        let is_due = self.announce_part(name, &plan, Part::Required)?;
        if is_due || (has_documents && !target.required.is_subset(&held.required)) {
            self.require(name, held, target).await?;
        }
        if self.announce_part(name, &plan, Part::Indexes)? {
            for paths in held.indexes.difference(&target.indexes) {
                self.client.remove_index(name, paths).await?;
            }
            for paths in target.indexes.difference(&held.indexes) {
                self.client.add_index(name, paths).await?;
            }
        }
        Ok(())
    }

    async fn controls(
        &mut self,
        name: &str,
        held: Option<&KeyspaceSchema>,
        target: &KeyspaceSchema,
    ) -> Result<(), Failure> {
        if self.announce_part(name, &plan(held, target), Part::Controls)? {
            let old = held.and_then(|held| held.controls.history.as_ref());
            let longer = target.controls.history.as_ref().filter(|new| extends(new, old));
            // Once the setting is stored, a repetition after an interruption finds no difference.
            let raised = longer.filter(|new| old.is_some_and(|old| old.into == new.into));
            if let Some(history) = raised {
                extend_entries(self.client, history).await?;
            }
            self.client.set_controls(name, &target.controls).await?;
            if let Some(history) = raised {
                await_retention(self.client, name, history).await;
            }
            if let Some(history) = longer {
                extend_entries(self.client, history).await?;
            }
        }
        if target.controls.guards.is_empty() {
            return Ok(());
        }
        let survey = GuardSurvey::new(self.client, name, target.fields.declarations(), held.is_some()).await?;
        for (guard_name, guard) in &target.controls.guards {
            let findings = survey.examine(guard).await?;
            if !self.options.quiet {
                note(&format!("guard `{guard_name}` of `{name}` {}", findings.summary));
            }
            findings.print_warnings(name, guard_name);
        }
        Ok(())
    }

    async fn note_effects(&self, name: &str, added: Vec<&FieldSetting>) -> Result<(), Failure> {
        for new in added.iter().filter(|new| new.aspect() == Aspect::Type) {
            let path = new.pattern.as_str();
            let misfits = match FieldRule::from((*new).clone()).value_type() {
                Some(wanted) if self.options.dry_run => future_misfits(self.client, name, new, wanted).await?,
                Some(_) => self.client.misfits(name, path).await?,
                None => continue,
            };
            note_misfits(name, path, &misfits);
        }
        if self.options.dry_run && added.iter().any(|new| new.aspect() == Aspect::Form) {
            note(&format!("the documents of `{name}` would be converted to the new forms"));
        }
        Ok(())
    }

    async fn convert(&mut self, name: &str) -> Result<(), Failure> {
        let found = survey(self.client, Survey::new(name, SurveySubject::Unconverted)).await?.found;
        if found == 0 || !self.announce("convert", Some(name), &counted(found, "document"))? {
            return Ok(());
        }
        let progress = spinner("documents");
        let cause = match self.client.convert(name, &mut |sum| progress.set_position(sum.examined)).await {
            Ok(sum) if sum.skipped == 0 => return Ok(()),
            Ok(sum) => format!("skipped {}", counted(sum.skipped, "document")),
            Err(Error::Refused(Refusal::MembersMissing { .. })) => "needs every member".to_owned(),
            Err(error) => return Err(error.into()),
        };
        self.remaining.push(format!("the conversion of `{name}` {cause}, so run `polyarch merge convert {name}`"));
        Ok(())
    }

    async fn require(&mut self, name: &str, held: &KeyspaceSchema, target: &KeyspaceSchema) -> Result<(), Failure> {
        let members = Vec::from_iter(target.required.clone());
        let fill = |path| format!("--fill {}", shell_word(Path::new(&format!("{path}=VALUE"))));
        let fills: Vec<String> = target.required.difference(&held.required).map(fill).collect();
        let result = if self.options.dry_run {
            let incomplete = survey(self.client, Survey::new(name, SurveySubject::Incomplete(members))).await?;
            incomplete.check_unaffected().map_err(Error::Refused)
        } else {
            self.client.set_required(name, &members).await.map(drop)
        };
        match result {
            Err(Error::Refused(Refusal::DocumentsAffected { count, key })) => self.remaining.push(format!(
                "the required fields of `{name}` are unchanged, because reads would omit parts of {}, such as {}. Complete \
                 them with `polyarch update {name} {}`, or run `polyarch keyspace require` with --force",
                counted(count, "document"),
                quoted(&key),
                fills.join(" ")
            )),
            result => result?,
        }
        Ok(())
    }
}

/// Whether stored entries can have a shorter lifetime than the new setting gives them.
fn extends(new: &HistorySetting, old: Option<&HistorySetting>) -> bool {
    let lifetime = |history: &HistorySetting| history.keep_ms.unwrap_or(u64::MAX);
    old.is_none_or(|old| old.into != new.into || lifetime(old) < lifetime(new))
}
