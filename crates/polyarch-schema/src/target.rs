//! The settings that a keyspace will have, and what can keep it from getting them.

use polyarch_model::api::Refusal;
use polyarch_model::api::survey::{Survey, SurveyPage, SurveySubject};
use polyarch_model::cluster::catalog::{Aspect, FieldSettings};

use crate::KeyspaceSchema;
use crate::cluster::{Cluster, survey, survey_page};
use crate::plan::applied;

/// What happens to the settings that a keyspace already has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Mode {
    /// They all stay, as with a program's `ensure`.
    Add,
    /// Those that contradict the schema are replaced.
    Replace,
    /// Those that the schema does not have are also removed.
    Prune,
}

/// Why a keyspace cannot get its settings. Nothing was changed.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Obstacle {
    /// The keyspace exists with another kind, certification or id settings.
    OtherDefinition {
        /// Its definition.
        held: String,
        /// That of the schema.
        wanted: String,
    },
    /// The settings contradict stored ones, or exceed a limit.
    Invalid(String),
    /// The keyspace is to store a history, but has documents or stores another one.
    InUse,
    /// Stored documents are missing fields that would be required.
    Incomplete {
        /// The new required fields.
        fields: Vec<String>,
        /// The documents.
        found: Box<SurveyPage>,
    },
    /// Stored documents do not fit new types.
    Mistyped {
        /// The new types.
        types: FieldSettings,
        /// The documents.
        found: Box<SurveyPage>,
    },
}

/// A keyspace whose change has been checked.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Target {
    /// Its name.
    pub name: String,
    /// Its settings now, or `None` if it does not exist.
    pub held: Option<KeyspaceSchema>,
    /// Its settings in the schema.
    pub wanted: KeyspaceSchema,
    /// Its settings afterwards.
    pub settings: KeyspaceSchema,
    pub(crate) mode: Mode,
}

impl Target {
    /// Combines the settings of the cluster and of the schema, and checks the stored documents. It changes nothing.
    ///
    /// # Errors
    /// Those of the requests.
    pub async fn survey<C: Cluster>(
        cluster: &C,
        name: &str,
        held: Option<KeyspaceSchema>,
        wanted: KeyspaceSchema,
        mode: Mode,
    ) -> Result<Result<Self, Obstacle>, C::Error> {
        let target = match Self::new(name, held, wanted, mode) {
            Ok(target) => target,
            Err(obstacle) => return Ok(Err(obstacle)),
        };
        Ok(target.stored_obstacle(cluster).await?.map_or(Ok(target), Err))
    }

    pub(crate) fn new(
        name: &str,
        held: Option<KeyspaceSchema>,
        wanted: KeyspaceSchema,
        mode: Mode,
    ) -> Result<Self, Obstacle> {
        let bare = wanted.bare();
        let own = held.as_ref().unwrap_or(&bare);
        let settings = if mode == Mode::Add {
            let settings = own.ensuring(name, &wanted).map_err(Obstacle::Invalid)?;
            debug_assert!(own.required.is_subset(&settings.required) && own.indexes.is_subset(&settings.indexes));
            settings
        } else {
            replacing(name, own, &wanted, mode)?
        };
        Ok(Self { name: name.to_owned(), held, wanted, settings, mode })
    }

    async fn stored_obstacle<C: Cluster>(&self, cluster: &C) -> Result<Option<Obstacle>, C::Error> {
        let Some(held) = &self.held else { return Ok(None) };
        if self.wanted.controls.history_of.is_some() && held.controls.history_of.is_none() {
            let first_page = survey_page(cluster, Survey::new(&self.name, SurveySubject::Remnants)).await;
            if self.visible::<C>(first_page)?.examined > 0 {
                return Ok(Some(Obstacle::InUse));
            }
        }
        // An operator gets the other settings, and repairs the documents afterwards.
        if self.mode != Mode::Add {
            return Ok(None);
        }
        let fields: Vec<String> = self.wanted.required.difference(&held.required).cloned().collect();
        if !fields.is_empty() {
            let found = self.find(cluster, SurveySubject::Incomplete(fields.clone())).await?;
            if found.first.is_some() {
                return Ok(Some(Obstacle::Incomplete { fields, found: Box::new(found) }));
            }
        }
        let added = self.settings.fields.missing_from(&held.fields);
        let types: FieldSettings = added.filter(|one| one.aspect() == Aspect::Type).cloned().collect();
        if !types.all().is_empty() {
            let found = self.find(cluster, SurveySubject::Mistyped(types.clone())).await?;
            if found.first.is_some() {
                return Ok(Some(Obstacle::Mistyped { types, found: Box::new(found) }));
            }
        }
        Ok(None)
    }

    pub(crate) async fn find<C: Cluster>(&self, cluster: &C, subject: SurveySubject) -> Result<SurveyPage, C::Error> {
        self.visible::<C>(survey(cluster, Survey::new(&self.name, subject), &mut |_| {}).await)
    }

    /// A program that may read only some keys finds nothing. Such a login cannot change the schema either.
    fn visible<C: Cluster>(&self, found: Result<SurveyPage, C::Error>) -> Result<SurveyPage, C::Error> {
        match found {
            Err(error) if self.mode == Mode::Add && matches!(C::refusal(&error), Some(Refusal::Forbidden { .. })) => {
                Ok(SurveyPage::default())
            }
            found => found,
        }
    }
}

fn replacing(
    name: &str,
    held: &KeyspaceSchema,
    wanted: &KeyspaceSchema,
    mode: Mode,
) -> Result<KeyspaceSchema, Obstacle> {
    if held.bare() != wanted.bare() {
        return Err(Obstacle::OtherDefinition { held: held.definition(), wanted: wanted.definition() });
    }
    if let (Some(own), Some(other)) = (&held.controls.history_of, &wanted.controls.history_of)
        && own != other
    {
        return Err(Obstacle::InUse);
    }
    let settings = applied(held, wanted, mode == Mode::Prune);
    settings.check(name, held).map_err(Obstacle::Invalid)?;
    Ok(settings)
}
