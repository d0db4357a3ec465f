//! `polyarch cluster add`: the sealed invitation of one more machine.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use clap::Args;
use polyarch_client::{MemberStatus, NodeAddress, StatusView};
use polyarch_node::{Invitation, InvitationDraft};
use polyarch_transport::certs::CertificateFiles;
use polyarch_transport::describe_all;

use super::{Machine, address};
use crate::commands::certs::{check_authority, cluster_of, note_early_end, revoke};
use crate::commands::site::invitations_in;
use crate::connection::{Connection, ConnectionArguments};
use crate::failure::Failure;
use crate::terminal::Output;

/// Write the file with which one more machine joins the running cluster
#[derive(Debug, Args)]
#[command(after_help = "\
The machine runs `polyarch start node-ID.invitation`, and takes its place in the topology. The invitation admits one \
machine within a week. Keep it secret until then.

With --json: {\"server_id\", \"address\", \"invitation\"}

Examples:
  polyarch cluster add 10.0.0.4
  polyarch cluster add 10.0.0.4 --replace")]
pub(crate) struct Add {
    /// The machine. The default port is UDP 7400
    #[arg(value_name = "HOST[:PORT]", value_parser = address::parse)]
    address: NodeAddress,
    /// Invite the address again with its server id, after a lost disk or an expired invitation. Its earlier key is revoked
    #[arg(long)]
    replace: bool,
    /// Directory of the CA, where the file is written [default: that of the profile's `ca`]
    #[arg(long)]
    dir: Option<PathBuf>,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

impl Add {
    pub(super) fn run(&self, connection: ConnectionArguments) -> Result<(), Failure> {
        let directory = match &self.dir {
            Some(directory) => directory.clone(),
            None => {
                let ca = connection.settings()?.profile.ca;
                ca.parent().filter(|parent| *parent != Path::new("")).unwrap_or(Path::new(".")).to_owned()
            }
        };
        connection.run(async |connection| self.invite(&connection.in_placement(None), &directory).await)
    }

    async fn invite(&self, connection: &Connection, directory: &Path) -> Result<(), Failure> {
        let client = &connection.client;
        check_authority(directory, client).await?;
        if client.known_site_table().await?.iter().any(|row| row.is_restricted) {
            return Err(Failure::refused("restricted sites could decrypt the invitation; nothing was changed")
                .hint("issue the machine's certificate with `polyarch certs node`"));
        }
        // Concurrent commands must not choose the same id.
        let key = CertificateFiles::of_authority(directory).key;
        let _lock = File::open(&key)
            .and_then(|file| file.lock().map(|()| file))
            .map_err(|error| Failure::file(&key, &error))?;
        let (_, status) = connection.member_status().await?;
        let mut members = Vec::new();
        for site in client.known_sites().await? {
            let addresses = site.addresses.iter().filter_map(|address| address.parse().ok());
            members.extend(addresses.map(|address| Machine { server_id: site.server_id, address }));
        }
        let machine =
            Machine { server_id: self.server_id(directory, &status, &members)?, address: self.address.clone() };
        members.retain(|member| member.server_id != machine.server_id);
        let peers: Vec<NodeAddress> = members.into_iter().map(|member| member.address).collect();
        // One peer is enough to join.
        if let Some(first) = peers.first()
            && peers.iter().all(|peer| address::check_pair(&self.address, peer).is_err())
        {
            address::check_pair(&self.address, first)?;
        }
        let mut placements = Vec::new();
        if self.replace {
            let former = CertificateFiles::of(directory, &machine.identity(directory)?).certificate;
            placements = describe_all(&former)?.swap_remove(0).placements;
            client.revoke(revoke::of_file(&former, client.cluster())?).await?;
        }
        note_early_end(directory, None);
        let mut draft = machine.draft(directory, &placements, self.replace)?;
        draft.peers = peers.iter().map(ToString::to_string).collect();
        let secret = client.invitation_secret(draft.name.to_string(), None, None).await?;
        machine.write(directory, &draft.seal(&secret, SystemTime::now(), InvitationDraft::DAYS)?)?;
        self.print(&machine, directory, &peers)
    }

    fn server_id(&self, directory: &Path, status: &StatusView, members: &[Machine]) -> Result<u32, Failure> {
        let address = &self.address;
        let member = members.iter().find(|member| member.address == *address).map(|member| member.server_id);
        let peer = |server_id| status.peers.iter().find(|peer| peer.server_id == server_id);
        let is_running = |id| id == status.server_id || peer(id).is_some_and(|peer| peer.reachable);
        let is_removed = |id: &u32| peer(*id).is_some_and(|peer| peer.status == MemberStatus::Removed);
        let invited = self.invited_ids(directory)?.into_iter().find(|id| !is_removed(id));
        match member.or(invited) {
            Some(id) if is_running(id) => {
                Err(Failure::refused(format_args!("{address} is member {id}, which is running; nothing was changed")))
            }
            Some(id) if self.replace => Ok(id),
            Some(id) => {
                Err(Failure::refused(format_args!("{address} already has server id {id}; nothing was changed"))
                    .hint(format_args!("start it with node-{id}.invitation, or write a new file with --replace")))
            }
            None if self.replace => {
                Err(Failure::usage(format_args!("no member or invitation has {address}; nothing was changed")))
            }
            None => {
                let used = status.peers.iter().map(|peer| peer.server_id).chain([status.server_id]);
                Ok(InvitationDraft::free_server_id(directory, &cluster_of(directory)?, used))
            }
        }
    }

    /// The server ids of the invitations for this address.
    fn invited_ids(&self, directory: &Path) -> Result<Vec<u32>, Failure> {
        let texts = invitations_in(directory)?.into_iter().filter_map(|file| fs::read_to_string(file).ok());
        let invitations = texts.filter_map(|text| text.parse::<Invitation>().ok());
        let own = invitations.filter(|invitation| invitation.address() == Some(self.address.as_str()));
        Ok(own.map(|invitation| invitation.server_id()).collect())
    }

    fn print(&self, machine: &Machine, directory: &Path, peers: &[NodeAddress]) -> Result<(), Failure> {
        let mut output = Output::stdout();
        if self.json {
            output.json(&machine.json(directory))?;
            return output.flush();
        }
        let file = directory.join(machine.file_name());
        output.line(format_args!("Copy {} to the machine, and run there within a week:", file.display()))?;
        output.line(format_args!("  {}  {}", machine.address, machine.start_command(peers)))?;
        output.flush()
    }
}
