//! Random queries of random documents return what a filtered scan does, with and without random indexes.

use std::collections::BTreeSet;

use serde_json::Value;

use super::documents::Documents;
use super::generator::Generator;
use super::oracle;
use super::pages::Pages;

const QUERIES_PER_ROUND: usize = 14;

pub(super) fn seeded_generator() -> Generator {
    let seed = std::env::var("POLYARCH_SEED").unwrap_or_else(|_| "1".to_owned());
    println!("POLYARCH_SEED={seed}");
    generator_of(&seed)
}

pub(super) fn generator_of(seed: &str) -> Generator {
    let mut stream = blake3::Hasher::new().update(seed.as_bytes()).finalize_xof();
    Generator::new(move || {
        let mut bytes = [0; 8];
        stream.fill(&mut bytes);
        u64::from_le_bytes(bytes)
    })
}

/// Each cursor begins without the index, continues with it, and ends without it. Its requests run out of time.
fn check_moving_cursors(documents: &Documents, generator: &mut Generator, index: &[&str], queries: &[Value]) {
    let mut all: Vec<Pages> = queries.iter().map(Pages::of).collect();
    let mut advance = |counts: &[u32]| {
        for pages in &mut all {
            documents.steps_max.set(generator.pick(&[1, 3, 20, usize::MAX]));
            (0..generator.pick(counts)).for_each(|_| pages.advance(documents));
        }
    };
    advance(&[0, 1, 2]);
    documents.add_index(index);
    advance(&[1, 2, 3]);
    documents.remove_index(index);
    documents.steps_max.set(usize::MAX);
    let scan = documents.scan();
    for mut pages in all {
        pages.finish(documents);
        pages.check(&scan);
    }
}

fn check_random_queries(rounds: usize) {
    let documents = Documents::new();
    let mut generator = seeded_generator();
    generator.populate(&documents);
    let mut indexed = 0;
    let mut matching = 0;
    for _ in 0..rounds {
        let index = generator.index();
        let others = [generator.path(), generator.path()];
        documents.add_index(&index);
        documents.fill(generator.documents(6));
        let keys: Vec<String> = documents.scan().into_keys().collect();
        keys.iter().filter(|_| generator.one_in(20)).for_each(|key| documents.delete(key));

        let scan = documents.scan();
        let queries: Vec<Value> = (0..QUERIES_PER_ROUND).map(|_| generator.query(&index, &others, &scan)).collect();
        let run = || -> Vec<Pages> {
            queries.iter().map(|query| documents.run(query)).inspect(|pages| pages.check(&scan)).collect()
        };
        let check_cost = |fewer: &[Pages], more: &[Pages]| {
            for ((query, before), after) in queries.iter().zip(fewer).zip(more) {
                let [before, after] = [before, after].map(Pages::examined);
                assert!(after <= 2 * before + 4, "{query} with {index:?} and {others:?}: {before}, and then {after}");
            }
        };
        let with_one = run();
        indexed += with_one.iter().filter(|pages| !pages.index().is_null()).count();
        matching += queries.iter().filter(|query| !oracle::keys(&scan, query).is_empty()).count();
        let added: BTreeSet<&str> = others.into_iter().filter(|path| index != [*path]).collect();
        added.iter().for_each(|path| documents.add_index(&[path]));
        let with_all = run();
        check_cost(&with_one, &with_all);
        documents.remove_index(&index);
        check_cost(&run(), &with_all);
        added.iter().for_each(|path| documents.remove_index(&[path]));
        let scanned = run();
        assert!(scanned.iter().all(|pages| pages.index().is_null()));
        check_cost(&scanned, &with_one);
        check_moving_cursors(&documents, &mut generator, &index, &queries);
    }
    let queries = rounds * QUERIES_PER_ROUND;
    println!("of {queries} queries, {indexed} used an index and {matching} had a result");
    assert!(2 * indexed >= queries && 3 * matching >= queries);
}

#[test]
fn random_queries_equal_a_filtered_scan_with_and_without_an_index() {
    check_random_queries(20);
}

mod long {
    use super::*;

    #[test]
    #[ignore = "long"]
    fn many_random_queries_equal_a_filtered_scan_with_and_without_an_index() {
        check_random_queries(500);
    }
}
