//! Passwords and TLS.

use super::postgres::PASSWORD;
use super::testbed::{Running, Testbed};
use crate::support::{Cluster, finish};

#[test]
#[ignore = "needs PostgreSQL"]
fn a_password_works_over_verified_tls_and_is_never_logged() {
    let bed = Testbed::start(&[""]);
    let ca = bed.cluster.directory().join("ca.pem");
    let command = |line: &str, query: &str| {
        let mut command = bed.command(&format!("{line} --database postgresql:///reports?{query}"));
        command.env("PGSSLROOTCERT", &ca).env("RUST_LOG", "trace");
        command
    };
    bed.import("", 0..1, "");
    let mirror = Running::start(command("run orders", "sslmode=verify-full&channel_binding=require"));
    assert_eq!(bed.wait_until_mirrored(""), 1);
    bed.wait_for_states(&["current"]);
    assert!(!mirror.log().contains("Zq7"));

    let other = Cluster::prepare(1);
    let other_ca = format!("sslmode=require&sslrootcert={}/ca.pem", other.directory().display());
    bed.postgres.sql("CREATE DATABASE latin ENCODING LATIN1 TEMPLATE template0");
    bed.postgres.sql("CREATE DATABASE narrow; REVOKE TEMP ON DATABASE narrow FROM public, reports");
    for (query, cause) in [
        ("dbname=narrow", "grant it"),
        ("password=Zq7-wrong", "password authentication failed"),
        ("sslmode=disable", "no encryption"),
        ("sslmode=verify-full&host=other&hostaddr=127.0.0.1", "not valid for name"),
        (&other_ca, "invalid peer certificate"),
        ("dbname=latin", "LATIN1"),
    ] {
        let log = Running::start(command("run orders", query)).exits(3);
        assert!(log.contains(cause) && !log.contains("Zq7"), "{log}");
    }
    finish(command("status", "sslmode=verify-ca&host=other&hostaddr=127.0.0.1"), b"").ok();
    finish(command("status", &format!("host={}", bed.postgres.directory().display())), b"").ok();
    bed.finish("status --database postgres://?sslmode=verify-full").exits(2).says("PGSSLROOTCERT");
    finish(command("status", "sslmode=verify-full&sslrootcert=/dev/null"), b"").exits(2).says("no certificate");

    let line = format!("127.0.0.1:*:*:reports:{}\r\n", PASSWORD.replace(':', "\\:"));
    std::fs::write(bed.postgres.directory().join(".pgpass"), line).unwrap();
    let mut status = bed.command("status");
    status.env_remove("PGPASSWORD");
    finish(status, b"").ok();
}

#[test]
#[ignore = "needs PostgreSQL"]
fn no_login_continues_in_clear_text_after_the_server_has_agreed_to_tls() {
    let mut bed = Testbed::start(&[""]);
    for (kind, curve, cause) in
        [("hostnossl", "prime256v1", "SSL encryption"), ("host", "secp521r1", "handshake failed")]
    {
        let data = bed.postgres.directory().join("data");
        bed.postgres.crash();
        let rules = format!("local all all trust\n{kind} all all 127.0.0.1/32 scram-sha-256");
        std::fs::write(data.join("pg_hba.conf"), rules).unwrap();
        std::fs::write(data.join("postgresql.auto.conf"), format!("ssl_ecdh_curve = '{curve}'")).unwrap();
        bed.postgres.serve();
        let log = bed.run("orders").exits(3);
        assert!(log.contains(cause) && log.contains("sslmode=disable"), "{log}");
        assert_eq!(bed.postgres.sql("SELECT to_regclass('orders')"), "");
    }
    bed.import("", 0..1, "");
    let _mirror = bed.run("orders --database sslmode=disable");
    assert_eq!(bed.wait_until_mirrored(""), 1);
}
