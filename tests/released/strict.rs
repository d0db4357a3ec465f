//! The strict keyspaces of 0.9.0 stay strict.

use crate::support::http;
use crate::{Source, open};

#[test]
fn the_strict_keyspaces_of_0_9_0_replace_no_unread_value() {
    for source in Source::ALL {
        let cluster = open("0.9.0", source);
        let cart = || {
            let mut values = Vec::from_iter(cluster.at(1, "get carts ada").ok().text().lines().map(str::to_owned));
            values.sort();
            values
        };
        cluster.at(1, "put carts ada jam").ok();
        cluster.at(1, "delete carts ada").exits(3).says("strict");
        assert_eq!(cart(), ["jam", "milk", "tea"]);
        cluster.at(1, "put carts ada all --replace").ok();
        assert_eq!(cart(), ["all"]);

        let token = cluster.at(1, "user token installer").ok().text();
        let authorization = format!("Authorization: Bearer {}", token.trim());
        let create = |query: &str| {
            let url = format!("http://{}/v1/keyspaces/profiles/keys/ada{query}", cluster.gateway(1, "http"));
            http::request("PUT", &url, &[&authorization, "If-None-Match: *", "Content-Type: application/json"], b"{}")
        };
        assert_eq!(create("").status, 422);
        assert_eq!(create("?local").status, 200);
    }
}
