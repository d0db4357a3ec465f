//! A program that embeds a node, and reads and writes through it without a network connection.
//!
//! ```sh
//! cargo run --example embedded_node
//! ```

use std::error::Error;
use std::process::ExitCode;

use polyarch::node::api::{KeyspaceKind, Request, Response, Supersede, WriteChange, WriteRequest};
use polyarch::{Node, NodeConfig};
use polyarch_cli::ReservedPorts;

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    // A real program ships a configuration and a certificate. This one generates them, as `polyarch certs dev` does.
    let (directory, ports) = (tempfile::tempdir()?, ReservedPorts::reserve(1)?);
    let port = ports.base().to_string();
    let arguments = ["polyarch", "certs", "dev", "--quiet", "--nodes", "1", "--base-port", &port, "--dir"];
    if polyarch_cli::run(arguments.map(Into::into).into_iter().chain([directory.path().into()])) != ExitCode::SUCCESS {
        return Err("the certificates could not be written".into());
    }
    let config = NodeConfig::load(&directory.path().join("node-1.toml"))?;
    if polyarch::node::NodeIdentity::read(&config.data_dir)?.is_none() {
        polyarch::node::init(&config).await?;
    }
    let node = Node::start(&config)?;

    // The name selects a role from `[roles]` in the configuration.
    let connection = node.connect("admin");
    connection.call(Request::CreateKeyspace { name: "doors".into(), kind: KeyspaceKind::Lww }).await?;

    // Requests take effect in order, so they can be sent without waiting for each response.
    let mut responses = Vec::new();
    for request in [put("open"), get(), put("closed"), get()] {
        responses.push(connection.send(request).await);
    }
    for response in responses {
        if let Response::Record { record, .. } = response.await? {
            for sibling in record.siblings {
                println!("The front door is {}.", String::from_utf8_lossy(&sibling.value));
            }
        }
    }
    node.stop().await;
    Ok(())
}

fn put(value: &'static str) -> Request {
    let change = WriteChange {
        keyspace: "doors".into(),
        key: "front".into(),
        put: Some(value.into()),
        supersede: Supersede::Held,
    };
    Request::Write(WriteRequest { changes: vec![change] })
}

fn get() -> Request {
    Request::Get { keyspace: "doors".into(), key: "front".into() }
}
