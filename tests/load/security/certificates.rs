//! Connections with every kind of invalid certificate.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use polyarch_rogue::{
    BOTH_USES, ExtendedKeyUsagePurpose, RawIdentity, Resumer, SanType, alert, dns, raw_connect_error, uri,
};
use polyarch_transport::CloseCode;
use polyarch_transport::certs::{self, CertificateOptions};

use crate::security::testbed::{TARGET, Testbed};
use crate::security::{turn_alone, window};
use crate::turn;

const PEER: &str = "polyarch-peer/2";
const CLIENT: &str = "polyarch-client/7";
/// The allowed memory growth for a few hundred concurrent handshakes: TLS and QUIC buffers that the allocator keeps.
const GROWTH_MIB_MAX: u64 = 16;
/// The least number of connections of each caller.
const ATTEMPTS_MIN: u32 = 5;

/// A caller that the node must reject.
struct RejectedCaller {
    who: &'static str,
    identity: Option<RawIdentity>,
    alpn: &'static str,
    /// The error that the caller receives: a TLS alert of RFC 8446, or a close code.
    expected_error: ExpectedError,
    /// The expected text in the node's log.
    logged: &'static str,
}

#[derive(Debug, PartialEq, Eq)]
enum ExpectedError {
    Alert(u64),
    Closed(u64),
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn invalid_certificates_are_rejected_with_a_reason_and_no_session_is_resumed() {
    let _turn = turn().await;
    let mut testbed = Testbed::without_load().await;
    let (callers, target, logged) = (rejected_callers(&testbed), testbed.target(), testbed.log_len());
    reject(&callers, target, Duration::ZERO).await;
    callers.iter().for_each(|caller| testbed.wait_for_log(logged, caller.logged));
    never_resumes(Resumer::new(target, &testbed.client_certificate("eve"), CLIENT), Duration::ZERO).await;
    testbed.cluster.client_of(TARGET).put("k", "a", "v").await.expect("the node still serves other clients");
    testbed.close();
}

/// Connects as each caller in turn for at least `lasts`, and asserts the errors.
async fn reject(callers: &[RejectedCaller], target: SocketAddr, lasts: Duration) {
    let ended = Instant::now() + lasts;
    let mut attempts = 0;
    while attempts < ATTEMPTS_MIN || Instant::now() < ended {
        for caller in callers {
            assert_eq!(caller.call(target).await, caller.expected_error, "{}", caller.who);
        }
        attempts += 1;
    }
    println!("each caller was rejected {attempts} times");
}

/// A client with a valid certificate must present it on every connection.
async fn never_resumes(resumer: Resumer, lasts: Duration) {
    let ended = Instant::now() + lasts;
    let mut attempts = 0;
    // A later attempt could resume, if an earlier attempt had been given a ticket.
    while attempts < ATTEMPTS_MIN || Instant::now() < ended {
        assert!(!resumer.connect().await.expect("its certificate is good"), "early data was taken");
        attempts += 1;
    }
}

impl RejectedCaller {
    async fn call(&self, target: SocketAddr) -> ExpectedError {
        let error = raw_connect_error(target, self.identity.as_ref(), self.alpn).await;
        if let Some(alert) = alert(&error) {
            return ExpectedError::Alert(alert);
        }
        polyarch_rogue::close_code(&error).map(ExpectedError::Closed).unwrap_or_else(|| panic!("{}: {error}", self.who))
    }
}

fn rejected_callers(testbed: &Testbed) -> Vec<RejectedCaller> {
    let ours = testbed.cluster.directory();
    let theirs = ours.join("another-authority");
    std::fs::create_dir(&theirs).expect("a directory can be made");
    certs::create_ca(&theirs, &"dev".parse().expect("it is a name"), &CertificateOptions::default())
        .expect("anybody can make an authority");
    let node = || testbed.name(&format!("node/{TARGET}"));
    let forge = |names: &[SanType]| Some(RawIdentity::forge(ours, names, &BOTH_USES, 0));
    let of_age = |days| Some(RawIdentity::forge(ours, &[node()], &BOTH_USES, days));
    let (access_denied, expired) = (ExpectedError::Alert(49), || ExpectedError::Alert(45));
    let client = [ExtendedKeyUsagePurpose::ClientAuth];
    let row =
        |who, identity, alpn, expected_error, logged| RejectedCaller { who, identity, alpn, expected_error, logged };
    vec![
        row("a client without certificate", None, CLIENT, ExpectedError::Alert(116), "peer sent no certificates"),
        row("a peer without certificate", None, PEER, ExpectedError::Alert(116), "peer sent no certificates"),
        row(
            "a node of another authority of the same name",
            Some(RawIdentity::forge(&theirs, &[node()], &BOTH_USES, 0)),
            PEER,
            ExpectedError::Alert(51),
            "was not issued by the trusted CA",
        ),
        row(
            "a certificate for a host",
            forge(&[dns("node-1")]),
            PEER,
            access_denied,
            "has a subject alternative name that is not a URI",
        ),
        row(
            "a node of another cluster",
            forge(&[uri("polyarch://prod/node/1")]),
            PEER,
            ExpectedError::Alert(49),
            "the peer belongs to cluster prod, this is cluster dev",
        ),
        row(
            "a certificate of two nodes",
            forge(&[node(), testbed.name("node/2")]),
            PEER,
            ExpectedError::Alert(49),
            "has 2 polyarch:// URIs; exactly one is allowed",
        ),
        row("an expired node", of_age(3), PEER, expired(), "the certificate has expired"),
        row("a node from the future", of_age(-3), PEER, expired(), "the certificate is not valid yet"),
        row(
            "a client as a peer",
            Some(RawIdentity::forge(ours, &[testbed.name("client/admin")], &client, 0)),
            PEER,
            ExpectedError::Closed(CloseCode::NOT_A_NODE.as_u64()),
            "polyarch://dev/client/admin is not a node",
        ),
        row(
            "a version that nobody speaks",
            forge(&[node()]),
            "polyarch-peer/11",
            ExpectedError::Alert(120),
            "doesn't support any known protocol",
        ),
    ]
}

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "compares latencies"]
    async fn invalid_certificates_and_attempts_to_resume_delay_no_other_client() {
        let _turn = turn_alone().await;
        let mut testbed = Testbed::open().await;
        let (callers, target, logged) = (rejected_callers(&testbed), testbed.target(), testbed.log_len());
        testbed.under("wrong certificates", GROWTH_MIB_MAX, reject(&callers, target, window())).await;
        callers.iter().for_each(|caller| testbed.wait_for_log(logged, caller.logged));
        let resumer = Resumer::new(target, &testbed.client_certificate("eve"), CLIENT);
        testbed.under("resumption and early data", GROWTH_MIB_MAX, never_resumes(resumer, window())).await;
        testbed.close();
    }
}
