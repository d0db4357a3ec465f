//! The conversion of typed commands to argument lists.

use bytes::Bytes;
use polyarch_redis::{
    Command, CommandError, ExpireIf, Expiry, Invocation, KeyFilter, Operation, Page, Reply, SetOperator, Type,
};

use super::table::{NOW_MS, filled};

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

#[test]
fn a_command_with_an_empty_list_needs_no_node() {
    use Operation::{AddMembers, GetFields, HasMembers, RemoveFields, RemoveMembers, SetFields};
    let of_hash = [GetFields(vec![]), SetFields(vec![]), RemoveFields(vec![])].map(|operation| on("hash", operation));
    let of_set = [HasMembers(vec![]), AddMembers(vec![]), RemoveMembers(vec![])].map(|operation| on("set", operation));
    let others = [
        Command::GetMany(vec![]),
        Command::SetMany(vec![]),
        Command::SetManyIfAbsent(vec![]),
        Command::Delete(vec![]),
        Command::Exists(vec![]),
        Command::Combine(SetOperator::Union, vec![]),
    ];
    for command in of_hash.into_iter().chain(of_set).chain(others) {
        assert_eq!(command.reply_without_items(), filled().run(NOW_MS, vec![command.clone()]).pop(), "{command:?}");
    }
}

#[test]
fn a_filtered_listing_travels_as_an_argument_list_that_no_user_can_type() {
    let sets = KeyFilter { pattern: Some("s*".into()), of: Some(Type::Set), prefixes: None };
    for command in [Command::Keys(sets.clone()), Command::Count(sets)] {
        let sent = command.to_invocation();
        let received: Invocation = postcard::from_bytes(&postcard::to_vec(&sent).unwrap()).unwrap();
        assert_eq!([command.typed_reply(filled().invoke(NOW_MS, received))], filled().run(NOW_MS, vec![command])[..]);
        assert!(Invocation::new(sent.words().to_vec()).is_err());
    }
}
