//! The table of the last release: rows of `docs/internals/profiling.md` that begin with a case's name.
//!
//! It has a count of each case in the build of the tests, which is there in CI, and one in a release build, which is what
//! people run. Neither says anything of the other.

/// The page that has it.
pub const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/internals/profiling.md");

/// The cell of a row that is of builds like this one. Before it lie the line's beginning, the name, and what is done.
const CELL: usize = if cfg!(debug_assertions) { 3 } else { 4 };

/// What a case took when the last release was made, if the page says so.
pub fn count(page: &str, case: &str) -> Option<u64> {
    let cells = page.lines().find_map(|line| row(line, case))?;
    cells.get(CELL)?.trim().parse().ok()
}

/// The page with another count of a case.
pub fn with_count(page: &str, case: &str, count: u64) -> String {
    let count = format!(" {count} ");
    let line = |line| match row(line, case) {
        Some(mut cells) if cells.len() > CELL => {
            cells[CELL] = &count;
            cells.join("|")
        }
        _ => line.to_owned(),
    };
    page.split('\n').map(line).collect::<Vec<_>>().join("\n")
}

/// The cells of a line, if it is the row of a case.
fn row<'a>(line: &'a str, case: &str) -> Option<Vec<&'a str>> {
    let row = line.strip_prefix("| `")?.strip_prefix(case)?.starts_with("` |");
    row.then(|| line.split('|').collect())
}
