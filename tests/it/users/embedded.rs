//! A node in the test's process, and short forms of its requests.

use polyarch_model::api::edit::{Action, Edit};
use polyarch_model::api::users::{Grant, Role, UserChange};
use polyarch_model::api::watch::WatchRequest;
use polyarch_model::api::{Admin, Read, Refusal, Request, Response, Supersede};
use polyarch_model::cluster::catalog::KeyspaceKind;
use polyarch_node::{AuthError, LocalConnection, Login, Node, NodeSettings, Principal};

use crate::support::Cluster;

/// A node with the keyspaces `mv`, `set` and `other`, on which `[roles]` lets every certificate read.
pub(crate) struct Embedded {
    pub(crate) node: Node,
    pub(crate) cluster: Cluster,
}

impl Embedded {
    pub(crate) async fn start(tables: &str) -> Self {
        let mut cluster = Cluster::prepare(1);
        cluster.node(1).configure(tables);
        let mut settings = NodeSettings::load(&cluster.node(1).config()).unwrap();
        settings.config.roles.read = vec!["*".to_owned()];
        polyarch_node::init(&settings.config).await.unwrap();
        let this = Self { node: Node::builder().start_with(&settings).unwrap(), cluster };
        for (name, kind) in [("mv", KeyspaceKind::Mv), ("set", KeyspaceKind::Set), ("other", KeyspaceKind::Mv)] {
            this.admin(Request::from(Admin::CreateKeyspace { name: name.into(), kind })).await;
        }
        this
    }

    pub(crate) async fn admin(&self, request: Request) -> Response {
        self.node.connect("admin").call(request).await.unwrap()
    }

    pub(crate) async fn change(&self, name: &str, change: UserChange) -> Response {
        self.admin(Request::from(Admin::ChangeUser { name: name.into(), change: change.into() })).await
    }

    /// Creates a user, and returns the id and the text of a token.
    pub(crate) async fn add(&self, name: &str, role: Option<Role>, grants: &[Grant]) -> (String, String) {
        self.change(name, UserChange::Add { role, grants: grants.to_vec() }).await;
        let Response::Token(token) = self.change(name, UserChange::CreateToken { label: String::new() }).await else {
            panic!("no token");
        };
        (token.id, token.secret.expose().to_owned())
    }

    pub(crate) async fn login(&self, user: &str, secret: &str) -> Result<Principal, AuthError> {
        self.node
            .connector()
            .authenticate(Login::Secret { user, secret: secret.as_bytes() }, [127, 0, 0, 1].into())
            .await
    }

    /// Creates a user, and connects with its token.
    pub(crate) async fn user(&self, name: &str, role: Option<Role>, grants: &[Grant]) -> LocalConnection {
        let (_, token) = self.add(name, role, grants).await;
        self.node.connector().connect(&self.login(name, &token).await.unwrap())
    }
}

/// Adds a sibling, or an element of a set, to each key.
pub(crate) fn edits(keyspace: &str, keys: &[&'static str], value: &'static str) -> Vec<Edit> {
    let supersede = if keyspace == "set" { Supersede::Held } else { Supersede::Nothing };
    let edit = Edit { keyspace: keyspace.into(), key: "".into(), action: Action::Put(value.into()), supersede };
    keys.iter().map(|key| Edit { key: (*key).into(), ..edit.clone() }).collect()
}

pub(crate) fn put(keyspace: &str, keys: &[&'static str], value: &'static str) -> Request {
    edits(keyspace, keys, value).into()
}

/// A watch that waits for the next change.
pub(crate) async fn watch(connection: &LocalConnection, keyspace: &str) -> Box<WatchRequest> {
    let mut request = Box::<WatchRequest>::default();
    (request.keyspace, request.wait_ms) = (keyspace.into(), 60_000);
    let Ok(Response::Changes(page)) = connection.call(Request::from(Read::Watch(request.clone()))).await else {
        panic!("no cursor")
    };
    request.after = Some(page.cursor);
    request
}

pub(crate) fn is_forbidden(result: &Result<Response, Refusal>) -> bool {
    matches!(result, Err(Refusal::Forbidden { .. }))
}
