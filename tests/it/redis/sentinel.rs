//! Sentinel discovery, the connections that a node without a quorum closes, and the health check of the quorum.

use std::net::SocketAddr;
use std::process::Command;

use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufStream};
use tokio::net::{TcpSocket, TcpStream};

use super::WITHIN;
use crate::availability::probes::http;
use crate::certified::group::{SLOW_ELECTIONS, VOTERS, monitored, other_voters};
use crate::support::redis::{Redis, open_gateway};
use crate::support::{Cluster, eventually, finish, gateways};

pub(super) const FIND_PLAIN: &str = "SENTINEL get-master-addr-by-name polyarch";
pub(super) const FIND_CERTIFIED: &str = "SENTINEL GET-MASTER-ADDR-BY-NAME polyarch-certified";

pub(super) fn own_address(cluster: &Cluster, server_id: u32) -> String {
    format!("[127.0.0.1 {}]", cluster.gateway(server_id, "redis").port())
}

#[track_caller]
pub(super) fn await_reply(client: &mut Redis, command: &str, reply: &str) {
    eventually(&format!("`{command}` to return {reply}"), WITHIN, || (client.run(command) == reply).then_some(()));
}

#[track_caller]
pub(super) fn assert_closed(mut client: Redis) {
    let error = client.0.recv_response().expect_err("the connection gets no reply");
    assert!(!error.is_timeout(), "the connection stays open");
}

/// A client of the certified database 1.
pub(super) fn client_of(cluster: &Cluster, server_id: u32) -> Redis {
    let mut client = cluster.redis(server_id);
    client.expect("SELECT 1", "OK");
    client
}

/// Sends a command from a host that knows nothing of Sentinel, and returns the first line of its reply in database 1.
async fn run_from_another_host(address: SocketAddr, command: &str) -> String {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.2:0".parse().unwrap()).unwrap();
    let mut stream: BufStream<TcpStream> = BufStream::new(socket.connect(address).await.unwrap());
    stream.write_all(format!("SELECT 1\r\n{command}\r\n").as_bytes()).await.unwrap();
    stream.flush().await.unwrap();
    let mut replies = stream.lines();
    assert_eq!(replies.next_line().await.unwrap().as_deref(), Some("+OK"));
    replies.next_line().await.unwrap().expect("the connection stays open")
}

#[test]
fn a_node_names_itself_for_the_services_that_it_can_serve_in_the_placement_of_the_login() {
    let mut cluster = Cluster::prepare(1);
    cluster.permit(1, "eu");
    let metrics = cluster.metrics_address(1);
    cluster.begin(&format!("{}[metrics]\nlisten = '{metrics}'", open_gateway()));
    let own = own_address(&cluster, 1);
    let port = cluster.gateway(1, "redis").port();

    let mut root = cluster.redis(1);
    root.expect(&format!("{FIND_PLAIN}; {FIND_CERTIFIED}"), &format!("{own}; nil"));
    root.expect("SENTINEL sentinels polyarch; SENTINEL replicas polyarch; SENTINEL slaves polyarch", "[]; []; []");
    root.rejects("SENTINEL get-master-addr-by-name mymaster", "Use 'polyarch', or 'polyarch-certified'");
    root.rejects("SENTINEL master", "wrong number of arguments for 'sentinel|master'");
    root.rejects("SENTINEL failover polyarch", "unknown subcommand 'failover'");
    let masters = root.run("SENTINEL masters");
    assert!(masters.starts_with(&format!("[[name polyarch ip 127.0.0.1 port {port} ")), "{masters}");
    let (plain, certified) = masters.split_once("[name polyarch-certified ").unwrap();
    assert!(plain.contains(" flags master ") && plain.contains(" num-other-sentinels 0 "), "{plain}");
    assert!(certified.contains(" flags s_down,o_down,master "), "{certified}");
    let resp3 = root.run(&format!("HELLO 3; {FIND_CERTIFIED}; SENTINEL master polyarch"));
    assert!(resp3.contains(&format!("; nil; {{name polyarch}}{{ip 127.0.0.1}}{{port {port}}}")), "{resp3}");
    cluster.offline(1, &["probe", "ready"]).ok();
    cluster.offline(1, &["probe", "--quorum"]).exits(1).says("there are no voters");
    cluster.offline(1, &["probe", "live", "--quorum"]).exits(2);

    // No client can announce a failover.
    let mut listener = cluster.redis(1);
    listener
        .expect(&format!("{FIND_PLAIN}; SUBSCRIBE +switch-master"), &format!("{own}; [subscribe +switch-master 1]"));
    cluster.redis(1).expect("PUBLISH +switch-master elsewhere", "0");

    cluster.create_placement("eu", &[1]);
    cluster.decided(1, "certify voters 1 --placement eu").ok();
    cluster.at(1, "user add app --write * --placement eu").ok();
    let token = cluster.at(1, "user token app --placement eu").ok().text();
    let mut in_eu = cluster.redis(1);
    in_eu.expect(&format!("AUTH {}", token.trim()), "OK");
    await_reply(&mut in_eu, FIND_CERTIFIED, &own);
    root.expect(FIND_CERTIFIED, "nil");
    let status = |query: &str| http(&metrics, &format!("GET /readyz?{query}"), "", "");
    eventually("the placement's quorum", WITHIN, || status("quorum=eu").filter(|status| *status == 200));
    assert_eq!(status("quorum=us"), Some(503));

    cluster.node(1).stop();
    cluster.node(1).set_environment("POLYARCH_REDIS_ANNOUNCE", "db-1.example.com:16379");
    cluster.node(1).serve();
    let announced = eventually("the new gateway", WITHIN, || {
        let client = redis::Client::open(format!("redis://{}", cluster.gateway(1, "redis"))).unwrap();
        Some(Redis(client.get_connection().ok()?).run(FIND_PLAIN)).filter(|reply| reply != "nil")
    });
    assert_eq!(announced, "[db-1.example.com 16379]");
}

#[test]
fn node_redis_learns_that_its_node_is_drained_and_then_gets_an_error() {
    let cluster = super::cluster(2);
    let port = cluster.gateway(1, "redis").port();
    let mut listener = cluster.redis(1);
    listener.expect("PSUBSCRIBE switch-master [-+]sdown", "[psubscribe switch-master 1]");
    assert_eq!(listener.receive(), "[psubscribe [-+]sdown 2]");
    cluster.redis(1).expect("PUBLISH +sdown forged", "0");

    cluster.decided(1, "node drain 1").ok();
    assert_eq!(listener.receive(), format!("[pmessage [-+]sdown +sdown master polyarch 127.0.0.1 {port}]"));
    cluster.redis(1).rejects("SENTINEL MASTER polyarch", "no master for 'polyarch': this node accepts no writes");
    cluster.redis(1).expect(FIND_PLAIN, "nil");
}

#[test]
#[ignore = "needs redis-cli"]
fn a_tls_client_gets_the_host_name_that_it_has_asked_for() {
    let cluster = Cluster::start_with(1, &gateways::settings("redis", "anonymous_role = 'read'\ntls = true"));
    let port = cluster.gateway(1, "redis").port().to_string();
    let mut command = Command::new("redis-cli");
    command.args(["--tls", "--insecure", "--sni", "db-1.example.com", "-p", &port]).args(FIND_PLAIN.split(' '));
    assert_eq!(finish(command, b"").ok().text(), format!("db-1.example.com\n{port}\n"));
}

#[tokio::test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
async fn sentinel_clients_stay_through_an_election_and_leave_a_node_without_a_quorum() {
    // No stall of a loaded machine may look like a lost link.
    let mut cluster = monitored(&format!("{}{SLOW_ELECTIONS}[gossip]\nidle_timeout_ms = 20000", open_gateway()));
    cluster.decided(1, "keyspace certify redis-1").ok();
    cluster.wait_until_equal(&VOTERS, WITHIN);
    let leader = cluster.wait_for_voters(&VOTERS);
    let [node, other] = other_voters(leader);
    let own = own_address(&cluster, node);
    let mut sentinel = cluster.redis(node);
    await_reply(&mut sentinel, FIND_CERTIFIED, &own);

    // A worker gives up on its paused node, which later finds the worker's pop.
    let mut worker = TcpStream::connect(cluster.gateway(node, "redis")).await.unwrap();
    worker.write_all(b"SELECT 1\r\nCLIENT SETNAME impatient\r\n").await.unwrap();
    worker.read_exact(&mut [0; "+OK\r\n+OK\r\n".len()]).await.unwrap();
    assert!(sentinel.run("CLIENT LIST").contains("name=impatient"));
    cluster.node(node).pause();
    worker.write_all(b"BRPOP kept 0\r\n").await.unwrap();
    // A drop would not end the connection while another test's new process still shares the socket.
    worker.shutdown().await.unwrap();
    client_of(&cluster, leader).expect("LPUSH kept job", "1");
    cluster.node(node).signal("CONT");
    eventually("the worker's end", WITHIN, || (!sentinel.run("CLIENT LIST").contains("name=impatient")).then_some(()));
    client_of(&cluster, node).expect("LLEN kept", "1");

    let [mut blocked, mut subscriber, mut idle, mut plain] = [(); 4].map(|()| client_of(&cluster, node));
    subscriber.expect("SUBSCRIBE news", "[subscribe news 1]");
    idle.expect("SET key value", "OK");
    plain.expect("SELECT 0; SET key value", "OK; OK");
    blocked.send("BRPOP jobs 0");
    eventually("the blocked client", WITHIN, || {
        sentinel.run("INFO clients").contains("blocked_clients:1").then_some(())
    });
    let mut listener = cluster.redis(node);
    listener.expect(&format!("{FIND_CERTIFIED}; SUBSCRIBE +sdown"), &format!("{own}; [subscribe +sdown 1]"));

    cluster.node(leader).kill();
    cluster.commit(node, "after", "the-election");
    idle.expect("LPUSH jobs first", "1");
    idle.expect("PUBLISH news hello", "1");
    assert_eq!(blocked.receive(), "[jobs first]");
    assert_eq!(subscriber.receive(), "[message news hello]");
    blocked.send("BRPOP jobs 0");
    cluster.offline(node, &["probe", "--quorum"]).ok();

    cluster.on_end(node, leader, &["cut"]);
    cluster.cut(node, other);
    for client in [blocked, subscriber, idle, listener] {
        assert_closed(client);
    }
    sentinel.expect(&format!("{FIND_CERTIFIED}; {FIND_PLAIN}"), &format!("nil; {own}"));
    plain.expect("GET key", "value");
    let mut late = client_of(&cluster, node);
    late.send("GET key");
    assert_closed(late);
    let reply = run_from_another_host(cluster.gateway(node, "redis"), "GET key").await;
    assert!(reply.starts_with("-CLUSTERDOWN"), "{reply}");
    cluster.offline(node, &["probe", "ready", "--quorum"]).exits(1).says("no quorum");
    cluster.offline(node, &["probe", "ready"]).ok();

    // Jedis asks again only after it has lost this connection.
    let mut declined = cluster.redis(node);
    declined.expect(&format!("{FIND_CERTIFIED}; SUBSCRIBE +switch-master"), "nil; [subscribe +switch-master 1]");
    cluster.mend(node, other);
    assert_closed(declined);
    await_reply(&mut sentinel, FIND_CERTIFIED, &own);
    assert_eq!(http(cluster.metrics_address(node), "GET /readyz?quorum", "", ""), Some(200));
}
