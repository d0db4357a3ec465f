//! The totals or the report of several placements.

use std::collections::BTreeMap;

use polyarch_client::{Client, GroupTotal, PlacementName, Refusal, ValueType};
use polyarch_crdt::decimal::Decimal;
use polyarch_crdt::document;
use polyarch_crdt::query::typed_key;
use polyarch_crdt::totals::Amount;

use super::FindCommand;
use crate::commands::data::declarations::declarations_of;
use crate::connection::ConnectionArguments;
use crate::coverage::{Coverage, CoverageArguments};
use crate::failure::Failure;
use crate::placements::{Absences, Missing, for_each, note_without_keyspace, selected};
use crate::terminal::{Output, warn};

pub(super) const INCOMPLETE: &str = "the totals may be incomplete";
/// The most groups of all placements together.
const GROUPS_MAX: usize = 1_000_000;

/// The groups by their order keys.
#[derive(Default)]
pub(super) struct Sum {
    groups: BTreeMap<Option<Vec<u8>>, GroupTotal>,
    /// The first placement, with the type of its groups.
    first: Option<(PlacementName, Option<ValueType>)>,
}

/// A command whose results in several placements add up to one.
pub(super) trait Summed {
    type Part;
    type Sum: Default;

    /// The result in one placement, with its warnings.
    async fn part(&self, client: &Client) -> Result<(Self::Part, Vec<String>), Failure>;

    fn add(sum: &mut Self::Sum, name: &PlacementName, part: Self::Part) -> Result<(), Failure>;

    fn print(&self, sum: Self::Sum) -> Result<(), Failure>;

    fn run_in_several(&self, mut connection: ConnectionArguments, wanted: CoverageArguments) -> Result<(), Failure> {
        let patterns = connection.take_patterns();
        connection.run(async |connection| {
            let names = selected(connection, &patterns).await?;
            let mut sum = Self::Sum::default();
            let mut coverage = Coverage::default();
            let mut absences = Absences::default();
            let mut failures = Vec::new();
            let work = async |name: &PlacementName| {
                let client = connection.client.placement(name);
                match Missing::asked(&client).await {
                    Ok((node, missing)) => (missing, self.part(&client.only(&node)).await),
                    Err(error) => (Missing::default(), Err(error.into())),
                }
            };
            let take = |name: &PlacementName, (missing, part): (_, Result<(_, Vec<String>), Failure>)| {
                absences.add(name, missing);
                let Ok((part, warnings)) = part.map_err(|failure| failures.push((name.clone(), failure))) else {
                    return Ok(());
                };
                warnings.iter().for_each(|warning| warn(&format!("{name}: {warning}")));
                Self::add(&mut sum, name, part)
            };
            for_each(&names, work, take).await?;
            if failures.len() == names.len() {
                let (name, failure) = failures.swap_remove(0);
                return Err(failure.after(format_args!("placement `{name}`")));
            }
            let mut without_keyspace = Vec::new();
            for (name, failure) in failures {
                if matches!(failure.refusal(), Some(Refusal::UnknownKeyspace(_))) {
                    without_keyspace.push(name);
                } else {
                    coverage.keep::<()>(name, Err(failure))?;
                }
            }
            self.print(sum)?;
            note_without_keyspace(without_keyspace);
            absences.warn(&connection.client).await;
            coverage.finish(wanted)?;
            absences.check(INCOMPLETE, wanted)
        })
    }
}

impl Summed for FindCommand {
    /// The type of the groups, and their totals.
    type Part = (Option<ValueType>, Vec<GroupTotal>);
    type Sum = Sum;

    async fn part(&self, client: &Client) -> Result<(Self::Part, Vec<String>), Failure> {
        let session = self.session.session(&self.read.client(client))?;
        let mut find = self.query(&session)?;
        let totals = find.totals(self.sum.as_deref(), self.by.as_deref()).await?;
        let mut group_type = None;
        if let Some(by) = &self.by {
            group_type = declarations_of(client, &self.selection.keyspace).await?.type_of(by);
        }
        Ok(((group_type, totals), self.selection.warnings(find.plan())))
    }

    fn add(sum: &mut Sum, name: &PlacementName, (group_type, totals): Self::Part) -> Result<(), Failure> {
        sum.add(name, group_type, totals)
    }

    fn print(&self, sum: Sum) -> Result<(), Failure> {
        let mut output = Output::stdout();
        self.print_totals(&Vec::from_iter(sum.groups.into_values()), &mut output)?;
        output.flush()
    }
}

impl Sum {
    fn add(
        &mut self,
        name: &PlacementName,
        group_type: Option<ValueType>,
        totals: Vec<GroupTotal>,
    ) -> Result<(), Failure> {
        let (first, first_type) = self.first.get_or_insert_with(|| (name.clone(), group_type));
        if *first_type != group_type {
            return Err(different_types(first, name));
        }
        for mut total in totals {
            let key = total.group.as_ref().map(|text| typed_key(group_type, &document::read(text)));
            if let Some(earlier) = self.groups.remove(&key) {
                total.count += earlier.count;
                total.group = total.group.min(earlier.group);
                total.sum = total.sum.zip(earlier.sum).map(|(one, other)| plus(&one, &other)).transpose()?;
            }
            self.groups.insert(key, total);
        }
        if self.groups.len() > GROUPS_MAX {
            return Err(Failure::refused(format_args!(
                "the placements have more than {GROUPS_MAX} groups; add a condition"
            )));
        }
        Ok(())
    }
}

pub(super) fn different_types(one: &PlacementName, other: &PlacementName) -> Failure {
    Failure::refused(format_args!("the path of --by has different types in `{one}` and `{other}`"))
        .hint("apply one schema to all placements")
}

fn plus(one: &str, other: &str) -> Result<String, Failure> {
    let both = Decimal::parse(one.as_bytes()).zip(Decimal::parse(other.as_bytes()));
    both.map(|(one, other)| one.plus(&other).to_string()).ok_or_else(|| Failure::refused("a sum has too many digits"))
}
