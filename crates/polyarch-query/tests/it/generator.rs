//! Random documents, indexes and queries.

use serde_json::{Value, json};

use super::documents::Documents;
use super::oracle::{self, Scan};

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

pub(super) struct Generator {
    random: Box<dyn FnMut() -> u64>,
    scalars: Vec<Value>,
}

impl Generator {
    pub(super) fn new(random: impl FnMut() -> u64 + 'static) -> Self {
        Self { random: Box::new(random), scalars: serde_json::from_str(SCALARS).unwrap() }
    }

    /// Fills an empty keyspace. The documents from before its declarations keep their stored forms.
    pub(super) fn populate(&mut self, documents: &Documents) {
        documents.fill(self.documents(15));
        for (fields, rule) in DECLARATIONS {
            documents.declare(fields, rule);
        }
        documents.fill(self.documents(45));
    }

    fn below(&mut self, bound: u64) -> u64 {
        (self.random)() % bound
    }

    pub(super) fn one_in(&mut self, count: u64) -> bool {
        self.below(count) == 0
    }

    pub(super) fn pick<T: Clone>(&mut self, choices: &[T]) -> T {
        choices[self.below(choices.len() as u64) as usize].clone()
    }

    /// Keys of different lengths, of which some begin with others.
    fn key(&mut self) -> String {
        format!("{}{}", self.pick(&["a/", "b/", "b"]), self.below(40))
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
        let at = self.below(self.scalars.len() as u64) as usize;
        self.scalars[at].clone()
    }

    /// A scalar that fits the type of a path.
    fn scalar_at(&mut self, path: &str) -> Value {
        match path {
            "/number" => self.pick(&[json!(9), json!("9.00"), json!("12"), json!(-0.5), json!("-10.25"), json!(null)]),
            "/time" => json!(format!("2026-03-01T1{}:00:00+0{}:00", 3 + self.below(4), 1 + self.below(3))),
            "/text" => json!(self.pick(&["Émile", "emile", "EM", "Zoé", "ada", ""])),
            _ => self.scalar(),
        }
    }

    fn value(&mut self, depth: u32) -> Value {
        let len = self.below(3) as usize;
        match self.below(5) {
            0 if depth > 0 => (0..len).map(|_| self.value(depth - 1)).collect(),
            1 if depth > 0 => ["x", "0"][..len].iter().map(|name| (*name, self.value(depth - 1))).collect(),
            _ => self.scalar(),
        }
    }

    fn document(&mut self) -> Value {
        if self.one_in(20) {
            return self.pick(&[json!("a"), json!([20, {"x": 1}]), json!({})]);
        }
        let tags: Value = (0..self.below(4)).map(|_| self.scalar()).collect();
        let items: Value =
            (0..self.below(3)).map(|id| json!({"id": 5 - id, (self.pick(&["n", "n", "m"])): self.scalar()})).collect();
        let mut members = vec![
            ("few", self.pick(&[json!(20), json!(20.0), json!("20"), json!(null)])),
            ("long", self.long_text()),
            ("tags", tags),
            ("items", items),
            ("whole", json!({"x": self.scalar(), "y": self.value(1)})),
            ("stock", json!(self.below(5))),
        ];
        members.extend(NAMES.map(|name| (name, self.value(2))));
        members.extend(["/number", "/time", "/text"].map(|path| (&path[1..], self.scalar_at(path))));
        members.retain(|_| !self.one_in(4));
        members.into_iter().collect()
    }

    pub(super) fn documents(&mut self, count: usize) -> Scan {
        (0..count).map(|_| (self.key(), self.document())).collect()
    }

    pub(super) fn path(&mut self) -> &'static str {
        if self.one_in(4) { self.pick(&WILDCARD_PATHS) } else { self.pick(&PATHS) }
    }

    pub(super) fn index(&mut self) -> Vec<&'static str> {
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
        match self.below(6) {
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
    pub(super) fn query(&mut self, index: &[&'static str], others: &[&'static str], scan: &Scan) -> Value {
        const RANGES: [&str; 6] = ["lt", "lte", "gt", "gte", "prefix", "exists"];
        let sample = self.pick(&scan.values().collect::<Vec<_>>());
        let mut conditions = Vec::new();
        let mut sort = Vec::from_iter(self.one_in(2).then(|| self.pick(others)));
        if !self.one_in(6) {
            let equalities = self.below(index.len() as u64 + 1) as usize;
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
