//! The table of data commands. Each file has the rows, the options and the behaviour of one group.

mod bitmaps;
pub(crate) mod expiry;
mod export;
mod floats;
mod hashes;
mod hyperloglogs;
pub(crate) mod keys;
pub(crate) mod listings;
mod lists;
mod memory;
mod multi_pop;
pub(crate) mod publish;
mod random;
mod scripts;
pub(crate) mod sets;
mod sorted_sets;
mod streams;
pub(crate) mod strings;

use std::sync::LazyLock;

use crate::Spec;

static GROUPS: &[&[Spec]] = &[
    bitmaps::COMMANDS,
    expiry::COMMANDS,
    export::COMMANDS,
    floats::COMMANDS,
    hashes::COMMANDS,
    hyperloglogs::COMMANDS,
    keys::COMMANDS,
    listings::COMMANDS,
    lists::COMMANDS,
    memory::COMMANDS,
    random::COMMANDS,
    publish::COMMANDS,
    scripts::COMMANDS,
    sets::COMMANDS,
    sorted_sets::COMMANDS,
    streams::COMMANDS,
    strings::COMMANDS,
];

static BY_NAME: LazyLock<Vec<&Spec>> = LazyLock::new(|| {
    let mut all: Vec<&Spec> = GROUPS.iter().copied().flatten().collect();
    all.sort_unstable_by_key(|spec| spec.name);
    debug_assert!(all.is_sorted_by(|one, next| one.name < next.name), "two commands have one name");
    all
});

/// All data commands, sorted by name.
pub fn commands() -> &'static [&'static Spec] {
    &BY_NAME
}

/// The data command with this name, in any case.
pub fn command_named(name: &[u8]) -> Option<&'static Spec> {
    let at = BY_NAME.binary_search_by(|spec| spec.name.bytes().cmp(name.iter().map(u8::to_ascii_lowercase)));
    at.ok().map(|at| BY_NAME[at])
}
