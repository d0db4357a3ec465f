//! Users: the merge of concurrent changes, and the limits.

use polyarch_model::api::Refusal;
use polyarch_model::api::users::Access::{Read, Write};
use polyarch_model::api::users::UserUpdate::{self, Change, Password};
use polyarch_model::api::users::{Account, Grant, PasswordHash, Role, Token, User, UserChange};
use polyarch_protocol::Input;

use crate::support::{Cluster, Node};

fn update(node: &mut Node, name: &str, update: UserUpdate) -> Result<(), Refusal> {
    let request = node.ask(|tag| Input::UpdateUser(tag, name.to_owned(), update.into()));
    node.written(request).map(drop)
}

fn set(role: Option<Role>, grants: &[Grant]) -> UserUpdate {
    Change(UserChange::Set { role, grants: grants.to_vec() })
}

fn token(n: u8) -> Token {
    Token { hash: [n; 32], label: String::new(), created_ms: 0 }
}

fn password(n: u8) -> PasswordHash {
    PasswordHash { salt: [n; 16], hash: [n; 32] }
}

/// The user after each side of a partition has changed it. The result must not depend on which side was later.
fn merged(one: &[UserUpdate], other: &[UserUpdate]) -> Option<User> {
    let [first, second] = [[one, other], [other, one]].map(|sides| {
        let mut cluster = Cluster::connected(2);
        for initial in [set(None, &[Grant::new(Write, "a", "")]), UserUpdate::Token(token(1)), Password(password(1))] {
            update(&mut cluster.nodes[0], "u", initial).unwrap();
        }
        cluster.heal();
        cluster.isolate(&[0]);
        for (at, side) in sides.into_iter().enumerate() {
            side.iter().for_each(|change| update(&mut cluster.nodes[at], "u", change.clone()).unwrap());
            cluster.run_ms(100);
        }
        cluster.heal();
        let [users, others] = [0, 1].map(|at| cluster.nodes[at].replica.catalog().users());
        assert_eq!(users, others);
        for token in [1, 2, 3].map(token) {
            assert_eq!(
                users.token_holder(&token.hash).is_some(),
                users.get("u").is_some_and(|user| user.tokens.contains(&token))
            );
        }
        users.get("u").cloned()
    });
    assert_eq!(first, second);
    first
}

fn grant(role: Option<Role>, grants: &[Grant]) -> UserUpdate {
    Change(UserChange::Grant { role, grants: grants.to_vec() })
}

fn revoke(role: Option<Role>, grants: &[Grant]) -> UserUpdate {
    Change(UserChange::Revoke { role, grants: grants.to_vec() })
}

fn writes(keyspaces: &[&str]) -> Vec<Grant> {
    keyspaces.iter().map(|keyspace| Grant::new(Write, *keyspace, "")).collect()
}

#[test]
fn concurrent_grants_all_hold() {
    let expected = Account { role: Some(Role::Operate), grants: writes(&["a", "b", "c"]) };
    let granted = merged(&[grant(Some(Role::Operate), &writes(&["b"]))], &[grant(None, &writes(&["c"]))]);
    assert_eq!(granted.unwrap().account, expected);
    let replaced = merged(&[set(Some(Role::Operate), &writes(&["a", "b"]))], &[set(None, &writes(&["a", "c"]))]);
    assert_eq!(replaced.unwrap().account, expected);
}

#[test]
fn a_revocation_wins_over_what_would_undo_it_and_leaves_other_grants() {
    let revocation = [revoke(None, &writes(&["a"]))];
    for undoing in [writes(&["a"]), writes(&["*"]), vec![Grant::new(Read, "a", "p")]] {
        let other = [grant(Some(Role::Admin), &undoing), grant(None, &writes(&["b"]))];
        assert_eq!(merged(&revocation, &other).unwrap().account, Account { role: None, grants: writes(&["b"]) });
    }
    let regranted = [revocation[0].clone(), grant(None, &writes(&["a"]))];
    assert_eq!(merged(&revocation, &regranted).unwrap().account.grants, []);
    assert_eq!(merged(&regranted, &[grant(None, &writes(&["b"]))]).unwrap().account.grants, writes(&["a", "b"]));

    let operate = || grant(Some(Role::Operate), &[]);
    let demoted = [grant(Some(Role::Admin), &[]), operate()];
    assert_eq!(merged(&demoted, &[grant(Some(Role::Admin), &[])]).unwrap().account.role, Some(Role::Operate));
    assert_eq!(merged(&[operate(), revoke(Some(Role::Operate), &[])], &[operate()]).unwrap().account.role, None);
}

#[test]
fn a_revocation_wins_after_more_revocations_than_a_record_lists() {
    let mut many = vec![revoke(None, &writes(&["a"]))];
    for _ in 0..40 {
        many.extend([grant(None, &writes(&["x"])), revoke(None, &writes(&["x"]))]);
    }
    assert_eq!(merged(&many, &[grant(None, &writes(&["a"]))]).unwrap().account.grants, []);
}

#[test]
fn concurrent_changes_of_credentials_are_independent_and_withdrawals_hold() {
    let one = [Change(UserChange::RevokeToken { id: token(1).id() }), UserUpdate::Token(token(2)), set(None, &[])];
    let user = merged(&one, &[UserUpdate::Token(token(3)), Password(password(2))]).unwrap();
    assert_eq!((user.tokens, user.password), (vec![token(2), token(3)], Some(password(2))));
    assert_eq!(merged(&[Change(UserChange::SetPassword(None))], &[Password(password(2))]).unwrap().password, None);
}

#[test]
fn a_removal_holds_and_a_new_user_of_the_name_inherits_nothing() {
    let other = [set(Some(Role::Admin), &[]), UserUpdate::Token(token(2)), Password(password(2))];
    assert_eq!(merged(&[Change(UserChange::Remove)], &other), None);
    let user = merged(&[Change(UserChange::Remove), set(None, &[]), UserUpdate::Token(token(3))], &other);
    assert_eq!(user, Some(User { account: Account::default(), password: None, tokens: vec![token(3)] }));
}

#[test]
fn invalid_changes_are_rejected() {
    let mut node = Node::founded(1);
    let mut is_invalid =
        |name: &str, change| matches!(update(&mut node, name, change), Err(Refusal::InvalidUserChange(_)));
    for name in ["", "anonymous", "a/password", "*", &"a".repeat(64)] {
        assert!(is_invalid(name, set(None, &[])), "{name}");
    }
    for (keyspace, prefix_bytes) in [("", 0), ("a*b", 0), ("**", 0), ("0*", 0), ("a", 257)] {
        assert!(is_invalid("u", set(None, &[Grant::new(Read, keyspace, vec![0; prefix_bytes])])), "{keyspace}");
    }
    let grants: Vec<Grant> = (0..33).map(|n| Grant::new(Read, "a", vec![n; 256])).collect();
    assert!(is_invalid("u", set(None, &grants)) && !is_invalid("u", set(None, &grants[1..])));
    assert!(is_invalid("u", UserUpdate::Token(Token { label: "\x1b".into(), ..token(0) })));
    assert_eq!((0..20).find(|n| is_invalid("u", UserUpdate::Token(token(*n)))), Some(16));
}
