//! Random queries of random documents return what a filtered scan does, with and without random indexes.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::documents::{Documents, Pages};
use super::oracle::{self, Scan};
use crate::http::api::Sites;
use crate::support::writers::Rng;

const QUERIES_PER_ROUND: usize = 14;
const DECLARATIONS: [(&str, &str); 7] = [
    ("/tags", "@set"),
    ("/items", "@list:id"),
    ("/whole", "@whole"),
    ("/stock", "@sum"),
    ("/number", "@number"),
    ("/time", "@time"),
    ("/text", "@text"),
];
/// Members with any value. Some characters sort before `/`, or need an escape in a path.
const NAMES: [&str; 8] = ["a", "b", "a/b", "~", "", "0", "a b", "é"];
const PATHS: [&str; 30] = [
    "/number",
    "/number",
    "/time",
    "/time",
    "/text",
    "/text",
    "/few",
    "/few",
    "/few",
    "/long",
    "/long",
    "/long",
    "/a",
    "/a",
    "/b",
    "/a~1b",
    "/~0",
    "/",
    "/0",
    "/a b",
    "/é",
    "/a/x",
    "/b/0",
    "/tags",
    "/tags/1",
    "/items/0/n",
    "/whole",
    "/whole/x",
    "/stock",
    "",
];
const WILDCARD_PATHS: [&str; 8] = ["/items/*/m", "/tags/*", "/tags/*", "/items/*/n", "/a/*", "/whole/*", "/*", "/*/x"];
const SCALARS: &str = r#"[null, true, false, 0, -0.0, 20, 20.0, -1, -1.5, 0.1, 19.999, 9007199254740992,
    9007199254740993, 1e19, 10000000000000000001, 18446744073709551615, -9223372036854775808, -9223372036854775807,
    "", "20", "a", "a\u0000", "ab", "\"", "é", "\uffff", "😀"]"#;

struct Generator {
    rng: Rng,
    scalars: Vec<Value>,
}

impl Generator {
    fn one_in(&mut self, count: u64) -> bool {
        self.rng.below(count) == 0
    }

    fn pick<T: Clone>(&mut self, choices: &[T]) -> T {
        choices[self.rng.below(choices.len() as u64) as usize].clone()
    }

    /// Keys of different lengths, of which some begin with others.
    fn key(&mut self) -> String {
        format!("{}{}", self.pick(&["a/", "b/", "b"]), self.rng.below(40))
    }

    /// Strings around the length that an index keeps.
    fn long_text(&mut self) -> Value {
        let start = "x".repeat(self.pick(&[252, 253, 254, 255, 270]));
        json!(start + self.pick(&["", "a", "b", "é"]))
    }

    fn scalar(&mut self) -> Value {
        if self.one_in(6) {
            return self.long_text();
        }
        self.scalars[self.rng.below(self.scalars.len() as u64) as usize].clone()
    }

    /// A scalar that fits the type of a path.
    fn scalar_at(&mut self, path: &str) -> Value {
        match path {
            "/number" => self.pick(&[json!(9), json!("9.00"), json!("12"), json!(-0.5), json!("-10.25"), json!(null)]),
            "/time" => json!(format!("2026-03-01T1{}:00:00+0{}:00", 3 + self.rng.below(4), 1 + self.rng.below(3))),
            "/text" => json!(self.pick(&["Émile", "emile", "EM", "Zoé", "ada", ""])),
            _ => self.scalar(),
        }
    }

    fn value(&mut self, depth: u32) -> Value {
        let len = self.rng.below(3) as usize;
        match self.rng.below(5) {
            0 if depth > 0 => (0..len).map(|_| self.value(depth - 1)).collect(),
            1 if depth > 0 => ["x", "0"][..len].iter().map(|name| (*name, self.value(depth - 1))).collect(),
            _ => self.scalar(),
        }
    }

    fn document(&mut self) -> Value {
        if self.one_in(20) {
            return self.pick(&[json!("a"), json!([20, {"x": 1}]), json!({})]);
        }
        let tags: Value = (0..self.rng.below(4)).map(|_| self.scalar()).collect();
        let items: Value = (0..self.rng.below(3))
            .map(|id| json!({"id": 5 - id, (self.pick(&["n", "n", "m"])): self.scalar()}))
            .collect();
        let mut members = vec![
            ("few", self.pick(&[json!(20), json!(20.0), json!("20"), json!(null)])),
            ("long", self.long_text()),
            ("tags", tags),
            ("items", items),
            ("whole", json!({"x": self.scalar(), "y": self.value(1)})),
            ("stock", json!(self.rng.below(5))),
        ];
        members.extend(NAMES.map(|name| (name, self.value(2))));
        members.extend(["/number", "/time", "/text"].map(|path| (&path[1..], self.scalar_at(path))));
        members.retain(|_| !self.one_in(4));
        members.into_iter().collect()
    }

    fn documents(&mut self, count: usize) -> Scan {
        (0..count).map(|_| (self.key(), self.document())).collect()
    }

    fn path(&mut self) -> &'static str {
        if self.one_in(4) { self.pick(&WILDCARD_PATHS) } else { self.pick(&PATHS) }
    }

    fn index(&mut self) -> Vec<&'static str> {
        let len = self.pick(&[1, 1, 2, 2, 2, 3, 4]);
        let mut paths: Vec<&str> = Vec::new();
        while paths.len() < len {
            let path = self.path();
            if !paths.iter().any(|other| *other == path || (other.contains('*') && path.contains('*'))) {
                paths.push(path);
            }
        }
        paths
    }

    /// A condition with one of the operators, on a value of `sample` if that has any.
    fn condition(&mut self, path: &str, operators: &[&str], sample: &Value) -> Value {
        let values = oracle::values(sample, path);
        if values.is_empty() && !self.one_in(4) {
            return json!({"path": path, "op": "absent"});
        }
        let value = if values.is_empty() { self.scalar_at(path) } else { self.pick(&values).clone() };
        match self.pick(operators) {
            operator @ ("exists" | "absent") => json!({"path": path, "op": operator}),
            operator @ ("in" | "nin") => {
                json!({"path": path, "op": operator, "value": [self.scalar_at(path), value, self.scalar_at(path)]})
            }
            "prefix" | "contains" if ["/number", "/time", "/stock"].contains(&path) => {
                json!({"path": path, "value": value})
            }
            operator @ ("prefix" | "contains") => {
                let letters = value.as_str().unwrap_or("x").chars().skip(usize::from(operator == "contains"));
                let part: String = letters.take(self.pick(&[0, 1, 253, 254, 255, 271])).collect();
                json!({"path": path, "op": operator, "value": part})
            }
            operator => json!({"path": path, "op": operator, "value": value}),
        }
    }

    /// A condition of any form, often on one of these paths.
    fn clause(&mut self, paths: &[&'static str], scan: &Scan, sample: &Value, depth: u32) -> Value {
        const ALL: [&str; 10] = ["eq", "eq", "ne", "nin", "lte", "gte", "in", "contains", "exists", "absent"];
        match self.rng.below(6) {
            0 | 1 if depth > 0 => {
                let samples = [sample, self.pick(&scan.values().collect::<Vec<_>>())];
                let group = |sample| {
                    (0..self.pick(&[1, 1, 2])).map(|_| self.clause(paths, scan, sample, depth - 1)).collect::<Value>()
                };
                json!({"path": "", "op": "any", "value": samples.map(group)})
            }
            2 => {
                let (array, inner) =
                    self.pick(&[("items", ["/n", "/id"]), ("items", ["/m", "/n"]), ("tags", ["", ""])]);
                let conditions = inner.map(|path| self.condition(path, &ALL, &sample[array][0]));
                json!({"path": format!("/{array}"), "op": "element", "value": conditions})
            }
            _ => {
                let path = if self.one_in(3) { self.path() } else { self.pick(paths) };
                self.condition(path, &ALL, sample)
            }
        }
    }

    /// A query that mostly suits the index, and mostly matches a document of the scan.
    fn query(&mut self, index: &[&'static str], others: &[&'static str], scan: &Scan) -> Value {
        const RANGES: [&str; 6] = ["lt", "lte", "gt", "gte", "prefix", "exists"];
        let sample = self.pick(&scan.values().collect::<Vec<_>>());
        let mut conditions = Vec::new();
        let mut sort = Vec::from_iter(self.one_in(2).then(|| self.pick(others)));
        if !self.one_in(6) {
            let equalities = self.rng.below(index.len() as u64 + 1) as usize;
            for path in &index[..equalities] {
                conditions.push(self.condition(path, &["eq", "in"], sample));
            }
            if let Some(next) = index.get(equalities) {
                for _ in 0..self.pick(&[0, 1, 1, 2]) {
                    conditions.push(self.condition(next, &RANGES, sample));
                }
                if !next.contains('*') && !self.one_in(4) {
                    sort = index[equalities..].iter().copied().take(self.pick(&[1, 2, 3])).collect();
                }
            }
        }
        for _ in 0..self.pick(&[0, 1, 1, 2]) {
            conditions.push(self.clause(&[index, others].concat(), scan, sample, 2));
        }
        sort.extend(self.one_in(4).then(|| self.pick(&PATHS)));
        sort.retain(|path| !path.contains('*'));
        let sort: Value = sort.into_iter().map(|path| self.pick(&["", "-"]).to_owned() + path).collect();
        let mut query = if self.one_in(5) {
            self.totals(others)
        } else {
            let limit = self.pick(&[1, 2, 3, 5, 8, 20, 1_000]);
            let mut query =
                json!({"order": sort, "reverse": self.one_in(2), "limit": limit, "context": self.one_in(2)});
            query["skip"] = json!(self.pick(&[0, 0, 0, 0, 1, 7]));
            if self.one_in(6) {
                query["fields"] = json!(["/few", "/items"]);
            }
            query
        };
        if self.one_in(3) {
            query["defaults"] = json!({"/few": 20, "/number": "9", "/whole/x": null, "/items/*/m": 0});
        }
        query["where"] = json!(conditions);
        for (name, key) in
            [("prefix", self.pick(&["a/", "b", "b/1"]).to_owned()), ("start", self.key()), ("end", self.key())]
        {
            if self.one_in(6) {
                query[name] = json!(key);
            }
        }
        query
    }

    fn totals(&mut self, paths: &[&'static str]) -> Value {
        let by = self.one_in(2).then(|| self.pick(paths));
        let sum = if by.is_some_and(|by| by.contains('*')) { self.pick(&PATHS) } else { self.path() };
        json!({"by": by, "sum": self.one_in(2).then_some(sum)})
    }
}

/// Each cursor begins without the index, continues with it, and ends without it.
fn check_moving_cursors(documents: &Documents, generator: &mut Generator, index: &[&str], queries: &[Value]) {
    let mut all: Vec<Pages> = queries.iter().map(Pages::of).collect();
    let mut advance = |counts: &[u32]| {
        for pages in &mut all {
            (0..generator.pick(counts)).for_each(|_| pages.advance(documents));
        }
    };
    advance(&[0, 1, 2]);
    documents.add_index(index);
    advance(&[1, 2, 3]);
    documents.remove_index(index);
    let scan = documents.scan();
    for mut pages in all {
        pages.finish(documents);
        pages.check(&scan);
    }
}

fn check_random_queries(rng: Rng, rounds: usize) {
    let sites = Sites::start(1, "");
    let documents = Documents::at(sites.admin(1));
    let mut generator = Generator { rng, scalars: serde_json::from_str(SCALARS).unwrap() };
    // Documents from before the declarations keep their stored forms.
    documents.fill(generator.documents(15));
    for (fields, rule) in DECLARATIONS {
        documents.post("rules", json!({"fields": fields, "rule": rule})).ok();
    }
    documents.fill(generator.documents(45));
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
    check_random_queries(Rng(1), 10);
}

#[test]
#[ignore = "long; .ci/long runs it"]
fn many_random_queries_equal_a_filtered_scan_with_and_without_an_index() {
    check_random_queries(Rng::from_environment().1, 150);
}
