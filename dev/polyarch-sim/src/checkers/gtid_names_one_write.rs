//! Promise 10: a GTID names one payload. All responses that mention a GTID refer to the same request, and no node
//! returns a value that was never requested or that it rejected.

use std::collections::BTreeMap;

use polyarch_crdt::Dot;

use super::CheckerInput;
use crate::client_history::{Answer, Asked, Key, Value};
use crate::invariants::{Checked, Violation};

/// The checker's name.
pub const NAME: &str = "gtid_names_one_write";

pub(super) fn check(input: &CheckerInput<'_>) -> Checked {
    let operations = input.history.operations();
    let mut named = BTreeMap::<Dot, usize>::new();
    let mut wrote = BTreeMap::<(&Key, &str), usize>::new();
    for (number, operation) in operations.iter().enumerate().filter(|(_, o)| o.answer != Answer::Refused) {
        let put = operation.asked.changes().iter().filter_map(|change| Some((&change.key, change.put.as_deref()?)));
        wrote.extend(put.map(|put| (put, number)));
        if let Answer::Written(Some((dot, _))) = operation.answer {
            name(&mut named, dot, number)?;
        }
    }
    let mut look = |node: u32, key: &Key, value: &Value| match wrote.get(&(key, value.text.as_str())) {
        Some(number) => name(&mut named, value.dot, *number),
        None => {
            let what = format!("node {node} shows {value:?} of {key}, which nobody wrote there");
            Err(Violation::new(NAME, what))
        }
    };
    for operation in operations {
        if let (Asked::Get(key), Answer::Shown(values)) = (&operation.asked, &operation.answer) {
            values.iter().try_for_each(|value| look(operation.node, key, value))?;
        }
    }
    let ends = input.ends.iter().flat_map(|end| end.shown.iter().map(|(key, values)| (end.node, key, values)));
    ends.into_iter().try_for_each(|(node, key, values)| values.iter().try_for_each(|value| look(node, key, value)))
}

fn name(named: &mut BTreeMap<Dot, usize>, dot: Dot, number: usize) -> Checked {
    match *named.entry(dot).or_insert(number) {
        known if known == number => Ok(()),
        known => Err(Violation::new(NAME, format!("{dot} is both request {known} and request {number}"))),
    }
}
