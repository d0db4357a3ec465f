//! The built-in rules pass the rule check, and common naive rules fail it.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use bytes::Bytes;
use polyarch_crdt::document::{Declarations, ValueType};
use polyarch_crdt::merge::{Candidate, FieldMerge, MergeRules, Merged, RULES, RegisterError, law, merge_by_type};
use polyarch_crdt::{FieldPath, Hlc, Sibling};
use serde_json::{Value, json};

use crate::support::dot;

#[test]
fn every_built_in_rule_converges() {
    let samples = [json!([[2], 1, "x"]), json!("ß"), json!(-0.0), json!(9_007_199_254_740_993_i64)];
    let rules = MergeRules::default();
    for rule in RULES {
        let known = rules.rule(rule.name).expect("it ships");
        law::check(&**known, "/x", &samples).unwrap_or_else(|breach| panic!("{}: {breach}", rule.name));
    }
}

#[test]
fn each_rule_returns_the_value_that_its_name_describes() {
    for (rule, values, expected) in [
        ("lww", vec![json!(3), json!(1)], Some(json!(1))),
        ("max", vec![json!(3), json!(1), json!("z")], Some(json!(3))),
        ("min", vec![json!(3), json!(1), json!(null)], Some(json!(1))),
        ("longest", vec![json!("aaa"), json!("öö")], Some(json!("aaa"))),
        ("any-true", vec![json!(true), json!(false)], Some(json!(true))),
        ("all-true", vec![json!(true), json!(false)], Some(json!(false))),
        ("union", vec![json!(["b", "a"]), json!(["c", "b"])], Some(json!(["a", "b", "c"]))),
        ("prefer:first", vec![json!(3), json!(1)], Some(json!(3))),
        ("keep", vec![json!(3), json!(1)], None),
        ("review", vec![json!(3), json!(1)], None),
    ] {
        let siblings: Vec<Sibling> = values.iter().zip(1..).map(|(value, at)| sibling(value, at)).collect();
        let rules = MergeRules::default();
        let merged = Merged::of(&FieldPath::from("/x"), &siblings, rules.rule(rule).map(|rule| &**rule));
        assert_eq!(merged, expected.map_or(Merged::Kept(json!(1)), Merged::Merged), "{rule}");
    }
    let same = [sibling(&json!(1), 1), sibling(&json!(1), 2)];
    assert_eq!(Merged::of(&FieldPath::from("/x"), &same, None), Merged::Agreed(json!(1)), "nobody lost anything");
}

#[test]
fn a_rule_that_does_not_converge_is_rejected_with_a_simple_counterexample() {
    let drawn = AtomicI64::new(0);
    let cases: [(&str, Arc<dyn FieldMerge>, &str); 6] = [
        (
            "average-of-two",
            Arc::new(|_: &str, all: &[Candidate]| Some(json!((all[0].value.as_f64()? + all[1].value.as_f64()?) / 2.0))),
            "it is not idempotent: for 1 and 2 it returns 1.5, but with 1 repeated it returns 1.0. The result \
             depends on how often a value was written",
        ),
        (
            "concatenate",
            Arc::new(|_: &str, all: &[Candidate]| {
                all.iter().map(|one| one.value.as_str()).collect::<Option<String>>().map(Value::from)
            }),
            "it is not commutative: for \"a\" and \"b\" it returns \"ab\", but for the order \"b\" and \"a\" it \
             returns \"ba\". The result depends on the order of the GTIDs",
        ),
        (
            "random",
            Arc::new(move |_: &str, _: &[Candidate]| Some(json!(drawn.fetch_add(1, Ordering::Relaxed)))),
            "it is not deterministic: for 1 and 2 it returns first 0 and then 1. Nodes would never converge",
        ),
        (
            "sum",
            Arc::new(|_: &str, all: &[Candidate]| {
                let numbers = all.iter().map(|one| one.value.as_i64()).collect::<Option<Vec<i64>>>()?;
                Some(json!(numbers.iter().fold(0, |sum: i64, number| sum.wrapping_add(*number))))
            }),
            "it is not idempotent: for 1 and 2 it returns 3, but with 1 repeated it returns 4. The result \
             depends on how often a value was written",
        ),
        (
            "the-one-in-the-middle",
            Arc::new(|_: &str, all: &[Candidate]| {
                let mut numbers = all.iter().map(|one| one.value.as_i64()).collect::<Option<Vec<i64>>>()?;
                numbers.sort_unstable();
                numbers.dedup();
                Some(json!(numbers[numbers.len() / 2]))
            }),
            "it is not associative: for 1 and 2 it returns 2, and for that result with 4 it returns 4, but for all \
             values together it returns 2. The result can depend on who wrote a merged value back in between",
        ),
        (
            "numbers-only",
            Arc::new(|_: &str, all: &[Candidate]| {
                all.iter().map(|one| one.value.as_i64().expect("a number")).max().map(Value::from)
            }),
            "it panics on 1 and \"a\"; a rule must accept any JSON value",
        ),
    ];
    for (name, rule, expected) in cases {
        let refused = MergeRules::default().register(name, rule);
        let Err(RegisterError::Unlawful { breach, .. }) = refused else { panic!("{name}: {refused:?}") };
        assert_eq!(breach.to_string(), expected, "{name}");
    }
}

#[test]
fn a_prefer_rule_selects_a_candidate_of_any_type_and_passes_the_check() {
    let values = [json!({"city": "Paris"}), json!(null), json!([3]), json!({"city": "Rome"})];
    let rules = MergeRules::default();
    for (name, position) in [("prefer:first", 0), ("prefer:3,1", 2), ("prefer:9,2,4", 1), ("prefer:9", 3)] {
        let rule = rules.find(name).expect(name);
        let merged = Merged::of_candidates("/x", &law::candidates(&values), Some(&*rule));
        assert_eq!(merged, Merged::Merged(values[position].clone()), "{name}");
        assert_eq!(law::check(&*rule, "/x", &values), Ok(()), "{name}");
    }
    for name in ["prefer", "prefer:", "prefer:0", "prefer:1,1", "prefer:1,", "prefer:+1", "prefer:01", "prefer:a"] {
        assert!(rules.find(name).is_none(), "{name}");
    }
}

#[test]
fn a_rule_has_a_name_of_its_own() {
    let mut rules = MergeRules::default();
    let first = || Arc::new(|_: &str, _: &[Candidate]| None) as Arc<dyn FieldMerge>;
    assert_eq!(rules.register("max", first()), Err(RegisterError::Taken("max".to_owned())));
    assert_eq!(rules.register("Max!", first()), Err(RegisterError::Name("Max!".to_owned())));
    assert_eq!(rules.register("stock", first()), Ok(()));
    assert_eq!(rules.registered().collect::<Vec<_>>(), [("stock", 1)]);
}

fn sibling(value: &Value, at: u32) -> Sibling {
    Sibling { dot: dot(at, 1), hlc: Hlc::new(u64::from(at), 0), value: Bytes::from(value.to_string()) }
}

#[test]
fn typed_rules_are_lawful_and_a_union_has_the_order_of_its_elements() {
    let mut declarations = Declarations::NONE;
    declarations.types =
        ["/bid", "/bids/*"].into_iter().map(|path| (path.parse().unwrap(), ValueType::Number)).collect();
    let samples = [json!("120.00"), json!(120), json!("99.50"), json!(null)];
    for name in ["max", "min"] {
        let rule = |path: &str, all: &[Candidate]| merge_by_type(name, &declarations, path, all)?.ok();
        assert_eq!(law::check(&rule, "/bid", &samples), Ok(()));
    }
    let times = [json!("2026-03-01T10:00:00Z"), json!("2026-03-01T10:00:00.500Z")];
    assert_eq!(merge_by_type("max", &declarations, "/at", &law::candidates(&times)), Some(Ok(times[1].clone())));
    let lists = law::candidates(&[json!(["120.00", "99.50"]), json!([120, "9"])]);
    assert_eq!(merge_by_type("union", &declarations, "/bids", &lists), Some(Ok(json!(["9", "99.50", 120]))));
}
