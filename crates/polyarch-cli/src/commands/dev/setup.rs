//! The steps that bring a `polyarch dev` cluster up. Each step can be repeated after an interruption.

use std::fs;
use std::io;
use std::net::UdpSocket;
use std::time::Duration;

use futures_util::future::try_join_all;
use polyarch_client::{Client, Error, KeyspaceKind, MemberStatus, Refusal, StatusView};
use polyarch_node::NodeIdentity;
use polyarch_transport::certs::CertificateOptions;

use super::databases::Databases;
use super::directory::{DevDirectory, Stage};
use super::gateways;
use crate::failure::Failure;
use crate::local_cluster::LocalCluster;
use crate::local_cluster::files::ClusterFiles;
use crate::local_cluster::process::lock_log;
use crate::terminal::note;
use crate::waiting::wait_until;

/// A new cluster gets one keyspace of each of these kinds, named after the kind.
const KINDS: [KeyspaceKind; 5] =
    [KeyspaceKind::Lww, KeyspaceKind::Mv, KeyspaceKind::Doc, KeyspaceKind::Set, KeyspaceKind::Counter];

/// How long the nodes may take to converge in a new cluster, and in a restarted one.
const NEW_CONVERGED_MAX: Duration = Duration::from_secs(120);
const RESTARTED_CONVERGED_MAX: Duration = Duration::from_secs(10);

/// Checks that all ports of the cluster are free. `remedy` is the alternative to freeing a port.
pub(super) fn check_ports(files: &ClusterFiles, remedy: &str) -> Result<(), Failure> {
    (1..=files.nodes).try_for_each(|server_id| {
        let address = files.address(server_id);
        let problem = match UdpSocket::bind(address) {
            Ok(_) => return Ok(()),
            Err(error) if error.kind() == io::ErrorKind::AddrInUse => {
                Failure::usage(format_args!("UDP port {} for node {server_id} is already in use", address.port()))
                    .hint(format_args!("stop the process that uses it, or {remedy}"))
            }
            Err(error) => {
                Failure::usage(format_args!("node {server_id} cannot listen on {address}: {error}")).hint(remedy)
            }
        };
        Err(problem)
    })
}

/// Runs the remaining steps of the setup, and returns when the cluster accepts requests.
pub(super) async fn start(
    directory: &mut DevDirectory,
    files: &ClusterFiles,
    cluster: &mut LocalCluster,
    certified: Option<&Databases>,
    requires_gateways: bool,
) -> Result<Client, Failure> {
    // The nodes of a run that was killed need a moment to stop and release their ports.
    for server_id in 1..=files.nodes {
        drop(lock_log(files, server_id).await?);
    }
    check_ports(files, "create another cluster with --dir and --base-port")?;
    if directory.manifest().stage == Stage::Created {
        directory.exclude_from_git()?;
        files.write(&CertificateOptions { overwrite: true, ..CertificateOptions::default() })?;
        directory.record(Stage::Configured)?;
    }
    gateways::enable(files, requires_gateways)?;
    start_nodes(directory, files, cluster).await?;
    let client = cluster.client()?;
    if directory.manifest().stage == Stage::Configured {
        populate(cluster, &client).await?;
        start_voters(cluster, &client).await?;
        certified.unwrap_or(&Databases::initial()).certify(&client).await?;
        // Every node then has the certified databases.
        converged(cluster, &client, RESTARTED_CONVERGED_MAX).await?;
        directory.record(Stage::Ready)?;
        return Ok(client);
    }
    if converged(cluster, &client, RESTARTED_CONVERGED_MAX).await? {
        start_voters(cluster, &client).await?;
    } else {
        note("the nodes have not converged yet; `polyarch status --all` shows their progress");
    }
    if let Some(databases) = certified {
        databases.certify(&client).await?;
        converged(cluster, &client, RESTARTED_CONVERGED_MAX).await?;
    }
    Ok(client)
}

/// Makes the first three nodes the voters of a cluster that has none, and waits until every node has a leader.
async fn start_voters(cluster: &LocalCluster, client: &Client) -> Result<(), Failure> {
    let clients: Vec<Client> = cluster.nodes().iter().map(|node| client.only(&node.address)).collect();
    let voters: &[u32] = if clients.len() < 3 { &[1] } else { &[1, 2, 3] };
    if clients[0].certification().await?.leader.is_none()
        && let Err(error) = clients[0].set_voters(voters).await
    {
        note(&format!("certified keyspaces are unavailable: {error}"));
        return Ok(());
    }
    let have_leader = async || {
        let views = try_join_all(clients.iter().map(Client::certification)).await?;
        Ok(views.iter().all(|view| view.has_leader))
    };
    if !wait_until(RESTARTED_CONVERGED_MAX, have_leader).await? {
        note("the voters have no leader yet; see `polyarch certify status`");
    }
    Ok(())
}

/// Starts the nodes that have data first, so that the others join them instead of creating a second cluster.
async fn start_nodes(
    directory: &mut DevDirectory,
    files: &ClusterFiles,
    cluster: &mut LocalCluster,
) -> Result<(), Failure> {
    let mut uninitialized = Vec::new();
    for server_id in 1..=files.nodes {
        match NodeIdentity::read(&files.data(server_id))? {
            Some(_) => cluster.serve(server_id).await?,
            None => uninitialized.push(server_id),
        }
    }
    // If the user deleted all data directories, the cluster is new again.
    if (1..=files.nodes).all(|server_id| !files.data(server_id).exists()) {
        directory.record(Stage::Configured)?;
    }
    for server_id in uninitialized {
        let data = files.data(server_id);
        // During the setup, files without an identity are from an interrupted first start and hold no user data.
        if directory.manifest().stage == Stage::Configured && data.exists() {
            fs::remove_dir_all(&data).map_err(|error| Failure::file(&data, &error))?;
        }
        cluster.add(server_id).await?;
    }
    Ok(())
}

/// Creates the initial contents of a new cluster, and waits until every node has them.
async fn populate(cluster: &LocalCluster, client: &Client) -> Result<(), Failure> {
    let first = client.only(&cluster.nodes()[0].address);
    for kind in KINDS {
        match first.create_keyspace(kind.as_str(), kind).await {
            Ok(_) | Err(Error::Refused(Refusal::KeyspaceExists(_))) => {}
            Err(error) => return Err(error.into()),
        }
    }
    match converged(cluster, client, NEW_CONVERGED_MAX).await? {
        true => Ok(()),
        false => Err(Failure::unreachable(format_args!("the nodes did not converge within {NEW_CONVERGED_MAX:?}"))
            .hint(format_args!("the node logs are in {}", cluster.directory().display()))),
    }
}

/// Waits until all nodes have joined and applied the same writes. Returns `false` after the timeout.
async fn converged(cluster: &LocalCluster, client: &Client, timeout: Duration) -> Result<bool, Failure> {
    let clients: Vec<Client> = cluster.nodes().iter().map(|node| client.only(&node.address)).collect();
    let has_joined = |status: &StatusView| !matches!(status.status, None | Some(MemberStatus::Joining));
    wait_until(timeout, async || {
        let statuses = try_join_all(clients.iter().map(Client::status)).await?;
        Ok(statuses.iter().all(|status| has_joined(status) && status.applied == statuses[0].applied))
    })
    .await
}
