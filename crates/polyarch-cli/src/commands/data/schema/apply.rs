//! `polyarch schema apply`: prints each step, and adds what an operator needs around it.

use std::collections::BTreeSet;
use std::path::Path;

use clap::Args;
use polyarch_client::{
    Client, Error, FieldRule, Filter, HistorySetting, KeyspaceKind, Misfits, Refusal, RuleRef, Survey, SurveySubject,
};
use polyarch_crdt::document::{self, Types, ValueType};
use polyarch_model::cluster::catalog::{Aspect, FieldSetting};
use polyarch_schema::{Change, Mode, Obstacle, Part, Schema, Step, Target, plan, samples_of, steps};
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
    let mode = if options.prune { Mode::Prune } else { Mode::Replace };
    let mut targets = Vec::new();
    for (name, wanted) in &schema.keyspaces {
        let target = Target::survey(&*session, name, held.keyspaces.get(name).cloned(), wanted.clone(), mode).await?;
        let target = target.map_err(|obstacle| explained(name, obstacle))?;
        if wanted.is_certified && target.held.is_none() && session.certification().await?.group.is_none() {
            return Err(refused(name, "a certified keyspace needs voters").hint("run `polyarch certify voters`"));
        }
        targets.push(target);
    }
    check_rules(&session, schema, &held).await?;
    let rules: Vec<_> = schema.changed_rules(&held).map(|(name, rule)| (name.clone(), rule.clone())).collect();
    let mut applying = Applying { client: &session, options, differences: 0, remaining: Vec::new() };
    for step in steps(&rules, &targets) {
        applying.step(step).await?;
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

fn explained(name: &str, obstacle: Obstacle) -> Failure {
    match obstacle {
        Obstacle::OtherDefinition { held, wanted } => {
            Failure::refused(format_args!("`{name}` exists as {held}, and the file has {wanted}; nothing was changed"))
                .hint("correct the file, or see `polyarch keyspace alter` and `polyarch keyspace certify`")
        }
        Obstacle::Invalid(cause) => refused(name, &cause),
        Obstacle::InUse => refused(name, "it has documents or another history, so it cannot store this one"),
        _ => refused(name, "its documents do not fit the file"),
    }
}

fn refused(name: &str, cause: &str) -> Failure {
    Failure::refused(format_args!("`{name}`: {cause}; nothing was changed"))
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

    async fn step(&mut self, step: Step<'_>) -> Result<(), Failure> {
        match step {
            Step::Rule(name, _) => {
                if self.announce("add", None, &format!("rule {name}"))? {
                    step.run(self.client).await?;
                }
                Ok(())
            }
            Step::Part(target, Part::Controls) => self.controls(target).await,
            Step::Part(target, part) => {
                let result = self.part(target, part).await;
                result.map_err(|failure| failure.or_hint("fix the cause; the command is safe to repeat"))
            }
            _ => Ok(step.run(self.client).await?),
        }
    }

    /// Prints the differences of a part, and returns whether to remove any.
    fn announce_part(&mut self, target: &Target, part: Part) -> Result<bool, Failure> {
        let mut is_due = false;
        for difference in target.plan().iter().filter(|difference| difference.part == part) {
            let change = if difference.change == Change::Add { "add" } else { "remove" };
            is_due = self.announce(change, Some(&target.name), &difference.setting)?;
        }
        Ok(is_due)
    }

    async fn part(&mut self, target: &Target, part: Part) -> Result<(), Failure> {
        let Target { name, settings, .. } = target;
        if part == Part::Keyspace {
            for surplus in plan(Some(settings), &target.wanted) {
                note(&printable_line(&format!("`{name}` also has {}; --prune removes it", surplus.setting)));
            }
        }
        let step = Step::Part(target, part);
        let held = target.held.as_ref().filter(|_| settings.kind == Some(KeyspaceKind::Doc));
        let mut result = Ok(());
        if self.announce_part(target, part)? {
            result = step.run(self.client).await;
        } else if part == Part::Required && held.is_some_and(|held| !settings.required.is_subset(&held.required)) {
            let progress = spinner("documents");
            result = step.check(self.client, &mut |sum| progress.set_position(sum.examined)).await;
        }
        match result {
            Err(Error::Refused(Refusal::DocumentsAffected { count, key })) => {
                self.remaining.push(still_incomplete(target, count, &key));
            }
            result => result?,
        }
        if let Some(held) = held.filter(|_| part == Part::Fields) {
            self.note_effects(name, settings.fields.missing_from(&held.fields.effective()).collect()).await?;
            if !settings.is_certified {
                self.convert(name).await?;
            }
        }
        Ok(())
    }

    async fn controls(&mut self, target: &Target) -> Result<(), Failure> {
        let Target { name, held, settings, .. } = target;
        if self.announce_part(target, Part::Controls)? {
            let old = held.as_ref().and_then(|held| held.controls.history.as_ref());
            let longer = settings.controls.history.as_ref().filter(|new| extends(new, old));
            // Once the setting is stored, a repetition after an interruption finds no difference.
            let raised = longer.filter(|new| old.is_some_and(|old| old.into == new.into));
            if let Some(history) = raised {
                extend_entries(self.client, history).await?;
            }
            Step::Part(target, Part::Controls).run(self.client).await?;
            if let Some(history) = raised {
                await_retention(self.client, name, history).await;
            }
            if let Some(history) = longer {
                extend_entries(self.client, history).await?;
            }
        }
        if settings.controls.guards.is_empty() {
            return Ok(());
        }
        let survey = GuardSurvey::new(self.client, name, settings.fields.declarations(), held.is_some()).await?;
        for (guard_name, guard) in &settings.controls.guards {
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
}

/// What an operator must do before a keyspace can have its required fields.
fn still_incomplete(target: &Target, count: u64, key: &[u8]) -> String {
    let name = &target.name;
    let is_new = |path: &&String| target.held.as_ref().is_none_or(|held| !held.required.contains(*path));
    let fill = |path| format!("--fill {}", shell_word(Path::new(&format!("{path}=VALUE"))));
    let fills: Vec<String> = target.settings.required.iter().filter(is_new).map(fill).collect();
    format!(
        "the required fields of `{name}` are unchanged, because reads would omit parts of {}, such as {}. Complete \
         them with `polyarch update {name} {}`, or run `polyarch keyspace require` with --force",
        counted(count, "document"),
        quoted(key),
        fills.join(" ")
    )
}

/// Whether stored entries can have a shorter lifetime than the new setting gives them.
fn extends(new: &HistorySetting, old: Option<&HistorySetting>) -> bool {
    let lifetime = |history: &HistorySetting| history.keep_ms.unwrap_or(u64::MAX);
    old.is_none_or(|old| old.into != new.into || lifetime(old) < lifetime(new))
}
