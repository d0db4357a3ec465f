//! The line that `polyarch dev --json` prints when the cluster is ready.

use serde::Serialize;

use super::gateways::Urls;
use crate::local_cluster::files::{ClusterFiles, FilesObject, absolute};
use crate::local_cluster::process::LocalNode;

#[derive(Serialize)]
pub(super) struct ReadyObject {
    #[serde(flatten)]
    files: FilesObject,
    nodes: Vec<NodeObject>,
}

#[derive(Serialize)]
struct NodeObject {
    server_id: u32,
    address: String,
    pid: Option<u32>,
    log: String,
    config: String,
    redis_url: Option<String>,
    http_url: Option<String>,
}

impl ReadyObject {
    pub(super) fn new(files: &ClusterFiles, nodes: &[LocalNode], urls: &Urls) -> Self {
        let nodes = nodes.iter().map(|node| NodeObject {
            server_id: node.server_id,
            address: node.address.to_string(),
            pid: node.pid(),
            log: absolute(&files.log(node.server_id)),
            config: absolute(&files.config(node.server_id)),
            redis_url: urls.redis.get(&node.server_id).cloned(),
            http_url: urls.http.get(&node.server_id).cloned(),
        });
        Self { files: files.object(), nodes: nodes.collect() }
    }
}
