//! What writes with default settings keep, through the command line and through HTTP.

use std::collections::BTreeSet;

use polyarch_client::{Client, KeyspaceKind, Profile};
use serde_json::{Value, json};

use crate::http::api::{Sites, column, text};
use crate::support::{Cluster, EQUAL_MAX, eventually};

#[derive(Debug, Clone, Copy)]
enum Entrance {
    Cli,
    Http,
}

/// The option of a write.
#[derive(Clone, Copy)]
enum With<'a> {
    Nothing,
    Replace,
    Context(&'a str),
    Seconds(u32),
}

/// One key, as one entrance reads and writes it.
struct Key<'a> {
    sites: &'a Sites,
    entrance: Entrance,
    keyspace: &'static str,
    name: String,
}

impl<'a> Key<'a> {
    /// A key for each entrance.
    fn both(sites: &'a Sites, keyspace: &'static str, case: &str) -> [Self; 2] {
        let key = |entrance| Self { sites, entrance, keyspace, name: format!("{case}-{entrance:?}") };
        [Entrance::Cli, Entrance::Http].map(key)
    }

    fn path(&self) -> String {
        format!("/keyspaces/{}/keys/{}", self.keyspace, self.name)
    }

    /// Puts a value, or deletes the key. The error is the text of a rejection.
    fn write(&self, site: u32, value: Option<&str>, with: With<'_>) -> Result<(), String> {
        match self.entrance {
            Entrance::Cli => self.write_by_cli(site, value, with),
            Entrance::Http => self.write_by_http(site, value, with),
        }
    }

    fn write_by_cli(&self, site: u32, value: Option<&str>, with: With<'_>) -> Result<(), String> {
        let Self { keyspace, name, .. } = self;
        let command = match value {
            Some(value) => format!("put {keyspace} {name} {value}"),
            None => format!("delete {keyspace} {name}"),
        };
        let option = match with {
            With::Nothing => String::new(),
            With::Replace => " --replace".to_owned(),
            With::Context(context) => format!(" --context {context}"),
            With::Seconds(seconds) => format!(" --ttl {seconds}s"),
        };
        let finished = self.sites.cluster.at(site, &(command + &option));
        match finished.code {
            // The status 1 means that there was nothing to delete.
            Some(0 | 1) => Ok(()),
            _ => Err(finished.exits(3).stderr),
        }
    }

    fn write_by_http(&self, site: u32, value: Option<&str>, with: With<'_>) -> Result<(), String> {
        let api = self.sites.admin(site);
        let (api, path) = match with {
            With::Nothing => (api, self.path()),
            With::Replace => (api.with("Polyarch-Context", "*"), self.path()),
            With::Context(context) => (api.with("Polyarch-Context", context), self.path()),
            With::Seconds(seconds) => (api, format!("{}?ttl={seconds}", self.path())),
        };
        let reply = match value {
            Some(value) => api.put(&path, value),
            None => api.call("DELETE", &path, ""),
        };
        if reply.status == 200 { Ok(()) } else { Err(reply.text()) }
    }

    #[track_caller]
    fn put(&self, site: u32, value: &str, with: With<'_>) {
        self.write(site, Some(value), with).unwrap();
    }

    #[track_caller]
    fn delete(&self, site: u32, with: With<'_>) {
        self.write(site, None, with).unwrap();
    }

    /// Runs a command that has the key as its first arguments.
    fn run(&self, site: u32, command: &str, arguments: &str) {
        self.sites.cluster.at(site, &format!("{command} {} {} {arguments}", self.keyspace, self.name)).ok();
    }

    fn read(&self, site: u32) -> Value {
        match self.entrance {
            Entrance::Cli => self.sites.cluster.at(site, &format!("get {} {} --json", self.keyspace, self.name)).json(),
            Entrance::Http => self.sites.admin(site).get(&self.path()).json(),
        }
    }

    /// The key as a scan returns it.
    fn scanned(&self, site: u32) -> Value {
        let Self { keyspace, name, sites, .. } = self;
        match self.entrance {
            Entrance::Cli => sites.cluster.at(site, &format!("scan {keyspace} --prefix {name} --json")).ok().json(),
            Entrance::Http => {
                sites.admin(site).get(&format!("/keyspaces/{keyspace}/keys?prefix={name}&values")).ok()["items"][0]
                    .take()
            }
        }
    }

    fn context(&self, site: u32) -> String {
        text(&self.read(site)["context"]).to_owned()
    }

    /// The values, sorted.
    fn values(&self, site: u32) -> Vec<String> {
        let read = self.read(site);
        let mut values = read.get("siblings").map(|siblings| column(siblings, "value")).unwrap_or_default();
        values.sort();
        values
    }

    #[track_caller]
    fn has_everywhere(&self, expected: &[&str]) {
        for site in [1, 2] {
            assert_eq!(self.values(site), expected, "{} at site {site}", self.name);
        }
    }

    fn wait_until_absent(&self, site: u32) {
        eventually("the deadline", EQUAL_MAX, || self.values(site).is_empty().then_some(()));
    }

    /// Waits until the ledger has a conflict of the key with this value.
    #[track_caller]
    fn is_listed_with(&self, value: &str) {
        let command = format!("conflicts show {}/{} --json", self.keyspace, self.name);
        eventually(&format!("`{value}` in the conflicts of {}", self.name), EQUAL_MAX, || {
            self.sites.cluster.at(1, &command).text().contains(&json!(value).to_string()).then_some(())
        });
    }
}

#[test]
fn no_write_is_lost_by_default() {
    let sites = Sites::start(2, "");
    sites.cluster.at(1, "merge add doc /stock=@sum").ok();
    sites.converge();
    a_plain_write_in_mv_replaces_only_its_own(&sites);
    a_writer_is_a_login_and_a_home(&sites);
    an_old_context_in_lww_keeps_the_unread_value(&sites);
    a_plain_put_of_a_document_keeps_a_sale(&sites);
    a_condition_that_the_key_exists_is_no_read(&sites);
    each_sibling_has_its_own_deadline(&sites);
    an_import_restores_more_siblings_than_a_put_may_add(&sites);
    a_delete_in_lww_competes_by_its_time(&sites);
    a_reader_of_mv_sees_a_concurrent_delete(&sites);
    an_expired_value_keeps_its_key_absent(&sites);
    concurrent_puts_of_a_counter_do_not_add_up(&sites);
    an_update_keeps_the_deadline_and_is_rejected_in_lww(&sites);
}

fn a_plain_write_in_mv_replaces_only_its_own(sites: &Sites) {
    for cart in Key::both(sites, "mv", "cart") {
        cart.put(2, "jam", With::Nothing);
        sites.converge();
        cart.put(1, "coffee", With::Nothing);
        cart.put(1, "tea", With::Nothing);
        assert_eq!(cart.values(1), ["jam", "tea"]);
        assert!(cart.write(1, None, With::Nothing).unwrap_err().contains("another writer"));

        cart.put(1, "milk", With::Replace);
        assert_eq!(cart.values(1), ["milk"]);
        cart.delete(1, With::Nothing);
        assert!(cart.values(1).is_empty());
    }
}

fn a_writer_is_a_login_and_a_home(sites: &Sites) {
    let path = "/keyspaces/mv/keys/writers";
    let ada = sites.user("ada", json!({"grants": [{"access": "write", "keyspace": "mv"}]}));
    ada.put(path, "ada").ok();
    sites.admin(1).put(path, "first").ok();
    sites.converge();
    let moved = sites.admin(2).with("Polyarch-Home", "1");
    moved.put(path, "second").ok();
    assert_eq!(moved.values(path), ["ada", "second"]);
    for home in ["0", "one", "4294967296"] {
        let reply = sites.admin(2).with("Polyarch-Home", home).put(path, "third");
        assert!(reply.fails(400, "malformed").text().contains("Polyarch-Home"));
    }

    let delete = json!({"op": "delete", "keyspace": "mv", "key": "writers", "replace": true});
    sites.cluster.at_with_input(2, "batch -", delete.to_string().as_bytes()).ok();
    moved.get(path).fails(404, "not-found");
}

fn an_old_context_in_lww_keeps_the_unread_value(sites: &Sites) {
    let read_and_overwrite = |key: &Key<'_>| {
        key.put(1, "read", With::Nothing);
        let context = key.context(1);
        key.put(1, "unread", With::Nothing);
        context
    };
    for key in Key::both(sites, "lww", "overwritten") {
        key.put(1, "last", With::Context(&read_and_overwrite(&key)));
        assert_eq!(key.values(1), ["last"]);
        key.is_listed_with("unread");
    }
    for key in Key::both(sites, "lww", "deleted") {
        key.delete(1, With::Context(&read_and_overwrite(&key)));
        assert_eq!(key.values(1), ["unread"]);
    }
}

fn a_plain_put_of_a_document_keeps_a_sale(sites: &Sites) {
    for product in Key::both(sites, "doc", "product") {
        product.put(1, r#"{"price":4,"stock":10}"#, With::Nothing);
        let context = product.context(1);
        product.run(1, "increment", "-3 --field /stock");
        let repriced = r#"{"price":5,"stock":10}"#;
        assert!(product.write(1, Some(repriced), With::Nothing).unwrap_err().contains("/stock"));

        product.put(1, repriced, With::Context(&context));
        assert_eq!(product.values(1), [r#"{"price":5,"stock":7}"#]);
        product.put(1, repriced, With::Replace);
        assert_eq!(product.values(1), [repriced]);
    }
}

fn a_condition_that_the_key_exists_is_no_read(sites: &Sites) {
    let if_present = sites.admin(1).with("If-Match", "*");
    let cart = "/keyspaces/mv/keys/present";
    if_present.put(cart, "early").fails(412, "changed");
    sites.admin(2).put(cart, "other").ok();
    sites.converge();
    if_present.put(cart, "own").ok();
    if_present.call("DELETE", cart, "").fails(400, "context");
    assert_eq!(sites.admin(1).values(cart), ["other", "own"]);

    sites.cluster.at(1, r#"put doc present {"stock":10}"#).ok();
    sites.cluster.at(1, "increment doc present -3 --field /stock").ok();
    if_present.put("/keyspaces/doc/keys/present", r#"{"stock":10}"#).fails(400, "context");
}

fn each_sibling_has_its_own_deadline(sites: &Sites) {
    let timed = |siblings: &Value, member: &str| -> Vec<String> {
        let timed = siblings.as_array().unwrap().iter().filter(|sibling| sibling[member].is_u64());
        timed.map(|sibling| text(&sibling["value"]).to_owned()).collect()
    };
    sites.cluster.at(1, "keyspace create timed --kind mv --write-concern all").ok();
    sites.cluster.at(1, "put timed k code --ttl 1h").ok();
    sites.cluster.at(2, "put timed k permanent").ok();
    sites.converge();
    let read = sites.admin(1).get("/keyspaces/timed/keys/k").ok();
    assert_eq!((timed(&read["siblings"], "expires_ms"), &read["expires_ms"]), (vec!["code".to_owned()], &Value::Null));
    let exported = sites.cluster.at(1, "export timed").ok();
    assert_eq!(timed(&exported.json()["siblings"], "deadline_ms"), ["code"]);

    // An edited line keeps the GTID of the exported value.
    sites.cluster.at_with_input(1, "import timed -", exported.text().replace("permanent", "edited").as_bytes()).ok();
    assert_eq!(sites.admin(1).values("/keyspaces/timed/keys/k"), ["code", "edited"]);
}

fn an_import_restores_more_siblings_than_a_put_may_add(sites: &Sites) {
    let sibling = |seq| json!({"value": format!("v{seq}"), "gtid": format!("9-00000001:{seq}"), "hlc": "1.0"});
    let line = json!({"key": "crowded", "siblings": (1..=130).map(sibling).collect::<Vec<_>>()});
    sites.cluster.at_with_input(1, "import timed -", line.to_string().as_bytes()).ok();
    assert_eq!(sites.admin(1).values("/keyspaces/timed/keys/crowded").len(), 130);
}

fn a_delete_in_lww_competes_by_its_time(sites: &Sites) {
    let sessions = Key::both(sites, "lww", "session");
    sites.partition(|| {
        sessions.iter().for_each(|session| session.put(2, "open", With::Nothing));
        sessions.iter().for_each(|session| session.delete(1, With::Nothing));
    });
    for session in sessions {
        session.has_everywhere(&[]);
        session.is_listed_with("open");
    }
}

fn a_reader_of_mv_sees_a_concurrent_delete(sites: &Sites) {
    let carts = Key::both(sites, "mv", "checkout");
    carts.iter().for_each(|cart| cart.put(1, "tea", With::Nothing));
    sites.converge();
    sites.partition(|| {
        for cart in &carts {
            cart.delete(1, With::Context(&cart.context(1)));
            cart.put(2, "tea+jam", With::Context(&cart.context(2)));
        }
    });
    let printed = sites.cluster.at(2, &format!("get mv {}", carts[0].name)).ok().says("deleted concurrently");
    assert_eq!(printed.text(), "tea+jam");
    let scan = sites.cluster.at(2, "scan mv --prefix checkout").ok().says("concurrent deletes of 2 keys");
    assert_eq!(scan.text().lines().count(), 2);
    assert!(!sites.cluster.at(2, "export mv").ok().text().contains("deletes"));
    let records = sites.cluster.at(2, "scan mv --prefix checkout --json").ok().stdout;
    sites.cluster.at_with_input(2, "import mv -", &records).ok().says("2 unchanged");

    for cart in carts {
        cart.has_everywhere(&["tea+jam"]);
        let deletes = cart.read(2)["deletes"].take();
        assert!(matches!(deletes.as_array().map(Vec::as_slice), Some([only]) if only["server_id"] == 1), "{deletes}");
        assert_eq!(cart.scanned(2)["deletes"], deletes);
        cart.put(2, "jam", With::Context(&cart.context(2)));
        assert!(cart.read(2).get("deletes").is_none());
    }
}

fn an_expired_value_keeps_its_key_absent(sites: &Sites) {
    let offers = Key::both(sites, "lww", "offer");
    let codes = Key::both(sites, "lww", "code");
    codes.iter().for_each(|code| code.put(1, "old", With::Seconds(3_600)));
    sites.converge();
    sites.partition(|| {
        offers.iter().for_each(|offer| offer.put(2, "loser", With::Nothing));
        codes.iter().for_each(|code| code.run(2, "expire", "2h"));
        offers.iter().chain(&codes).for_each(|key| key.put(1, "brief", With::Seconds(1)));
        offers.iter().chain(&codes).for_each(|key| key.wait_until_absent(1));
    });
    offers.iter().chain(&codes).for_each(|key| key.has_everywhere(&[]));
    offers.iter().for_each(|offer| offer.is_listed_with("loser"));
}

fn concurrent_puts_of_a_counter_do_not_add_up(sites: &Sites) {
    let stocks = Key::both(sites, "counter", "stock");
    sites.partition(|| {
        for stock in &stocks {
            stock.put(1, "100", With::Nothing);
            stock.put(2, "100", With::Nothing);
            stock.run(1, "increment", "-3");
        }
    });
    stocks.iter().for_each(|stock| stock.has_everywhere(&["97"]));
}

fn an_update_keeps_the_deadline_and_is_rejected_in_lww(sites: &Sites) {
    let api = sites.admin(1);
    let updating = api.with("Polyarch-Update", "true");
    let update = |keyspace: &str, context: &Value| {
        let edit = json!({
            "keyspace": keyspace, "key": "updated", "value": "new", "context": context, "keep_ttl": true,
        });
        updating.post("/batch", json!({"edits": [edit]}))
    };
    let path = "/keyspaces/mv/keys/updated";
    api.put(&format!("{path}?ttl=3600"), "old").ok();
    let before = api.get(path).ok();
    update("mv", &before["context"]).ok();
    let after = api.get(path).ok();
    assert_eq!(column(&after["siblings"], "value"), ["new"]);
    assert_eq!(after["expires_ms"], before["expires_ms"]);
    api.with("Polyarch-Context", "*").call("DELETE", path, "").ok();
    update("mv", &after["context"]).is(412);

    let path = "/keyspaces/lww/keys/updated";
    api.put(path, "old").ok();
    let replies = [
        update("lww", &api.get(path).ok()["context"]),
        updating.put(path, "new"),
        updating.with("If-Match", "*").put(&format!("{path}?local"), "new"),
    ];
    for reply in replies {
        assert!(reply.text().contains("an update would never see"), "{}", reply.text());
    }
    assert_eq!(api.values(path), ["old"]);
}

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "long"]
    async fn one_value_remains_of_a_clients_ten_thousand_puts_through_a_failover() {
        let mut cluster = Cluster::start(3);
        let client = Client::connect(Profile::load(cluster.profile()).unwrap()).unwrap();
        client.create_keyspace("k", KeyspaceKind::Mv).await.unwrap();
        cluster.wait_until_equal(&[1, 2, 3], EQUAL_MAX);
        let mut servers = BTreeSet::new();
        for number in 0..10_000 {
            if number == 3_000 {
                cluster.node(1).kill();
            } else if number == 6_000 {
                // The puts that only node 1 has must arrive before a later put can replace them.
                cluster.node(1).serve();
                cluster.wait_until_linked(EQUAL_MAX);
            }
            match client.put("k", "key", number.to_string()).await {
                Ok(written) => servers.extend(written.dot.map(|dot| dot.origin.server_id)),
                Err(error) => assert!(number == 3_000 && error.is_outcome_unknown(), "put {number}: {error}"),
            }
        }
        assert!(servers.len() > 1, "the client has failed over");
        cluster.wait_until_equal(&[1, 2, 3], EQUAL_MAX);
        for server_id in [1, 2, 3] {
            let record = cluster.client_of(server_id).get("k", "key").await.unwrap().unwrap();
            assert_eq!(record.values().collect::<Vec<_>>(), ["9999"]);
        }
    }
}
