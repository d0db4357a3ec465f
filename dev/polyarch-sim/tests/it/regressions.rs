//! The regression cases pass, and still generate the events that once failed.

use std::path::{Path, PathBuf};

use polyarch_sim::Sink;
use polyarch_sim::case::CaseFile;
use polyarch_sim::run::run_case;
use polyarch_sim::shrink;

/// The saved cases. There may be none, because a case that has become a test or a script is no longer needed.
fn files() -> Vec<PathBuf> {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("regressions");
    let Ok(entries) = std::fs::read_dir(directory) else { return Vec::new() };
    let mut paths: Vec<PathBuf> = entries.map(|entry| entry.expect("it can be listed").path()).collect();
    paths.retain(|path| path.extension().is_some_and(|extension| extension == "toml"));
    paths.sort();
    paths
}

#[test]
fn every_regression_passes_and_matches_its_recorded_script() {
    for path in files() {
        let file = CaseFile::read(&path).unwrap_or_else(|error| panic!("{error}"));
        let run = run_case(&file.case, None, Sink::Nowhere);
        assert_eq!(run.violation, None, "{}", path.display());
        let told = shrink::narrate(&file.case, &run);
        assert!(
            file.matches_script(&told),
            "{}: the simulator draws something else now, so this case shows nothing any more. Write a test or a \
             script that tells its story, and remove it.\nIt was:\n{}\nand is:\n{told}",
            path.display(),
            file.script
        );
    }
}

#[test]
fn a_case_is_written_as_it_is_read() {
    for path in files() {
        let file = CaseFile::read(&path).unwrap_or_else(|error| panic!("{error}"));
        let text = std::fs::read_to_string(&path).expect("it was just read");
        assert_eq!(file.to_text(), text, "{}", path.display());
    }
}
