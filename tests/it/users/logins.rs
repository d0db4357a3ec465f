//! Tokens and passwords, and the end of their validity.

use futures_util::future::join_all;
use polyarch_model::api::users::{Access, Grant, UserChange};
use polyarch_model::api::{Admin, Read, Refusal, Report, Request};
use polyarch_node::{AuthError, Login};
use tokio::time::timeout;

use crate::support::EQUAL_MAX;
use crate::users::embedded::{Embedded, put, watch};

const PASSWORD: &str = "first password";

fn set_password(text: &str) -> UserChange {
    UserChange::SetPassword(Some(text.into()))
}

#[tokio::test]
async fn a_token_names_its_user_and_no_other() {
    let node = Embedded::start("").await;
    let ((_, token), _) = (node.add("one", None, &[]).await, node.add("two", None, &[]).await);
    assert_eq!(node.login("default", &token).await.unwrap().name(), "one");
    assert_eq!(node.login("two", &token).await, Err(AuthError::Rejected));
    for wrong in ["", &token[..72], &format!("{}x", &token[..72])] {
        assert_eq!(node.login("one", wrong).await, Err(AuthError::Rejected));
    }
}

#[tokio::test]
async fn a_withdrawn_credential_fails_on_open_connections_and_waiting_watches() {
    let node = Embedded::start("").await;
    for name in ["revoked", "changed", "unset", "removed"] {
        let (id, token) = node.add(name, None, &[Grant::new(Access::Write, "mv", "")]).await;
        node.change(name, set_password(PASSWORD)).await;
        let (secret, change) = match name {
            "revoked" => (&*token, UserChange::RevokeToken { id }),
            "changed" => (PASSWORD, set_password("second password")),
            "unset" => (PASSWORD, UserChange::SetPassword(None)),
            _ => (&*token, UserChange::Remove),
        };
        let principal = node.login(name, secret).await.unwrap();
        let connection = node.node.connector().connect(&principal);
        let waiting = connection.send(Request::from(Read::Watch(watch(&connection, "mv").await))).await;
        let queued = connection.send(put("mv", &["k"], "v")).await;
        node.change(name, change).await;
        assert_eq!(timeout(EQUAL_MAX, waiting).await.unwrap(), Err(Refusal::Unauthenticated), "{name}");
        assert_eq!(queued.await, Err(Refusal::Unauthenticated), "{name}");
        assert_eq!(connection.call(Request::from(Report::Status)).await, Err(Refusal::Unauthenticated), "{name}");
        assert!(!principal.is_valid() && principal.permissions().grants().is_empty());
        assert_eq!(node.login(name, secret).await, Err(AuthError::Rejected), "{name}");
    }
}

#[tokio::test]
async fn only_failures_are_limited_and_only_for_their_user_and_address() {
    let node = Embedded::start("").await;
    let ((_, token), _) = (node.add("one", None, &[]).await, node.add("two", None, &[]).await);
    for name in ["one", "two"] {
        node.change(name, set_password(PASSWORD)).await;
        assert!(join_all((0..200).map(|_| node.login(name, PASSWORD))).await.iter().all(Result::is_ok));
    }
    let results = join_all((0..20).map(|_| node.login("one", "wrong password"))).await;
    assert_eq!(results.iter().filter(|result| **result == Err(AuthError::Rejected)).count(), 10, "{results:?}");
    assert!(matches!(node.login("one", PASSWORD).await, Err(AuthError::RateLimited { .. })));
    node.login("one", &token).await.unwrap();
    node.login("two", PASSWORD).await.unwrap();
    let login = Login::Secret { user: "one", secret: PASSWORD.as_bytes() };
    node.node.connector().authenticate(login, [127, 0, 0, 2].into()).await.unwrap();
}

#[tokio::test]
async fn a_forbidden_request_within_the_process_is_audited() {
    let mut node = Embedded::start("").await;
    let create = Request::from(Admin::CreateKeyspace {
        name: "new\nline".into(),
        kind: polyarch_model::cluster::catalog::KeyspaceKind::Mv,
    });
    assert!(node.node.connect("guest").call(create).await.is_err());
    let line = std::fs::read_to_string(node.cluster.node(1).data_dir().join("audit-rejections.jsonl")).unwrap();
    let entry: serde_json::Value = serde_json::from_str(&line).unwrap();
    let fields = ["user", "via", "detail", "outcome"].map(|field| entry[field].as_str().unwrap());
    assert_eq!(fields, ["guest", "local", r#""new\nline" kind mv"#, "forbidden"]);
}
