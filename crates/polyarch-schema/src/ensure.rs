//! The requests with which a program adds its schema to a cluster.

use polyarch_crdt::document::Form;
use polyarch_model::admin::Command;
use polyarch_model::catalog::{Aspect, FieldSettings, ModelFields, RuleDefinition, Setting};
use polyarch_model::client::{Refusal, RequestV3, ResponseV3};
use polyarch_model::redis::DatabaseId;
use polyarch_model::rules::{RuleQuery, RuleReport};
use polyarch_model::survey::{Survey, SurveyPage, SurveySubject};

use crate::{KeyspaceSchema, Schema, plan};

/// A session with a cluster.
pub trait Cluster: Sync {
    /// The failure of a request.
    type Error: Send;

    /// Sends a read.
    fn read(&self, request: RequestV3) -> impl Future<Output = Result<ResponseV3, Self::Error>> + Send;
    /// Runs a command.
    fn run(&self, command: Command) -> impl Future<Output = Result<(), Self::Error>> + Send;
    /// The error for a refusal.
    fn refused(refusal: Refusal) -> Self::Error;
    /// The refusal in an error.
    fn refusal(error: &Self::Error) -> Option<&Refusal>;
}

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

/// A keyspace whose additions have been checked.
struct Addition<'a> {
    name: &'a str,
    held: Option<KeyspaceSchema>,
    wanted: KeyspaceSchema,
    target: KeyspaceSchema,
}

impl Schema {
    /// Adds what the cluster is missing. All keyspaces are checked before the first change.
    ///
    /// # Errors
    /// [`Refusal::FieldRules`] if a stored setting or document contradicts the schema, and the errors of the requests.
    pub async fn ensure<C: Cluster>(&self, cluster: &C) -> Result<Ensured, C::Error> {
        let mut additions = Vec::new();
        for name in self.keyspaces.keys() {
            additions.push(self.addition(cluster, name).await?);
        }
        let mut ensured = Ensured::default();
        for (rule, definition) in self.missing_rules(cluster).await? {
            ensured.added.push(format!("rule {rule}"));
            cluster.run(Command::DefineRule { rule, definition }).await?;
        }
        for addition in &additions {
            addition.write(cluster).await?;
            if addition.target.is_strict && !addition.held.as_ref().is_some_and(|held| held.is_strict) {
                cluster.run(Command::SetStrict { keyspace: addition.name.to_owned(), is_strict: true }).await?;
            }
            addition.report(cluster, &mut ensured).await?;
            ensured.warnings.extend(self.findings.warnings(addition.name, &addition.target));
            ensured.warnings.extend(addition.guard_warnings());
        }
        // A history needs its keyspace.
        for Addition { name, held, target, .. } in additions {
            for command in held.map(|held| held.controls).unwrap_or_default().commands_to(&target.controls, name) {
                cluster.run(command).await?;
            }
        }
        Ok(ensured)
    }

    async fn addition<'a, C: Cluster>(&self, cluster: &C, name: &'a str) -> Result<Addition<'a>, C::Error> {
        let refused = |cause: String| C::refused(KeyspaceSchema::refusal(name, &cause));
        let ResponseV3::Schema(held) = cluster.read(RequestV3::Schema { keyspace: name.to_owned() }).await? else {
            return Err(unexpected::<C>());
        };
        let held = held.map(|held| *held);
        let mut wanted = self.keyspaces[name].clone();
        match &held {
            Some(held) if self.is_of_model => {
                wanted.fields = wanted.fields.all().iter().filter(|one| !self.findings.implies(one)).cloned().collect();
                adapt(&mut wanted, held);
            }
            None if wanted.kind.is_none() && wanted.is_certified => {
                return Err(refused("a certified Redis database is created by `polyarch schema apply`".to_owned()));
            }
            _ => {}
        }
        let target = held.as_ref().unwrap_or(&wanted.bare()).ensuring(name, &wanted).map_err(refused)?;
        // `ensure` only adds.
        debug_assert!(held.iter().all(|held| held.required.is_subset(&target.required)));
        debug_assert!(held.iter().all(|held| held.indexes.is_subset(&target.indexes)));
        if wanted.controls.history_of.is_some()
            && held.as_ref().is_some_and(|held| held.controls.history_of.is_none())
            && survey(cluster, name, SurveySubject::Remnants).await?.examined > 0
        {
            return Err(refused("it has documents, so it cannot store a history".to_owned()));
        }
        let new: Vec<String> =
            held.iter().flat_map(|held| wanted.required.difference(&held.required)).cloned().collect();
        if !new.is_empty()
            && let SurveyPage { first: Some(key), found, .. } =
                survey(cluster, name, SurveySubject::Incomplete(new.clone())).await?
        {
            return Err(refused(format!(
                "the program requires {}, and stored documents are incomplete ({found}, such as {:?}). Give new fields \
                 a default",
                listed(&new),
                String::from_utf8_lossy(&key)
            )));
        }
        let added = held.iter().flat_map(|held| target.fields.missing_from(&held.fields));
        let types: FieldSettings = added.filter(|one| one.aspect() == Aspect::Type).cloned().collect();
        if !types.all().is_empty()
            && let SurveyPage { first: Some(key), found, .. } =
                survey(cluster, name, SurveySubject::Mistyped(types.clone())).await?
        {
            return Err(refused(format!(
                "stored documents do not fit one of {} ({found}, such as {:?}). Correct them, or give that field \
                 `x-type: any`",
                listed(&Vec::from_iter(types.all().iter().map(ToString::to_string))),
                String::from_utf8_lossy(&key)
            )));
        }
        Ok(Addition { name, held, wanted, target })
    }

    async fn missing_rules<C: Cluster>(&self, cluster: &C) -> Result<Vec<(String, RuleDefinition)>, C::Error> {
        if self.rules.is_empty() {
            return Ok(Vec::new());
        }
        let stored = match cluster.read(RequestV3::Rules(RuleQuery::List)).await {
            Ok(ResponseV3::Rules(RuleReport::List(stored))) => stored,
            Ok(_) => return Err(unexpected::<C>()),
            // Only an administrator can read sources. A rule that a keyspace uses exists.
            Err(error) if is_forbidden::<C>(&error) => return Ok(Vec::new()),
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
                ))));
            }
        }
        Ok(missing.into_iter().collect())
    }
}

impl Addition<'_> {
    /// The probable mistakes in the program's guards. In a new keyspace, no document can justify an odd path.
    fn guard_warnings(&self) -> Vec<String> {
        let declarations = self.target.fields.declarations();
        let mut all = Vec::new();
        for name in self.wanted.controls.guards.keys() {
            let Ok(guard) = self.target.controls.guards[name].parse() else { continue };
            let mut warnings = guard.warnings(&declarations);
            if self.held.is_none() {
                warnings.extend(guard.probes().into_iter().filter(|probe| probe.is_suspect).map(|probe| probe.warning));
            }
            all.extend(warnings.into_iter().map(|warning| format!("guard `{name}` of `{}`: {warning}", self.name)));
        }
        all
    }

    async fn write<C: Cluster>(&self, cluster: &C) -> Result<(), C::Error> {
        let Self { held, wanted, target, .. } = self;
        if held.as_ref() == Some(target) {
            return Ok(());
        }
        let name = self.name.to_owned();
        let creation = match wanted.kind {
            _ if held.is_some() => None,
            None => DatabaseId::named(&name).map(Command::CreateDatabase),
            Some(kind) => wanted.is_certified.then(|| Command::CreateCertified {
                name: name.clone(),
                kind,
                sequence: wanted.sequence,
            }),
        };
        if let Some(creation) = creation
            && let Err(error) = cluster.run(creation).await
            && !matches!(C::refusal(&error), Some(Refusal::KeyspaceExists(_)))
        {
            return Err(error);
        }
        let command = match target.max_bytes {
            Some(bytes) => Command::SetSizeLimit { keyspace: name, bytes: Some(bytes) },
            None => Command::Ensure { keyspace: name, wanted: Box::new(wanted.clone()) },
        };
        let Err(error) = cluster.run(command).await else { return Ok(()) };
        let Some(Refusal::Forbidden { name, .. }) = C::refusal(&error) else { return Err(error) };
        // The model can have new objects although no setting is missing.
        let Some(first) = plan(held.as_ref(), target).into_iter().next() else { return Ok(()) };
        let verb = format!("add {:?} for `{}`, which needs the role `admin`", first.setting, self.name);
        Err(C::refused(Refusal::Forbidden { name: name.clone(), verb }))
    }

    async fn report<C: Cluster>(&self, cluster: &C, ensured: &mut Ensured) -> Result<(), C::Error> {
        let Self { name, held, wanted, target } = self;
        ensured.added.extend(plan(held.as_ref(), target).iter().map(|one| format!("{name}: {}", one.setting)));
        let Some(held) = held else { return Ok(()) };
        let needs_conversion = |setting: &Setting| matches!(setting, Setting::Form(form) if *form != Form::Sum);
        if target.fields.missing_from(&held.fields).any(|new| needs_conversion(&new.setting)) {
            let found = survey(cluster, name, SurveySubject::Unconverted).await?.found;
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

/// It finds nothing for a login that may read only some keys. Such a login cannot change the schema either.
async fn survey<C: Cluster>(cluster: &C, name: &str, subject: SurveySubject) -> Result<SurveyPage, C::Error> {
    let mut survey = Survey::new(name, subject);
    let mut sum = SurveyPage::default();
    loop {
        match cluster.read(RequestV3::Survey(Box::new(survey.clone()))).await {
            Ok(ResponseV3::Survey(page)) => sum.add(&page),
            Ok(_) => return Err(unexpected::<C>()),
            Err(error) if is_forbidden::<C>(&error) => return Ok(sum),
            Err(error) => return Err(error),
        }
        survey.after.clone_from(&sum.next);
        if survey.after.is_none() {
            return Ok(sum);
        }
    }
}

fn listed(fields: &[String]) -> String {
    fields.iter().map(|field| format!("`{}`", field.escape_debug())).collect::<Vec<_>>().join(", ")
}

fn is_forbidden<C: Cluster>(error: &C::Error) -> bool {
    matches!(C::refusal(error), Some(Refusal::Forbidden { .. }))
}

fn unexpected<C: Cluster>() -> C::Error {
    C::refused(Refusal::Malformed("the node's response does not match the request".to_owned()))
}
