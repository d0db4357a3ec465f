//! From the differences between a file and a cluster to the calls that remove them.
//!
//! Each call is atomic, and the next run finds what remains. Rules come before their assignments, and indexes last,
//! because any other change builds them again.

use std::collections::BTreeSet;

use clap::Args;
use polyarch_client::redis::DatabaseId;
use polyarch_client::{Client, Error, FieldRule, FieldRules, Refusal, RuleDefinition, RuleRef, Survey, SurveySubject};
use polyarch_crdt::document::{self, Required};
use polyarch_protocol::query::INDEXES_MAX;
use serde::Serialize;
use serde_json::Value;

use super::{KeyspaceSchema, Schema};
use crate::commands::data::forms::survey;
use crate::commands::data::keyspace::Kind;
use crate::commands::data::types::note_misfits;
use crate::commands::spinner;
use crate::failure::Failure;
use crate::terminal::{Output, counted, note, printable_line, quoted, warn};

#[derive(Debug, Clone, Copy, Default, Args)]
pub(crate) struct ApplyOptions {
    /// Print the differences, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Also remove the declarations, assignments and indexes that a keyspace of the file has in addition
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

impl Schema {
    pub(crate) async fn apply(&self, client: &Client, options: ApplyOptions) -> Result<(), Failure> {
        let session = client.session();
        let held = Self::of_cluster(&session, |name| self.keyspaces.contains_key(name)).await?;
        self.check(&session, &held).await?;
        self.check_limits(&session, &held, options.prune).await?;
        let mut applying = Applying { client: &session, options, differences: 0, remaining: Vec::new() };
        for (name, rule) in self.changed_rules(&held) {
            if applying.announce("add", None, &format!("rule {name}"))? {
                session.define_merge_rule(name, &rule.source, &samples_of(rule)).await?;
            }
        }
        for (name, wanted) in &self.keyspaces {
            let applied = applying.keyspace(name, held.keyspaces.get(name), wanted).await;
            applied.map_err(|failure| failure.or_hint("fix the cause; the command is safe to repeat"))?;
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

    fn changed_rules<'a>(&'a self, held: &'a Self) -> impl Iterator<Item = (&'a String, &'a RuleDefinition)> {
        // A definition without samples keeps those that it had.
        let is_held = |name: &str, rule: &RuleDefinition| {
            held.rules.get(name).is_some_and(|own| {
                own.source == rule.source && (rule.samples.is_empty() || samples_of(own) == samples_of(rule))
            })
        };
        self.rules.iter().filter(move |(name, rule)| !is_held(name, rule))
    }

    /// Finds the settings that a node would reject together with those that remain, before the first change.
    async fn check_limits(&self, client: &Client, held: &Self, prunes: bool) -> Result<(), Failure> {
        for (name, wanted) in &self.keyspaces {
            let refused = |cause: &str| Failure::refused(format_args!("`{name}`: {cause}; nothing was changed"));
            let own = held.keyspaces.get(name);
            wanted
                .check_with(own.filter(|_| !prunes).unwrap_or(&KeyspaceSchema::new(wanted.kind)))
                .map_err(|cause| refused(&cause))?;
            if wanted.is_certified && own.is_none() && client.certification().await?.group.is_none() {
                return Err(refused("a certified keyspace needs voters").hint("run `polyarch certify voters`"));
            }
        }
        Ok(())
    }

    /// Finds what no call can change, and invalid rules, before the first change.
    async fn check(&self, client: &Client, held: &Self) -> Result<(), Failure> {
        for (name, own) in &held.keyspaces {
            let wanted = &self.keyspaces[name];
            if own.definition() != wanted.definition() {
                let message =
                    format!("`{name}` exists as {}, and the file has {}", own.definition(), wanted.definition());
                return Err(Failure::refused(format_args!("{message}; nothing was changed"))
                    .hint("correct the file, or see `polyarch keyspace alter` and `polyarch keyspace certify`"));
            }
        }
        for (name, rule) in self.changed_rules(held) {
            match client.check_rule(RuleRef::Draft { name, source: &rule.source }, &samples_of(rule), None).await {
                Err(Error::Refused(Refusal::Unlawful(finding))) => warn(&finding),
                checked => _ = checked?,
            }
        }
        let assigned = self.keyspaces.values().flat_map(|keyspace| &keyspace.rules.rules);
        let names: BTreeSet<&String> = assigned.filter(|one| !one.is_declaration()).map(|one| &one.rule).collect();
        let is_known = |name: &String| {
            self.rules.contains_key(name) || held.rules.contains_key(name) || polyarch_crdt::merge::is_built_in(name)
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
}

impl KeyspaceSchema {
    fn check_with(&self, kept: &Self) -> Result<(), String> {
        let mut rules = FieldRules { rules: kept.effective_rules().cloned().collect() };
        for new in &self.rules.rules {
            rules.assign(&new.pattern.parse().expect("the file was checked"), new.clone());
        }
        polyarch_protocol::catalog::FieldSettings::from(rules.clone()).check(&Default::default())?;
        for rule in &rules.rules {
            rule.value_type().map_or(Ok(()), |declared| rules.check_type(rule, declared))?;
        }
        Required::parse(&Vec::from_iter(&self.required | &kept.required)).map_err(|error| error.to_string())?;
        let indexes = self.indexes.union(&kept.indexes).count();
        // Concurrent additions can have exceeded the limit already.
        if indexes > INDEXES_MAX.max(kept.indexes.len()) {
            return Err(format!("{indexes} indexes, the limit is {INDEXES_MAX}"));
        }
        Ok(())
    }

    /// The settings that only its creation can give a keyspace.
    fn definition(&self) -> String {
        let mut text = format!("{}{}", if self.is_certified { "certified " } else { "" }, self.kind_name());
        if self.sequence != Default::default() {
            text += &format!(" with the id increment {} and span {}", self.sequence.increment, self.sequence.span);
        }
        text
    }

    async fn create(&self, client: &Client, name: &str) -> Result<(), Error> {
        let database = || DatabaseId::named(name).expect("the file was checked");
        match (self.kind.plain(), self.is_certified) {
            (None, true) => client.certify_database(database(), |_| {}).await?,
            (None, false) => client.create_database(database()).await?,
            (Some(kind), true) => client.create_certified_keyspace_with(name, kind, self.sequence).await?,
            (Some(kind), false) => client.create_keyspace_with_sequence(name, kind, self.sequence).await?,
        };
        Ok(())
    }
}

impl Applying<'_> {
    /// Prints a difference, and returns whether to remove it.
    fn announce(&mut self, change: &'static str, keyspace: Option<&str>, setting: &str) -> Result<bool, Failure> {
        self.differences += 1;
        let mut output = Output::stdout();
        if self.options.json {
            output.json(&Difference { change, keyspace, setting })?;
        } else if !self.options.quiet {
            let place = keyspace.map(|name| format!("{name}: ")).unwrap_or_default();
            output.line(printable_line(&format!("{place}{change} {setting}")))?;
        }
        output.flush().map(|()| !self.options.dry_run)
    }

    /// The same for a setting that only the cluster has.
    fn announce_surplus(&mut self, name: &str, setting: &str) -> Result<bool, Failure> {
        if self.options.prune {
            return self.announce("remove", Some(name), setting);
        }
        note(&printable_line(&format!("`{name}` also has {setting}; --prune removes it")));
        Ok(false)
    }

    async fn keyspace(
        &mut self,
        name: &str,
        held: Option<&KeyspaceSchema>,
        wanted: &KeyspaceSchema,
    ) -> Result<(), Failure> {
        if held.is_none()
            && self.announce("add", Some(name), &format!("keyspace of the kind {}", wanted.definition()))?
        {
            wanted.create(self.client, name).await?;
        }
        let has_documents = held.is_some() && wanted.kind == Kind::Doc;
        let empty = KeyspaceSchema::new(wanted.kind);
        let held = held.unwrap_or(&empty);
        let changes_limit = match wanted.max_bytes {
            same if same == held.max_bytes => false,
            Some(bytes) => self.announce("add", Some(name), &format!("a size limit of {bytes} bytes"))?,
            None => self.announce_surplus(name, "a size limit")?,
        };
        if changes_limit {
            self.client.set_size_limit(name, wanted.max_bytes).await?;
        }
        self.assignments(name, held, wanted, has_documents).await?;
        if has_documents && !wanted.is_certified {
            self.convert(name).await?;
        }
        self.required(name, held, wanted, has_documents).await?;
        for paths in held.indexes.difference(&wanted.indexes) {
            if self.announce_surplus(name, &format!("index {}", paths.join(" ")))? {
                self.client.remove_index(name, paths).await?;
            }
        }
        for paths in wanted.indexes.difference(&held.indexes) {
            if self.announce("add", Some(name), &format!("index {}", paths.join(" ")))? {
                self.client.add_index(name, paths).await?;
            }
        }
        Ok(())
    }

    async fn assignments(
        &mut self,
        name: &str,
        held: &KeyspaceSchema,
        wanted: &KeyspaceSchema,
        has_documents: bool,
    ) -> Result<(), Failure> {
        let text = |one: &FieldRule| format!("{}={}", one.pattern, one.rule);
        let effective = FieldRules { rules: held.effective_rules().cloned().collect() };
        let added: Vec<&FieldRule> = wanted.rules.missing_from(&effective).collect();
        let mut rules = effective.clone();
        for new in &added {
            rules.assign(&new.pattern.parse().expect("the file was checked"), (*new).clone());
        }
        for old in effective.missing_from(&wanted.rules) {
            if !rules.rules.contains(old) {
                self.announce("remove", Some(name), &text(old))?;
            } else if self.announce_surplus(name, &text(old))? {
                rules.rules.retain(|rule| rule != old);
            }
        }
        for new in &added {
            self.announce("add", Some(name), &text(new))?;
        }
        let has_new_form = added.iter().any(|new| new.is_declaration() && new.value_type().is_none());
        if self.options.dry_run && has_documents && has_new_form {
            note(&format!("the documents of `{name}` would be converted to the new forms, which pauses writes"));
        }
        if self.options.dry_run || rules == effective {
            return Ok(());
        }
        self.client.set_field_rules(name, rules).await?;
        for new in added.iter().filter(|new| has_documents && new.value_type().is_some()) {
            note_misfits(name, &new.pattern, &self.client.misfits(name, &new.pattern).await?);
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

    async fn required(
        &mut self,
        name: &str,
        held: &KeyspaceSchema,
        wanted: &KeyspaceSchema,
        has_documents: bool,
    ) -> Result<(), Failure> {
        for member in held.required.difference(&wanted.required) {
            self.announce_surplus(name, &format!("required member {member}"))?;
        }
        for member in wanted.required.difference(&held.required) {
            self.announce("add", Some(name), &format!("required member {member}"))?;
        }
        let members = if self.options.prune { wanted.required.clone() } else { &held.required | &wanted.required };
        if members == held.required || (self.options.dry_run && (!has_documents || members.is_empty())) {
            return Ok(());
        }
        let members = Vec::from_iter(members);
        let result = if self.options.dry_run {
            let incomplete = survey(self.client, Survey::new(name, SurveySubject::Incomplete(members))).await?;
            incomplete.check_unaffected().map_err(Error::Refused)
        } else {
            self.client.set_required(name, &members).await.map(drop)
        };
        match result {
            Err(Error::Refused(Refusal::DocumentsAffected { count, key })) => self.remaining.push(format!(
                "the required members of `{name}` are unchanged, because reads would omit parts of {}, such as {}. Complete \
                 them, or run `polyarch keyspace require` with --force",
                counted(count, "document"),
                quoted(&key)
            )),
            result => result?,
        }
        Ok(())
    }
}

fn samples_of(rule: &RuleDefinition) -> Vec<Value> {
    rule.samples.iter().map(|text| document::read(text)).collect()
}
