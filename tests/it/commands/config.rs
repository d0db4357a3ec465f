//! `config check` on files from other tools, and `start` with the files of `certs dev`.

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};

use crate::support::programs::SHELL;
use crate::support::{Cluster, EQUAL_MAX, Finished, command, eventually, finish};

/// Runs a shell script that creates files in a directory.
fn shell(directory: &Path, script: &str) {
    let mut shell = Command::new(SHELL);
    shell.current_dir(directory).args(["-ec", &format!("umask 077\n{script}")]);
    finish(shell, b"").ok();
}

fn check(cluster: &Cluster, [ca, cert, key]: [&str; 3], settings: &str) -> Finished {
    let file = cluster.directory().join("checked.toml");
    let files = format!("ca = '{ca}'\ncert = '{cert}'\nkey = '{key}'");
    fs::write(&file, format!("data_dir = 'data/node-1'\nlisten = '127.0.0.1:7400'\n{files}\n{settings}")).unwrap();
    cluster.polyarch(["config", "check", file.to_str().unwrap()])
}

#[test]
#[ignore = "needs openssl"]
fn common_pem_files_are_accepted_and_each_unusable_one_is_named() {
    let cluster = Cluster::prepare(1);
    shell(
        cluster.directory(),
        r#"cat node-1.pem ca.pem > chain.pem
        cat node-1.key node-1.pem > combined.pem
        for file in ca.pem node-1.key; do { printf '\357\273\277'; cat $file; } > bom-$file; done
        openssl req -x509 -new -key client-app.key -subj /CN=other -out other.pem
        cat other.pem bom-ca.pem > bundle.pem
        install -m 440 node-1.key group.key
        install -m 444 node-1.key world.key
        openssl x509 -in node-1.pem -outform der -out der.crt
        openssl pkey -in node-1.key -outform der -out der.key
        openssl pkcs8 -topk8 -in node-1.key -passout pass:secret -out pkcs8.key
        openssl ec -in node-1.key -aes128 -passout pass:secret -out sec1.key
        issue() {
            printf "subjectAltName=DNS:db1.example,URI:polyarch://dev/node/1\nextendedKeyUsage=$2\n" > extensions
            openssl req -new -key node-1.key -subj /CN=db1 |
                openssl x509 -req -CA ca.pem -CAkey ca.key -set_serial 1 -days 9 -extfile extensions -out $1
        }
        issue dns.pem serverAuth,clientAuth; issue server.pem serverAuth; issue client.pem clientAuth"#,
    );
    for files in [
        ["ca.pem", "chain.pem", "node-1.key"],
        ["bundle.pem", "node-1.pem", "group.key"],
        ["bom-ca.pem", "dns.pem", "bom-node-1.key"],
        ["ca.pem", "combined.pem", "combined.pem"],
    ] {
        assert!(check(&cluster, files, "").ok().text().contains("is valid for polyarch://dev/node/1"), "{files:?}");
    }
    for (files, cause) in [
        (["ca.pem", "der.crt", "node-1.key"], "der.crt: is in a binary format (DER"),
        (["ca.pem", "node-1.pem", "der.key"], "der.key: is in a binary format (DER"),
        (["ca.pem", "node-1.pem", "pkcs8.key"], "pkcs8.key: is protected by a passphrase"),
        (["ca.pem", "node-1.pem", "sec1.key"], "sec1.key: is protected by a passphrase"),
        (["ca.pem", "server.pem", "node-1.key"], "missing the extended key usage clientAuth"),
        (["ca.pem", "client.pem", "node-1.key"], "missing the extended key usage serverAuth"),
        (["ca.pem", "node-1.pem", "world.key"], "accessible to other users (mode 444)"),
        (["other.pem", "node-1.pem", "node-1.key"], "not issued by the trusted CA"),
        (["chain.pem", "node-1.pem", "node-1.key"], "is a node or client certificate"),
        (["ca.pem", "client-app.pem", "client-app.key"], "is not a node certificate"),
    ] {
        check(&cluster, files, "").exits(2).says(cause);
    }
    let warned = check(&cluster, ["ca.pem", "dns.pem", "node-1.key"], "[roles]\nwrite = ['Shop']").ok().text();
    assert!(warned.contains("expires within 9 days") && warned.contains("\"Shop\" matches no client"), "{warned}");
    assert!(!cluster.directory().join("data").exists(), "a check creates nothing");
}

#[test]
#[ignore = "needs openssl"]
fn the_openssl_recipe_of_the_manual_gives_a_working_cluster_with_an_intermediate_ca() {
    let page = fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("certs/README.md")).unwrap();
    let recipe = page.split("```").skip(1).step_by(2).find(|block| block.contains("openssl req")).unwrap();
    let mut cluster = Cluster::prepare(3);
    shell(cluster.directory(), &format!("rm *.pem *.key\n{}", recipe.strip_prefix("sh").unwrap()));
    cluster.begin("");
    let shown = cluster.polyarch(["certs", "show", cluster.directory().join("node-1.pem").to_str().unwrap()]).ok();
    assert_eq!(shown.text().matches("key sha256").count(), 2, "{}", shown.text());
    let [node, intermediate] = &polyarch_transport::describe_all(cluster.directory().join("node-1.pem")).unwrap()[..]
    else {
        panic!("the chain has two certificates");
    };
    let unix_ms = |time: std::time::SystemTime| time.duration_since(std::time::UNIX_EPOCH).unwrap().as_millis() as u64;
    let certificates = cluster.status(1).unwrap()["certificates"].take();
    assert_eq!(certificates["not_after_ms"], unix_ms(node.not_after));
    assert_eq!(certificates["ca_not_after_ms"], unix_ms(intermediate.not_after), "it expires before the root");
}

#[test]
fn an_empty_node_waits_for_the_founder_and_later_starts_alone() {
    let mut cluster = Cluster::prepare(2);
    let (config, log) = (cluster.node(2).config(), cluster.node(2).log());
    // A supervised node stops when its standard input is closed, so a failing test leaves no process.
    let start = || {
        let mut start = command();
        start.args(["start", "--supervised", "--config"]).arg(&config);
        start.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(fs::File::create(&log).unwrap()).spawn().unwrap()
    };
    let logged = |text: &str| fs::read_to_string(&log).unwrap().contains(text);
    let mut second = start();
    eventually("node 2 to wait", EQUAL_MAX, || logged("waiting for a peer").then_some(()));
    cluster.node(1).serve();
    cluster.wait_until_linked(EQUAL_MAX);
    assert!(second.wait().unwrap().success());

    cluster.node(1).stop();
    let mut second = start();
    eventually("node 2 to serve alone", EQUAL_MAX, || cluster.status(2));
    assert!(second.wait().unwrap().success() && !logged("joined the cluster"));

    fs::remove_file(cluster.node(2).data_dir().join("identity.toml")).unwrap();
    cluster.polyarch(["start", "--config", config.to_str().unwrap()]).exits(78).says("identity.toml is missing");
}
