//! The mirror in a database that has its own rules, locks and pooler.

use std::fs;

use polyarch_cli::ReservedPorts;

use super::postgres::PASSWORD;
use super::testbed::{Running, Testbed, WITHIN};
use crate::support::{eventually, finish};

mod long {
    use super::*;

    #[test]
    #[ignore = "long, and needs PostgreSQL"]
    fn a_new_type_keeps_the_options_and_grants_of_the_view_and_a_date_keeps_its_day() {
        let bed = Testbed::start(&[""]);
        bed.cluster.at(1, "keyspace type orders /day=time /n=number").ok();
        bed.cluster.at(1, r#"put orders 1 {"day":"2026-03-01","n":1}"#).ok();
        let mirror = bed.run("orders");
        bed.postgres.wait_for("SET timezone = 'America/New_York'; SELECT day::date FROM orders_view", "2026-03-01");
        drop(mirror);
        bed.postgres.sql(
            "ALTER VIEW orders_view SET (security_barrier = true); GRANT SELECT (key, n) ON orders_view TO public;
             GRANT SELECT ON orders_view TO postgres WITH GRANT OPTION; ALTER DEFAULT PRIVILEGES GRANT ALL ON TABLES TO public",
        );
        let access = "SELECT reloptions::text, relacl::text, array_agg(attacl::text ORDER BY attname) FROM pg_class JOIN pg_attribute
            ON attrelid = oid WHERE relname = 'orders_view' AND attacl IS NOT NULL GROUP BY 1, 2";
        let before = bed.postgres.sql(access);
        for (declared, query) in [("/m=number", "SELECT count(m) + 1"), ("/n=string", "SELECT length(n)")] {
            bed.cluster.at(1, &format!("keyspace type orders {declared}")).ok();
            let _mirror = bed.run("orders");
            bed.postgres.wait_for(&format!("{query} FROM orders_view"), "1");
            assert_eq!(bed.postgres.sql(access), before);
        }
    }

    #[test]
    #[ignore = "long, and needs PostgreSQL"]
    fn a_locked_table_stops_no_other_and_an_absent_shop_is_shown() {
        let mut bed = Testbed::start(&["shop-*", "shop-*"]);
        let shops: Vec<String> = (0..6).map(|number| format!("shop-{number}")).collect();
        let at = |line: &str, shop: &str| bed.cluster.at(1, &format!("{line} --placement {shop}")).ok();
        for shop in &shops {
            bed.add_shop(shop, &[1, 2]);
            at("keyspace create stock --kind doc", shop);
        }
        let _mirror = bed.run("orders stock --placement shop-*");
        bed.wait_for_states(&["current"; 12]);
        let lock = bed.postgres.hold("LOCK orders IN SHARE MODE");
        shops.iter().for_each(|shop| drop(at("put orders 1 {}", shop)));
        bed.postgres.wait_for("SELECT count(*) FROM pg_locks WHERE NOT granted", "4");
        at("put stock 1 {}", "shop-0");
        bed.postgres.wait_for("SELECT count(*) FROM stock", "1");
        drop(lock);

        bed.cluster.node(2).stop();
        bed.wait_for_states(&["incomplete"; 12]);
        assert!(bed.finish("status").exits(6).text().contains("(member 2) is away"));
    }

    #[test]
    #[ignore = "long, and needs PostgreSQL"]
    fn pgbouncer_works_in_session_mode_and_is_refused_in_transaction_mode() {
        let bed = Testbed::start(&[""]);
        bed.import("", 0..3, "");
        let directory = bed.postgres.directory();
        let ports = ReservedPorts::reserve(2).unwrap();
        let port = ports.address(2).port();
        let server = format!("host={} port={} dbname=reports", directory.display(), bed.postgres.port());
        let settings = format!(
            "[databases]\nkept = {server} pool_mode=session\nshared = {server} pool_mode=transaction\n[pgbouncer]\n\
             listen_addr = 127.0.0.1\nlisten_port = {port}\nunix_socket_dir =\nauth_type = trust\nauth_file = users"
        );
        fs::write(directory.join("pooler.ini"), settings).unwrap();
        fs::write(directory.join("users"), r#""reports" """#).unwrap();
        let mut pooler = bed.postgres.as_owner("pgbouncer");
        pooler.arg("pooler.ini");
        let pooler = Running::start(pooler);
        pooler.wait_for_log("process up");

        let through = |name: &str| bed.run(&format!("orders --database postgresql://127.0.0.1:{port}/{name}"));
        assert!(through("shared").exits(3).contains("pool_mode = session"));
        let _mirror = through("kept");
        assert_eq!(bed.wait_until_mirrored(""), 3);
    }

    #[test]
    #[ignore = "long, and needs PostgreSQL"]
    fn the_certificates_of_the_manual_and_a_new_password_work() {
        let mut bed = Testbed::start(&[""]);
        let self_signed = "openssl req -new -x509 -nodes -out data/server.crt -keyout data/server.key -subj /CN=db
            cp data/server.crt root.crt";
        let without_extensions = "openssl req -new -x509 -nodes -out root.crt -keyout root.key -subj /CN=root
            openssl req -new -nodes -keyout data/server.key -subj /CN=db |
                openssl x509 -req -CA root.crt -CAkey root.key -out data/server.crt";
        bed.import("", 0..1, "");
        let first = bed.run("orders");
        bed.wait_until_mirrored("");
        for (id, script) in [(1, self_signed), (2, without_extensions)] {
            let mut shell = bed.postgres.as_owner("sh");
            shell.args(["-ec", &format!("rm data/server.*; {script}")]);
            finish(shell, b"").ok();
            bed.postgres.crash();
            bed.postgres.serve();
            // Until the mirror has reconnected, the database has the state from before the crash.
            bed.import("", id..id + 1, "");
            bed.wait_until_mirrored("");
            bed.wait_for_states(&["current"]);
            let status = |host: &str, root: &std::path::Path, version: &str| {
                let mut command = bed.command("status --database");
                let tls =
                    format!("sslmode=verify-full sslrootcert={} ssl_max_protocol_version={version}", root.display());
                command.arg(format!("host={host} hostaddr=127.0.0.1 keepalives=1 {tls}"));
                finish(command, b"")
            };
            let root = bed.postgres.directory().join("root.crt");
            for version in ["TLSv1.2", "TLSv1.3"] {
                status("db", &root, version).ok();
                status("other", &root, version).exits(3).says("invalid peer certificate");
                status("db", &bed.cluster.directory().join("ca.pem"), version)
                    .exits(3)
                    .says("invalid peer certificate");
            }
        }
        drop(first);

        let file = bed.postgres.directory().join(".pgpass");
        fs::write(&file, format!("*:*:*:*:{}", PASSWORD.replace(':', "\\:"))).unwrap();
        let mut command = bed.command("run orders");
        command.env_remove("PGPASSWORD");
        let mirror = Running::start(command);
        mirror.wait_for_log("the table is current");
        bed.postgres.sql("ALTER USER reports PASSWORD 'next'");
        fs::write(&file, "*:*:*:*:next").unwrap();
        bed.postgres.crash();
        bed.postgres.serve();
        bed.import("", 3..4, "");
        eventually("the fourth row", WITHIN, || (bed.rows("orders", "").len() == 4).then_some(()));
    }
}
