//! The steps that give a cluster a schema, for `ensure` and `polyarch schema apply` alike.
//!
//! Each request is atomic, and the next run finds what remains.

use polyarch_model::api::Refusal;
use polyarch_model::api::admin::Command;
use polyarch_model::api::redis::DatabaseId;
use polyarch_model::api::survey::{Survey, SurveySubject};
use polyarch_model::cluster::catalog::RuleDefinition;

use crate::cluster::{Cluster, Progress, held, survey};
use crate::{Difference, Mode, Part, Target, plan};

/// One step. That of a part without differences does nothing.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub enum Step<'a> {
    /// The definition of a merge rule.
    Rule(&'a str, &'a RuleDefinition),
    /// One part of a keyspace.
    Part(&'a Target, Part),
}

/// The steps, in order. Rules precede their assignments, and a history needs its keyspace, so controls come last.
pub fn steps<'a>(rules: &'a [(String, RuleDefinition)], targets: &'a [Target]) -> Vec<Step<'a>> {
    let parts = [Part::Keyspace, Part::Strict, Part::SizeLimit, Part::Fields, Part::Required, Part::Indexes];
    let mut steps: Vec<Step<'a>> = rules.iter().map(|(name, rule)| Step::Rule(name, rule)).collect();
    for target in targets {
        steps.extend(parts.map(|part| Step::Part(target, part)));
    }
    steps.extend(targets.iter().map(|target| Step::Part(target, Part::Controls)));
    steps
}

impl Step<'_> {
    /// Checks the stored documents, and changes nothing.
    ///
    /// # Errors
    /// [`Refusal::DocumentsAffected`] if reads would omit parts of documents, and the errors of the requests.
    pub async fn check<C: Cluster>(self, cluster: &C, progress: Progress<'_>) -> Result<(), C::Error> {
        let Self::Part(target, Part::Required) = self else { return Ok(()) };
        if target.settings.required.is_empty() || target.commands(Part::Required).is_empty() {
            return Ok(());
        }
        let subject = SurveySubject::Incomplete(Vec::from_iter(target.settings.required.clone()));
        survey(cluster, Survey::new(&target.name, subject), progress).await?.check_unaffected().map_err(C::refused)
    }

    /// Makes the change.
    ///
    /// # Errors
    /// As [`Step::check`].
    pub async fn run<C: Cluster>(self, cluster: &C) -> Result<(), C::Error> {
        self.check(cluster, &mut |_| {}).await?;
        match self {
            Self::Rule(name, definition) => {
                cluster.run(Command::DefineRule { rule: name.to_owned(), definition: definition.clone() }).await
            }
            Self::Part(target, Part::Fields) if target.mode != Mode::Add && target.differs_in(Part::Fields) => {
                cluster.set_fields(&target.name, target.settings.fields.clone().into()).await
            }
            // They are read again, because a conversion can have taken long. A program would remove the additions of others.
            Self::Part(target, Part::Controls) if target.mode != Mode::Add && target.differs_in(Part::Controls) => {
                let controls = held(cluster, &target.name).await?.map(|held| held.controls).unwrap_or_default();
                for command in controls.commands_to(&target.settings.controls, &target.name) {
                    cluster.run(command).await?;
                }
                Ok(())
            }
            Self::Part(target, part) => {
                for command in target.commands(part) {
                    target.run(cluster, command).await?;
                }
                Ok(())
            }
        }
    }
}

impl Target {
    /// The differences between the settings now and afterwards, in order.
    pub fn plan(&self) -> Vec<Difference> {
        plan(self.held.as_ref(), &self.settings)
    }

    fn differs_in(&self, part: Part) -> bool {
        self.plan().iter().any(|difference| difference.part == part)
    }

    fn commands(&self, part: Part) -> Vec<Command> {
        let settings = &self.settings;
        let bare = settings.bare();
        let held = self.held.as_ref().unwrap_or(&bare);
        let keyspace = self.name.clone();
        match part {
            Part::Keyspace if self.mode == Mode::Add => self.additions(),
            Part::Controls => held.controls.commands_to(&settings.controls, &keyspace),
            Part::Required | Part::Indexes if self.mode == Mode::Add => Vec::new(),
            _ if !self.differs_in(part) => Vec::new(),
            Part::Keyspace => Vec::from_iter(self.creation()),
            Part::Strict => vec![Command::SetStrict { keyspace, is_strict: settings.is_strict }],
            Part::SizeLimit => vec![Command::SetSizeLimit { keyspace, bytes: settings.max_bytes }],
            // The request for those is no command.
            Part::Fields => Vec::new(),
            Part::Required => vec![Command::Require { keyspace, members: Vec::from_iter(settings.required.clone()) }],
            Part::Indexes => {
                let remove = |paths: &Vec<_>| Command::RemoveIndex { keyspace: keyspace.clone(), paths: paths.clone() };
                let add = |paths: &Vec<_>| Command::AddIndex { keyspace: keyspace.clone(), paths: paths.clone() };
                let removals = held.indexes.difference(&settings.indexes).map(remove);
                removals.chain(settings.indexes.difference(&held.indexes).map(add)).collect()
            }
        }
    }

    /// A program adds its fields, required fields and indexes in one write set. That also creates a plain keyspace, so
    /// that no member accepts a document without them.
    fn additions(&self) -> Vec<Command> {
        let mut commands = Vec::new();
        if self.held.is_none() && (self.settings.kind.is_none() || self.settings.is_certified) {
            commands.extend(self.creation());
        }
        if self.held.as_ref() != Some(&self.settings) && self.settings.max_bytes.is_none() {
            commands.push(Command::Ensure { keyspace: self.name.clone(), wanted: Box::new(self.wanted.clone()) });
        }
        commands
    }

    /// `None` for a name that no Redis database can have, which the checks have rejected.
    fn creation(&self) -> Option<Command> {
        let name = self.name.clone();
        let sequence = self.settings.sequence;
        match (self.settings.kind, self.settings.is_certified) {
            (None, true) => DatabaseId::named(&name).map(Command::CertifyDatabase),
            (None, false) => DatabaseId::named(&name).map(Command::CreateDatabase),
            (Some(kind), true) => Some(Command::CreateCertified { name, kind, sequence }),
            (Some(kind), false) => Some(Command::Create { name, kind, sequence }),
        }
    }

    async fn run<C: Cluster>(&self, cluster: &C, command: Command) -> Result<(), C::Error> {
        let is_addition = matches!(command, Command::Ensure { .. } | Command::SetSizeLimit { .. });
        let Err(error) = cluster.run(command).await else { return Ok(()) };
        match C::refusal(&error).filter(|_| self.mode == Mode::Add) {
            // Another program has started at the same time.
            Some(Refusal::KeyspaceExists(_)) if !is_addition => Ok(()),
            Some(Refusal::Forbidden { name, .. }) if is_addition => {
                // The model can have new objects although no setting is missing.
                let Some(first) = self.plan().into_iter().next() else { return Ok(()) };
                let verb = format!("add {:?} for `{}`, which needs the role `admin`", first.setting, self.name);
                Err(C::refused(Refusal::Forbidden { name: name.clone(), verb, placement: None }))
            }
            _ => Err(error),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Schema;

    const ORDERS: &str = "keyspaces.orders = { kind = 'doc', strict = true, require = ['/n'], indexes = [['/n']] }";

    /// The names of the commands that lead from one schema file to another.
    fn commands(held: &str, wanted: &str, mode: Mode) -> Vec<String> {
        let held: Schema = held.parse().unwrap();
        let wanted: Schema = wanted.parse().unwrap();
        let mut targets = Vec::new();
        for (name, wanted) in wanted.keyspaces {
            targets.push(Target::new(&name, held.keyspaces.get(&name).cloned(), wanted, mode).unwrap());
        }
        let mut names = Vec::new();
        for step in steps(&[], &targets) {
            let Step::Part(target, part) = step else { unreachable!() };
            let name = |command: &Command| format!("{command:?}").split([' ', '(']).next().unwrap().to_owned();
            names.extend(target.commands(part).iter().map(name));
        }
        names
    }

    #[test]
    fn a_program_creates_a_keyspace_with_its_settings_and_an_operator_adds_them_singly() {
        assert_eq!(commands("", ORDERS, Mode::Add), ["Ensure", "SetStrict"]);
        assert_eq!(commands("", ORDERS, Mode::Replace), ["Create", "SetStrict", "Require", "AddIndex"]);
    }

    #[test]
    fn only_a_prune_removes_settings() {
        let bare = "keyspaces.orders.kind = 'doc'";
        assert_eq!(commands(ORDERS, bare, Mode::Add), [""; 0]);
        assert_eq!(commands(ORDERS, bare, Mode::Replace), [""; 0]);
        assert_eq!(commands(ORDERS, bare, Mode::Prune), ["SetStrict", "Require", "RemoveIndex"]);
    }

    #[test]
    fn a_history_follows_the_creation_of_all_keyspaces() {
        let wanted = "keyspaces.a = { kind = 'doc', history = { into = 'z' } }";
        assert_eq!(commands("", wanted, Mode::Replace), ["Create", "Create", "SetHistory"]);
        assert_eq!(commands("", wanted, Mode::Add), ["Ensure", "Ensure", "SetHistory"]);
    }
}
