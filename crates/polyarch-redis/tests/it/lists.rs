//! Lists at several sites.

use polyarch_redis::Value;
use proptest::prelude::*;

use super::site::Site;
use super::table::{NOW_MS, invocation};

fn elements(site: &Site) -> Vec<Value> {
    match site.clone().invoke(NOW_MS, invocation("LRANGE k 0 -1")) {
        Value::Array(elements) => elements,
        other => panic!("{other:?}"),
    }
}

fn pull(sites: &mut [Site], to: usize, from: usize) {
    let other = sites[from].clone();
    sites[to].pull(&other, NOW_MS);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 200, failure_persistence: None, ..ProptestConfig::default() })]

    /// Clocks often agree and often go back, so positions have equal numbers.
    #[test]
    fn every_pushed_element_is_popped_or_present_in_the_order_that_any_site_has_seen(
        steps in prop::collection::vec((0..3_usize, 0..9_u8, any::<usize>(), 0..2_u64), 1..40),
    ) {
        let mut sites = [1, 2, 3].map(Site::new);
        let mut unpopped = Vec::new();
        let mut views = Vec::new();
        for (serial, (at, action, choice, offset_ms)) in steps.into_iter().enumerate() {
            let mut expected = elements(&sites[at]);
            let rank = choice % expected.len().max(1);
            let (line, inserted_at) = match (action, expected.get(rank)) {
                (0, _) => (format!("LPUSH k {serial}"), Some(0)),
                (1 | 2, _) => (format!("RPUSH k {serial}"), Some(expected.len())),
                (3 | 4, Some(Value::Bulk(pivot))) => {
                    (format!("LINSERT k BEFORE {} {serial}", pivot.escape_ascii()), Some(rank))
                }
                (5, Some(_)) => ("RPOP k".to_owned(), None),
                _ => {
                    pull(&mut sites, at, choice % 3);
                    continue;
                }
            };
            let reply = sites[at].invoke(NOW_MS + offset_ms, invocation(&line));
            if let Some(rank) = inserted_at {
                expected.insert(rank, Value::bulk(serial));
                unpopped.push(Value::bulk(serial));
            } else {
                unpopped.retain(|value| *value != reply);
                prop_assert_eq!(Some(reply), expected.pop());
            }
            prop_assert_eq!(&elements(&sites[at]), &expected);
            views.push(expected);
        }
        [(0, 1), (0, 2), (1, 2), (1, 0), (2, 0)].into_iter().for_each(|(to, from)| pull(&mut sites, to, from));
        let merged = elements(&sites[0]);
        prop_assert!(sites.iter().all(|site| elements(site) == merged));
        prop_assert!(merged.len() == unpopped.len() && unpopped.iter().all(|value| merged.contains(value)));
        for view in views {
            prop_assert!(view.iter().filter_map(|value| merged.iter().position(|other| other == value)).is_sorted());
        }
    }
}
