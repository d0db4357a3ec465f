//! `polyarch report`: sums, averages, least and greatest values, for each group of documents.

use clap::Args;
use polyarch_client::{Client, Measured, PlacementName, Refusal, ReportRow};
use polyarch_crdt::document;
use polyarch_http::json::ReportRowObject;
use polyarch_model::api::query::ReportRequest;
use polyarch_query::Table;
use polyarch_transfer::sheet::{Cell, Style};

use super::SelectionArguments;
use crate::commands::data::declarations::declarations_of;
use crate::commands::data::filter::expression_of;
use crate::commands::data::open_conflicts::first_open;
use crate::commands::data::order::Paths;
use crate::commands::spinner;
use crate::connection::{ConnectionArguments, ReadArguments, SessionArguments};
use crate::coverage::{Coverage, CoverageArguments};
use crate::failure::Failure;
use crate::placements::{Absences, Missing, for_each, note_without_keyspace, selected};
use crate::terminal::{Output, printable_line, warn};

const INCOMPLETE: &str = "the totals may be incomplete";

/// Compute counts, sums, averages, least and greatest values, by value or by period
#[derive(Debug, Args)]
#[command(after_help = "\
Conditions and paths are those of `polyarch find`. Under a *, only the elements that meet the conditions are grouped and \
measured. --by and the measures can be repeated, or take several paths between commas.

Prints a header, and then one row per group, with tabs between its values: the group as JSON, the count of its \
documents, and the sums, averages, minima and maxima. With --json, one line per group: {\"group\": [..], \"count\", \
\"sum\": [..], \"avg\": [..], \"min\": [..], \"max\": [..]}

The group null has absent values, null and empty lists. Measures skip absent values and null. Without any value, a \
sum is 0, and the other measures are null. An average is rounded to 12 decimal places, or to the places of its sum if \
that has more.

A suffix of --by selects a period. Groups need no type, but a condition on a period needs the type time.
  :hour   2026-10-25T02:00:00+01:00; an hour that the clocks repeat is two groups
  :day    2026-10-25; a day can have 23 or 25 hours
  :week   2026-W43; by ISO 8601, a week begins on Monday, and is in the year of its Thursday
  :month  2026-10
  :year   2026
  :value  the stored value; /a:day:value groups by a field with the name a:day

Without --zone, the command warns if the offset of a stored time would give another day, week, month or year. A \
stored date is the same day in every zone, and under :hour it is a group of its own. A period without documents has \
no row.

--top ranks the groups by the first measure, in the order --sum, --avg, --min, --max. Ties keep the order of their \
groups.

A node checks the paths and the zone before it reads a document. A report fails at the first group or element past a \
limit, with the code query-limit, and is never cut short silently.

After each second of work, the groups so far travel to the client and back. Over a slow link, keep the number of \
groups small.

The CSV of a report has no keys, so `polyarch import` reads it as an ordinary table, and keeps its apostrophes.

With --placement 'shop-*', the report covers all those placements. If one is missing or a holder is away, a warning \
names it, and the exit status is 6. The averages and the largest groups are those of all documents together.

Examples:
  polyarch report orders /paid=2026-03 --by /paid:day --zone Europe/Paris --sum /total,/tip --avg /total
  polyarch report orders --by '/items/*/sku' --sum '/items/*/qty' --top 10
  polyarch report orders --by /paid:month,/shop --sum /total --csv > months.csv")]
pub(crate) struct ReportCommand {
    #[command(flatten)]
    selection: SelectionArguments,
    /// Group by the values at this path, or by periods: PATH:hour, :day, :week, :month or :year
    #[arg(long, value_name = "PATH", value_parser = Paths::parse)]
    by: Vec<Paths>,
    /// Time zone of the periods in groups and conditions, such as Europe/Paris or -05:00 [default: UTC]
    #[arg(long, allow_hyphen_values = true)]
    zone: Option<String>,
    /// Exact sum of the numbers at this path
    #[arg(long, value_name = "PATH", value_parser = Paths::parse)]
    sum: Vec<Paths>,
    /// Average of the numbers at this path
    #[arg(long, value_name = "PATH", value_parser = Paths::parse)]
    avg: Vec<Paths>,
    /// Least number or earliest time at this path
    #[arg(long, value_name = "PATH", value_parser = Paths::parse)]
    min: Vec<Paths>,
    /// Greatest number or latest time at this path
    #[arg(long, value_name = "PATH", value_parser = Paths::parse)]
    max: Vec<Paths>,
    /// Only the N largest groups, by the first column after the count, or else by the count
    #[arg(long, value_name = "N", requires = "by", value_parser = clap::value_parser!(u32).range(1..))]
    top: Option<u32>,
    /// Print CSV for a spreadsheet. --csv=semicolon writes semicolons and decimal commas
    #[arg(long, value_name = "STYLE", num_args = 0..=1, require_equals = true, default_missing_value = "comma")]
    csv: Option<Style>,
    /// Print JSON lines
    #[arg(long, conflicts_with = "csv")]
    json: bool,
    #[command(flatten)]
    coverage: CoverageArguments,
    #[command(flatten)]
    read: ReadArguments,
    #[command(flatten)]
    session: SessionArguments,
}

impl ReportCommand {
    pub(crate) fn run(self, connection: ConnectionArguments) -> Result<(), Failure> {
        let has_periods = Paths::all(&self.by).iter().any(|path| path.contains(':') && !path.ends_with(":value"));
        let names_zone = expression_of(&self.selection.conditions)?.comparisons().iter().any(|one| one.names_zone());
        if has_periods && self.zone.is_none() && names_zone {
            warn("the zone of a condition does not apply to the groups, which are in UTC; pass --zone");
        }
        if connection.selects_several() {
            return self.run_in_several(connection);
        }
        connection.run(async |connection| {
            let (client, absences) = Absences::asked(&connection.client).await?;
            let progress = spinner("documents read");
            let report = self.rows(&client, self.request(), |read| progress.set_position(read)).await;
            drop(progress);
            let (rows, warnings) = report?;
            self.print_rows(&rows)?;
            warnings.iter().for_each(|warning| warn(warning));
            absences.warn(&connection.client).await;
            absences.check(INCOMPLETE, self.coverage)
        })
    }

    fn run_in_several(&self, mut connection: ConnectionArguments) -> Result<(), Failure> {
        let patterns = connection.take_patterns();
        connection.run(async |connection| {
            let names = selected(connection, &patterns).await?;
            let mut sum = Sum::default();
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
            let take = |name: &PlacementName, (missing, part): (_, Result<Part, Failure>)| {
                absences.add(name, missing);
                let Ok(part) = part.map_err(|failure| failures.push((name.clone(), failure))) else { return Ok(()) };
                part.warnings.iter().for_each(|warning| warn(&format!("{name}: {warning}")));
                sum.add(name, part)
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
            self.print_rows(&sum.into_rows())?;
            note_without_keyspace(without_keyspace);
            absences.warn(&connection.client).await;
            coverage.finish(self.coverage)?;
            absences.check(INCOMPLETE, self.coverage)
        })
    }

    async fn part(&self, client: &Client) -> Result<Part, Failure> {
        // The largest group of all need not be among the largest of any placement.
        let mut complete = self.request();
        complete.top = None;
        let (rows, warnings) = self.rows(client, complete, |_| {}).await?;
        let declarations = declarations_of(client, &self.selection.keyspace).await?;
        Ok(Part { empty: Table::of_placements(&self.request(), &declarations), rows, warnings })
    }

    fn request(&self) -> ReportRequest {
        let paths = |lists: &Vec<Paths>| Paths::all(lists).into_iter().map(str::to_owned).collect();
        let mut request = ReportRequest::of_measures([&self.sum, &self.avg, &self.min, &self.max].map(paths));
        request.by = paths(&self.by);
        request.zone.clone_from(&self.zone);
        request.top = self.top;
        request
    }

    /// The rows and the warnings of one placement.
    async fn rows(
        &self,
        client: &Client,
        request: ReportRequest,
        progress: impl FnMut(u64),
    ) -> Result<(Vec<ReportRow>, Vec<String>), Failure> {
        let session = self.session.session(&self.read.client(client))?;
        let mut find = self.selection.query(&session)?;
        let member = |path: &str| path.split(['/', ':']).nth(1).map(str::to_owned);
        let paths = request.by.iter().chain(request.measures.iter().map(|(_, path)| path));
        let members: Vec<_> = paths.map(|path| member(path)).collect();
        let disputed = first_open(&session, &self.selection.keyspace, |field| members.contains(&member(field))).await;
        let rows = find.report_with_progress(&request.into(), progress).await?;
        let mut warnings = self.selection.warnings(find.plan());
        if let Some(place) = disputed {
            warnings.push(format!("a report counts the latest value of an open conflict, as in {place}"));
        }
        Ok((rows, warnings))
    }

    fn print_rows(&self, rows: &[ReportRow]) -> Result<(), Failure> {
        let request = self.request();
        let mut names = request.by.clone();
        names.push("count".to_owned());
        names.extend(request.measures.iter().map(|(function, path)| format!("{}({path})", function.as_str())));
        let mut output = Output::stdout();
        if self.json {
            rows.iter().try_for_each(|row| output.json(&ReportRowObject::new(&request, row, false)))?;
        } else if let Some(style) = self.csv {
            output.csv_line(&style.header(&names))?;
            rows.iter().try_for_each(|row| output.line(csv_line(style, row)))?;
        } else {
            let header = names.iter().map(|name| printable_line(name)).collect();
            print_columns(&Vec::from_iter([header].into_iter().chain(rows.iter().map(texts))), &mut output)?;
        }
        output.flush()
    }
}

/// The report of one of several placements.
struct Part {
    /// A table without rows, which has the placement's types.
    empty: Table,
    rows: Vec<ReportRow>,
    warnings: Vec<String>,
}

/// The rows of the placements so far, with the name of the first.
#[derive(Default)]
struct Sum(Option<(PlacementName, Table)>);

impl Sum {
    fn add(&mut self, name: &PlacementName, Part { empty, rows, .. }: Part) -> Result<(), Failure> {
        if let Some((first, _)) = self.0.as_ref().filter(|(_, table)| !table.groups_like(&empty)) {
            return Err(Failure::refused(format_args!(
                "the path of --by has different types in `{first}` and `{name}`"
            ))
            .hint("apply one schema to all placements"));
        }
        let (_, table) = self.0.get_or_insert((name.clone(), empty));
        let added = rows.into_iter().try_for_each(|row| table.add(row));
        added.map_err(|error| polyarch_client::Error::Refused(Refusal::Report(error)).into())
    }

    fn into_rows(self) -> Vec<ReportRow> {
        self.0.map(|(_, table)| table.into_rows()).unwrap_or_default()
    }
}

fn texts(row: &ReportRow) -> Vec<String> {
    let group = row.group.iter().map(|text| String::from_utf8_lossy(text).into_owned());
    let values =
        row.values.iter().map(|value| if *value == Measured::Empty { "null".to_owned() } else { value.to_string() });
    group.chain([row.count.to_string()]).chain(values).collect()
}

/// A terminal gets aligned columns instead of tabs.
fn print_columns(lines: &[Vec<String>], output: &mut Output) -> Result<(), Failure> {
    const WIDTH_MAX: usize = 40;
    if !output.is_terminal() {
        return lines.iter().try_for_each(|cells| output.line(cells.join("\t")));
    }
    let mut widths = vec![0; lines[0].len()];
    for cells in lines {
        for (width, cell) in widths.iter_mut().zip(cells) {
            *width = cell.chars().count().clamp(*width, WIDTH_MAX);
        }
    }
    lines.iter().try_for_each(|cells| {
        let padded: Vec<String> = cells.iter().zip(&widths).map(|(cell, width)| format!("{cell:width$}")).collect();
        output.line(padded.join("  ").trim_end())
    })
}

fn csv_line(style: Style, row: &ReportRow) -> String {
    let group: Vec<_> = row.group.iter().map(|text| document::read(text)).collect();
    let group = group.iter().map(|value| if value.is_null() { Cell::Absent } else { Cell::Json(value) });
    let count = row.count.to_string();
    let texts: Vec<String> = row.values.iter().map(Measured::to_string).collect();
    let values = row.values.iter().zip(&texts).map(|(value, text)| match value {
        Measured::Empty => Cell::Absent,
        Measured::Time(_) => Cell::Text(text),
        _ => Cell::Number(text),
    });
    style.row(group.chain([Cell::Number(&count)]).chain(values))
}
