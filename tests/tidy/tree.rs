//! The files of the repository, and its manifests.

use std::fs;
use std::path::Path;
use std::process::Command;

use crate::gitignore::IgnoreRules;

/// A file of the repository.
pub(crate) struct RepositoryFile {
    /// Relative to the repository root, with `/`.
    pub(crate) path: String,
    pub(crate) bytes: Vec<u8>,
}

impl RepositoryFile {
    /// A made-up file, for counter-examples.
    pub(crate) fn example(path: &str, text: &str) -> Self {
        Self { path: path.to_owned(), bytes: text.as_bytes().to_vec() }
    }

    /// The content, with invalid UTF-8 replaced.
    pub(crate) fn text(&self) -> String {
        String::from_utf8_lossy(&self.bytes).into_owned()
    }

    pub(crate) fn has_extension(&self, extension: &str) -> bool {
        Path::new(&self.path).extension().is_some_and(|found| found == extension)
    }
}

/// The root of the repository.
pub(crate) fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

/// All files that no `.gitignore` excludes, ordered by path.
pub(crate) fn files() -> Vec<RepositoryFile> {
    let mut files = files_in("", &IgnoreRules::default());
    files.sort_unstable_by(|one, other| one.path.cmp(&other.path));
    files
}

/// `directory` is empty or ends with `/`.
fn files_in(directory: &str, inherited: &IgnoreRules) -> Vec<RepositoryFile> {
    let location = root().join(directory);
    let rules = inherited.with_file(directory, &fs::read_to_string(location.join(".gitignore")).unwrap_or_default());
    let mut files = Vec::new();
    for entry in fs::read_dir(&location).unwrap_or_else(|error| panic!("{directory}: {error}")).flatten() {
        let path = format!("{directory}{}", entry.file_name().display());
        if entry.file_name() == ".git" || rules.ignores(&path) {
            continue;
        }
        if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            files.extend(files_in(&format!("{path}/"), &rules));
        } else if entry.path().is_file() {
            let bytes = fs::read(entry.path()).unwrap_or_else(|error| panic!("{path}: {error}"));
            files.push(RepositoryFile { path, bytes });
        }
    }
    files
}

/// The output of a command. If the command fails, the test fails with its standard error.
pub(crate) fn output(command: &mut Command) -> String {
    let output = command.output().unwrap_or_else(|error| panic!("{command:?}: {error}"));
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).expect("paths and names are UTF-8")
}

/// This machine's cargo, without network and without changing `Cargo.lock`.
pub(crate) fn cargo(command: &str) -> Command {
    let mut cargo = Command::new(env!("CARGO"));
    cargo.current_dir(root()).args([command, "--offline", "--locked"]);
    cargo
}

/// A `Cargo.toml` of a package.
pub(crate) struct Manifest {
    pub(crate) path: String,
    pub(crate) package: String,
    pub(crate) table: toml::Table,
}

/// One dependency in a manifest.
pub(crate) struct Dependency<'a> {
    pub(crate) name: &'a str,
    pub(crate) is_dev: bool,
    pub(crate) spec: &'a toml::Value,
}

impl Dependency<'_> {
    /// Whether its version is in the root's `[workspace.dependencies]`.
    pub(crate) fn is_of_workspace(&self) -> bool {
        self.spec.get("workspace").and_then(toml::Value::as_bool) == Some(true)
    }

    /// The requested features.
    pub(crate) fn features(&self) -> impl Iterator<Item = &str> {
        strings(self.spec.get("features"))
    }
}

impl Manifest {
    pub(crate) fn parse(path: &str, text: &str) -> Self {
        let table: toml::Table = text.parse().unwrap_or_else(|error| panic!("{path}: {error}"));
        let name = table.get("package").and_then(|package| package.get("name")).and_then(toml::Value::as_str);
        Self { path: path.to_owned(), package: name.unwrap_or_default().to_owned(), table }
    }

    /// The manifests of all packages.
    pub(crate) fn all() -> Vec<Self> {
        let files = files();
        let manifests = files.iter().filter(|file| file.path == "Cargo.toml" || file.path.ends_with("/Cargo.toml"));
        manifests.map(|file| Self::parse(&file.path, &file.text())).collect()
    }

    /// All dependencies, including those of single platforms and of build scripts.
    pub(crate) fn dependencies(&self) -> Vec<Dependency<'_>> {
        let platforms = self.table.get("target").and_then(toml::Value::as_table).into_iter().flatten();
        let platforms = platforms.filter_map(|(_, platform)| platform.as_table());
        let mut dependencies = Vec::new();
        for table in std::iter::once(&self.table).chain(platforms) {
            for (kind, is_dev) in [("dependencies", false), ("build-dependencies", false), ("dev-dependencies", true)] {
                let of_kind = table.get(kind).and_then(toml::Value::as_table).into_iter().flatten();
                dependencies.extend(of_kind.map(|(name, spec)| Dependency { name, is_dev, spec }));
            }
        }
        dependencies
    }

    /// The features of this package, each with the features that it enables.
    pub(crate) fn features(&self) -> impl Iterator<Item = (&str, Vec<&str>)> {
        let features = self.table.get("features").and_then(toml::Value::as_table).into_iter().flatten();
        features.map(|(name, enables)| (name.as_str(), strings(Some(enables)).collect()))
    }
}

/// The strings of an array; none if there is no array.
pub(crate) fn strings(array: Option<&toml::Value>) -> impl Iterator<Item = &str> {
    array.and_then(toml::Value::as_array).into_iter().flatten().filter_map(toml::Value::as_str)
}
