//! The conversions between argument lists and the typed commands of release 0.3.

use bytes::Bytes;
use polyarch_redis::{
    Command, CommandError, ExpireIf, Expiry, KeyFilter, Operation, Page, Reply, SetOperator, Type, to_typed,
};
use proptest::prelude::*;

use super::table::{NOW_MS, any_invocation, filled};

fn on(key: &'static str, operation: Operation) -> Command {
    Command::Key(key.into(), operation)
}

#[test]
fn typed_commands_that_redis_would_reject_have_their_released_replies() {
    let set = |expiry| Operation::Set { value: "v".into(), expiry: Some(expiry), if_exists: None, returns_old: false };
    let sets = KeyFilter { pattern: Some("s*".into()), of: Some(Type::Set), prefixes: None };
    let first = Reply::Page { items: vec!["hash".into()], next: Some("hash".into()) };
    for (commands, reply) in [
        (vec![Command::GetMany(vec![])], Reply::Values(vec![])),
        (vec![Command::SetManyIfAbsent(vec![])], Reply::Integer(1)),
        (vec![Command::Combine(SetOperator::Difference, vec![])], Reply::Set(vec![])),
        (vec![on("hash", Operation::GetFields(vec![]))], Reply::Values(vec![])),
        (vec![on("hash", Operation::GetHash { fields: false, values: false })], Reply::List(vec![])),
        (vec![on("hash", Operation::IncrementField("1".into(), 1))], Reply::Error(CommandError::FieldNotInteger)),
        (vec![on("string", set(Expiry::In(0))), on("string", Operation::Type)], Reply::Type(None)),
        (vec![on("string", set(Expiry::At(-5))), on("string", Operation::Type)], Reply::Type(None)),
        (vec![on("string", set(Expiry::In(i64::MAX))), on("string", Operation::Deadline)], Reply::Integer(i64::MAX)),
        (vec![Command::Keys(sets.clone())], Reply::List(vec!["set".into()])),
        (vec![Command::Count(sets)], Reply::Integer(1)),
        (vec![Command::Scan(Box::default(), Page { after: None, count: 0 })], first),
        (
            vec![Command::Flush { after: Some(Bytes::from("hash")) }, Command::Count(KeyFilter::default())],
            Reply::Integer(1),
        ),
    ] {
        assert_eq!(filled().run(NOW_MS, commands.clone()).pop(), Some(reply), "{commands:?}");
    }
}

#[test]
fn every_combination_of_conditions_applies_to_a_typed_expire() {
    let choices = [None, Some(false), Some(true)];
    let conditions = choices.map(|has_deadline| choices.map(|is_later| ExpireIf { has_deadline, is_later }));
    for (key, old) in [("string", i64::MAX), ("hash", 2_000_000)] {
        for (expiry, new) in [(Expiry::Never, i64::MAX), (Expiry::In(1), 1_000_001), (Expiry::At(3_000_000), 3_000_000)]
        {
            for condition in conditions.into_iter().flatten() {
                let changes = new != old
                    && condition.has_deadline.is_none_or(|has| has == (old != i64::MAX))
                    && condition.is_later.is_none_or(|is_later| is_later == (new > old));
                let replies = filled().run(NOW_MS, vec![on(key, Operation::Expire(expiry, condition))]);
                assert_eq!(replies, [Reply::Integer(changes.into())], "{key} {expiry:?} {condition:?}");
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 4_000, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn the_typed_form_of_a_command_has_the_same_reply_and_effect(invocation in any_invocation()) {
        let Some((command, shape)) = to_typed(&invocation, NOW_MS) else { return Ok(()) };
        let mut direct = filled();
        let mut owner = filled();
        let reply = owner.run(NOW_MS, vec![command]).remove(0);
        prop_assert_eq!(shape.apply(reply), direct.invoke(NOW_MS, invocation));
        prop_assert_eq!(owner.records, direct.records);
    }
}
