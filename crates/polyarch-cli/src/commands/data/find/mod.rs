//! `polyarch find`: list the documents that match conditions.

pub(crate) mod report;

use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use clap::Args;
use polyarch_client::{Find, QueryPlan, Record, Session};
use polyarch_crdt::document;
use polyarch_crdt::query::Condition;
use polyarch_transfer::sheet::{DocumentSheet, Style};
use serde::Serialize;

use super::filter::{Argument, expression_of, filter_of, parse_argument};
use super::order::{OrderArguments, Paths};
use super::read_flags::KeyRangeArguments;
use super::scan::{note_conflicts, print_key, print_record};
use crate::commands::spinner;
use crate::connection::{ConnectionArguments, ReadArguments, SessionArguments};
use crate::coverage::CoverageArguments;
use crate::failure::Failure;
use crate::placements::each::Each;
use crate::terminal::{Output, counted, note, printable_line, shell_word, warn};

/// Find documents by their content
#[derive(Debug, Args)]
#[command(after_help = "\
All conditions must hold. Quote those with <, >, !, * or a space, which a shell would interpret:
  /customer=ada             also !=, <, <=, > and >=; comparisons hold within one type
  '/stage one-of new,paid'  or a JSON array
  '/stage none-of new,paid' also if it is absent
  '/name starts-with Lo'
  '/name contains lace'     without case and accents if the path has the type text
  '/note exists'            also if it is null
  '/note absent'
  '/total mistyped'         its value does not fit the type of `polyarch keyspace type`
With the type time, a month or a date is that period, in UTC unless it names a zone:
  '/paid=2026-03[Europe/Paris]'
`and`, `or` and parentheses join conditions, inside one argument or as arguments of their own. An `or` inside an \
argument does not reach beyond it, so each of these lines needs /stage=new:
  /stage=new '/owner=ada or /author=ada'
  /stage=new '(' /owner=ada or /author=ada ')'
With `has`, all conditions hold for one element:
  '/items has (/sku=tea and /qty>1)'
A path is a JSON Pointer, in which * is any element or field, and a number also selects an element of an array. \
Write a path that contains an operator as a JSON string.

A value is JSON if it parses, and otherwise a string: /zip=8001 is a number, and '/zip=\"8001\"' is a string. If \
only the other reading has matches, the command prints a note. If the path has a type, the value is read as that \
type. A warning names the values that the query could not compare.

A value that could be a mistake must be JSON, as in '/note=\"\"' and '/city!=\"North York\"'. Otherwise the command \
fails, and prints that spelling.

With --csv, the columns have the order of --fields.

Prints documents as `polyarch scan` does, also with --json. A query is not a snapshot. Without an index \
(`polyarch index add`), it reads all documents and sorts at most 10,000.

`polyarch report` counts and sums the matching documents.

--explain with --json: {\"index\": [PATH..]|null, \"examined\", \"results\"}

Examples:
  polyarch find orders /customer=ada '/total>=100' --sort /created --reverse --limit 20
  polyarch find orders --sort /stage,-/created --skip 40 --limit 20 --fields /customer,/total
  polyarch find orders '/tags/*=sale' --keys-only
  polyarch find orders /customer=ada --explain")]
pub(crate) struct FindCommand {
    #[command(flatten)]
    selection: SelectionArguments,
    #[command(flatten)]
    order: OrderArguments,
    /// Leave out this many of the first documents
    #[arg(long, value_name = "N")]
    skip: Option<u64>,
    /// Print only the values at these paths, as in /customer,/total
    #[arg(long, value_name = "PATH", value_parser = Paths::parse)]
    fields: Vec<Paths>,
    /// Print keys without documents
    #[arg(long)]
    keys_only: bool,
    /// Run the query, and print its index and the number of documents that it read instead of its results
    #[arg(long)]
    explain: bool,
    #[command(flatten)]
    coverage: CoverageArguments,
    #[command(flatten)]
    read: ReadArguments,
    /// Print the documents as CSV for a spreadsheet. --csv=semicolon writes semicolons and decimal commas
    #[arg(long, value_name = "STYLE", num_args = 0..=1, require_equals = true, default_missing_value = "comma")]
    #[arg(conflicts_with_all = ["json", "keys_only", "explain"])]
    csv: Option<Style>,
    /// Print JSON lines
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    session: SessionArguments,
}

#[derive(Debug, Args)]
struct SelectionArguments {
    /// Name or id of a keyspace of the kind doc
    keyspace: String,
    /// Such as /customer=ada or '/total>=100'
    #[arg(value_name = "CONDITION", value_parser = parse_argument)]
    conditions: Vec<Argument>,
    #[command(flatten)]
    range: KeyRangeArguments,
}

impl SelectionArguments {
    fn query(&self, session: &Session) -> Result<Find, Failure> {
        Ok(self.query_of(session, expression_of(&self.conditions)?.conditions()))
    }

    fn query_of(&self, session: &Session, conditions: Vec<Condition>) -> Find {
        let mut find = session.find(&self.keyspace, filter_of(conditions)).prefix(self.range.prefix.as_bytes());
        if let Some(after) = &self.range.after {
            find = find.start([after.as_bytes(), b"\0"].concat());
        }
        if let Some(before) = &self.range.before {
            find = find.end(before.as_bytes());
        }
        find
    }

    fn warnings(&self, plan: &QueryPlan) -> Vec<String> {
        plan.warnings.iter().map(|warning| warning.message(&self.keyspace)).collect()
    }
}

#[derive(Serialize)]
struct PlanObject<'a> {
    index: Option<&'a [String]>,
    examined: u64,
    results: u64,
}

impl FindCommand {
    /// How the command lists the documents of several placements.
    pub(crate) fn for_each(&self) -> Result<Each, Failure> {
        if self.csv.is_some() {
            return Err(Failure::usage("--csv takes one placement")
                .hint("`polyarch export --csv` writes a file for each placement"));
        }
        if self.order.is_given() || self.skip.is_some() {
            note("--sort, --reverse, --skip and --limit apply to each placement separately");
        }
        Ok(Each::reading(&self.selection.keyspace, self.coverage))
    }

    pub(crate) fn run(self, connection: ConnectionArguments) -> Result<(), Failure> {
        connection.run(async |connection| {
            let session = self.session.session(&self.read.client(&connection.client))?;
            let mut output = Output::stdout();
            let find = self.order.apply(self.query(&session)?);
            let mut find = find.skip(self.skip.unwrap_or(0)).fields(&Paths::all(&self.fields));
            let results = self.print_documents(&mut find, &session, &mut output).await?;
            if self.explain {
                self.print_plan(find.plan(), results, &mut output)?;
            }
            output.flush()?;
            self.selection.warnings(find.plan()).iter().for_each(|warning| warn(warning));
            if results == 0 && self.order.limit != Some(0) && self.skip.is_none() {
                // The result is complete, so an error here must not fail the command.
                let _ = self.note_other_reading(&session).await;
            }
            Ok(())
        })
    }

    fn query(&self, session: &Session) -> Result<Find, Failure> {
        let find = self.selection.query(session)?;
        // Only JSON records have contexts.
        Ok(if self.json && !self.keys_only { find } else { find.without_contexts() })
    }

    /// Returns the number of documents.
    async fn print_documents(&self, find: &mut Find, session: &Session, output: &mut Output) -> Result<u64, Failure> {
        let mut documents = 0;
        let mut conflicting = 0;
        // The columns are known only after the last document.
        let sheet = self.csv.map(DocumentSheet::new).transpose()?;
        let mut sheet = sheet.map(|sheet| sheet.ordered_by(&Paths::all(&self.fields)));
        let progress = sheet.as_ref().map(|_| spinner("documents"));
        while let Some(page) = find.next_page().await? {
            documents += page.records.len() as u64;
            if self.explain {
                continue;
            }
            for (key, record) in &page.records {
                match &mut sheet {
                    Some(sheet) => record.values().try_for_each(|text| sheet.push(key, &document::read(text)))?,
                    None => self.print_document(key, record, session, output)?,
                }
                conflicting += usize::from(!record.conflicts().is_empty());
            }
            if let Some(progress) = &progress {
                progress.set_position(documents);
            }
            // The next match can take long to find.
            output.flush()?;
        }
        drop(progress);
        if let Some(sheet) = sheet {
            sheet.finish(&mut |line| Ok(output.csv_line(line)?))?;
            if !self.fields.is_empty() {
                output.flush()?;
                note("`import --replace` of this table would remove all other fields of its documents");
            }
        }
        if !self.json && !self.keys_only {
            note_conflicts(conflicting, output)?;
        }
        Ok(documents)
    }

    fn print_document(
        &self,
        key: &[u8],
        record: &Record,
        session: &Session,
        output: &mut Output,
    ) -> Result<(), Failure> {
        if self.keys_only {
            print_key(key, self.json, output)
        } else {
            print_record(key, record, session, self.json, output)
        }
    }

    fn print_plan(&self, plan: &QueryPlan, results: u64, output: &mut Output) -> Result<(), Failure> {
        if self.json {
            return output.json(&PlanObject { index: plan.index.as_deref(), examined: plan.examined, results });
        }
        let index = plan.index.as_ref().map_or_else(|| "none".to_owned(), |paths| printable_line(&paths.join(" ")));
        output.line(format_args!("index     {index}"))?;
        output.line(format_args!("examined  {}", counted(plan.examined, "document")))?;
        output.line(format_args!("results   {results}"))
    }

    /// Prints a note if documents match once one value, or each value, is read as a string.
    async fn note_other_reading(&self, session: &Session) -> Result<(), Failure> {
        for reading in expression_of(&self.selection.conditions)?.string_readings() {
            if self.selection.query_of(session, reading.conditions).limit(1).next().await?.is_some() {
                let words: Vec<String> = reading.texts.iter().map(|text| shell_word(Path::new(text))).collect();
                let words = printable_line(&words.join(" "));
                note(&format!("a value is read as JSON if it parses; documents match with a string: {words}"));
                break;
            }
        }
        Ok(())
    }
}
