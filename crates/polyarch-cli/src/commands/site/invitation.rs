//! The server id, the certificates, the placement and the invitation of a site.

use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use clap::Args;
use polyarch_client::{
    Client, Error, MemberStatus, NodeAddress, PlacementName, Refusal, SiteRow, SiteState, StatusView, Topology,
};
use polyarch_model::cluster::enrolment::{InvitationName, Restriction, SiteRecord};
use polyarch_node::{Invitation, InvitationDraft};
use polyarch_transport::certs::{CertificateFiles, CertificateOptions, issue_gateway, issue_restricted};
use polyarch_transport::{ClientName, Host, PlacementPattern, describe_all};
use serde_json::json;
use tempfile::NamedTempFile;

use super::SiteArguments;
use crate::commands::certs::{check_authority, cluster_of, note_early_end, revoke};
use crate::connection::Connection;
use crate::failure::Failure;
use crate::terminal::{Output, counted, note, shell_word};

/// The options of `site invite` that determine the invitation.
#[derive(Debug, Args)]
pub(super) struct InvitationArguments {
    #[command(flatten)]
    pub(super) site: SiteArguments,
    /// Invite another machine for an existing site. The key of the earlier machine or invitation is revoked
    #[arg(long)]
    pub(super) replace: bool,
    /// Names and addresses by which tills reach the site's HTTP API, with TLS [default: only its own host, without TLS]
    #[arg(long = "host", value_name = "HOST", value_delimiter = ',')]
    pub(super) hosts: Vec<Host>,
    /// Addresses that the site dials [default: those of the hubs]
    #[arg(long = "peer", value_name = "HOST:PORT", value_delimiter = ',')]
    peers: Vec<NodeAddress>,
    /// Further placements that the site holds; they are created too
    #[arg(long, value_name = "PLACEMENT", value_delimiter = ',')]
    also: Vec<PlacementName>,
    /// Days until the invitation expires
    #[arg(long, value_name = "N", default_value_t = InvitationDraft::DAYS, value_parser = clap::value_parser!(u32).range(1..=365))]
    days: u32,
    /// The file to write [default: NAME.invitation]
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
    /// Print one JSON object
    #[arg(long)]
    pub(super) json: bool,
}

/// A written invitation.
pub(super) struct Invited {
    pub(super) server_id: u32,
    pub(super) file: PathBuf,
}

impl InvitationArguments {
    pub(super) async fn write(&self, connection: &Connection) -> Result<Invited, Failure> {
        let SiteArguments { name, dir } = &self.site;
        let client = &connection.client;
        check_authority(dir, client).await?;
        let out = self.out.clone().unwrap_or_else(|| format!("{name}.invitation").into());
        let unwritable = |error| Failure::file(&out, &error);
        let mut temporary = NamedTempFile::new_in(Path::new(".").join(&out).with_file_name("")).map_err(unwritable)?;
        // Concurrent commands must not choose the same id.
        let key = CertificateFiles::of_authority(dir).key;
        let _lock = File::open(&key)
            .and_then(|file| file.lock().map(|()| file))
            .map_err(|error| Failure::file(&key, &error))?;
        let (_, status) = connection.member_status().await?;
        let sites = client.known_site_table().await?;
        let server_id =
            if self.replace { self.replaced_id(&status, &sites)? } else { self.new_id(&status, &sites, &out)? };
        let row = sites.iter().find(|row| row.site.server_id == server_id);
        if let Some(other) = row.map(|row| &row.site).filter(|other| other.name != name.as_str())
            && connection.placements().await?.iter().any(|view| view.name == other.name)
        {
            return Err(Failure::refused(format_args!("member {server_id} is `{}`; nothing was changed", other.name))
                .hint(format_args!(
                    "for a new server id, delete {} and invite the site again",
                    self.site.id_file().display()
                )));
        }
        let peers = self.peers(client, &status, server_id).await?;
        if !matches!(status.topology, Topology::Star { .. }) {
            note("only the hubs of a star keep the sites' reports; see `polyarch topology set star --hubs`");
        }
        note_early_end(dir, None);
        let invitation = self.invite(client, server_id, peers).await?;
        let id_file = self.site.id_file();
        fs::write(&id_file, format!("{server_id}\n")).map_err(|error| Failure::file(&id_file, &error))?;
        writeln!(temporary, "{invitation}").and_then(|()| temporary.as_file().sync_all()).map_err(unwritable)?;
        temporary.persist(&out).map_err(|error| unwritable(error.error))?;
        Ok(Invited { server_id, file: out })
    }

    fn new_id(&self, status: &StatusView, sites: &[SiteRow], out: &Path) -> Result<u32, Failure> {
        let SiteArguments { name, dir } = &self.site;
        let is_taken =
            |row: &SiteRow| row.site.name == name.as_str() && matches!(row.state, None | Some(SiteState::Member(_)));
        if self.site.server_id()?.is_some() || sites.iter().any(is_taken) {
            return Err(Failure::refused(format_args!("the site `{name}` exists; nothing was changed"))
                .hint("--replace invites another machine for it"));
        }
        if out.exists() {
            return Err(Failure::usage(format_args!("{} exists; nothing was changed", out.display())));
        }
        // A node of release 0.8 has its removed members only among its peers.
        let used = sites.iter().map(|row| row.site.server_id).chain(status.peers.iter().map(|peer| peer.server_id));
        Ok(InvitationDraft::free_server_id(dir, &cluster_of(dir)?, used))
    }

    fn replaced_id(&self, status: &StatusView, sites: &[SiteRow]) -> Result<u32, Failure> {
        let server_id = self.site.known_id()?;
        if sites.iter().any(|row| row.site.server_id == server_id && row.site.is_reachable) {
            return Err(Failure::refused(format_args!("`{}` is running; nothing was changed", self.site.name))
                .hint("stop it once `polyarch site list` shows no unsent writes; if it was stolen, run `polyarch site revoke`"));
        }
        if status.peers.iter().any(|peer| peer.server_id == server_id && peer.status == MemberStatus::Removed) {
            return Err(Failure::refused(format_args!("member {server_id} was removed; nothing was changed"))
                .hint(format_args!("first run `polyarch node rejoin {server_id} --all-placements`")));
        }
        Ok(server_id)
    }

    async fn peers(&self, client: &Client, status: &StatusView, server_id: u32) -> Result<Vec<String>, Failure> {
        let mut sites = client.known_sites().await?;
        if !self.peers.is_empty() {
            return Ok(self.peers.iter().map(ToString::to_string).collect());
        }
        sites.retain(|site| site.server_id != server_id);
        if let Topology::Star { hubs } = &status.topology
            && !hubs.is_empty()
        {
            sites.retain(|site| hubs.contains(&site.server_id));
        }
        Ok(sites.into_iter().flat_map(|site| site.addresses).collect())
    }

    async fn invite(&self, client: &Client, server_id: u32, peers: Vec<String>) -> Result<Invitation, Failure> {
        let SiteArguments { name, dir } = &self.site;
        let identity = self.site.identity(server_id)?;
        let gateway_name: ClientName = name.as_str().parse().map_err(Failure::usage)?;
        let created: Vec<&PlacementName> = (!self.replace).then_some(name).into_iter().chain(&self.also).collect();
        let mut patterns: Vec<PlacementPattern> =
            created.iter().map(|one| one.as_str().parse().expect("a name is a pattern")).collect();
        let former = CertificateFiles::of(dir, &identity).certificate;
        if self.replace {
            patterns.extend(describe_all(&former)?.swap_remove(0).placements);
        }
        if !patterns.iter().any(|pattern| pattern.matches(name)) {
            return Err(Failure::refused(format_args!(
                "`{name}` has no placement, so restricted sites could decrypt its invitation; nothing was changed"
            ))
            .hint(format_args!("pass --also {name}")));
        }
        if !created.contains(&name) {
            check_is_held(client, name, server_id).await?;
        }
        // The placements come first, because the hubs' certificates may not permit them.
        for placement in created {
            if !client.create_placement(placement).await? {
                note(&format!("the placement `{placement}` exists, and the site gets its data"));
            }
        }
        client.restrict(restriction(server_id, &patterns)).await?;
        let mut hosts = self.hosts.clone();
        if self.replace {
            let revocation = revoke::of_file(&former, client.cluster())?;
            self.site.revoke_replaced(client, &revocation.holder).await?;
            client.revoke(revocation.clone()).await?;
            self.site.add_replaced(&revocation)?;
            if hosts.is_empty() {
                hosts = self.site.gateway_hosts()?;
            }
        }
        let options = CertificateOptions { overwrite: true, ..CertificateOptions::default() };
        let node = issue_restricted(dir, &identity, &patterns, &options)?;
        let gateway =
            (!hosts.is_empty()).then(|| issue_gateway(dir, Some(&gateway_name), &hosts, &options)).transpose()?;
        let mut draft = InvitationDraft::new(
            dir,
            &node.certificate,
            gateway.as_ref().map(|files| &*files.certificate),
            self.replace,
        )?;
        for CertificateFiles { key, .. } in gateway.iter().chain([&node]) {
            fs::remove_file(key).map_err(|error| Failure::file(key, &error))?;
        }
        draft.site = Some(name.to_string());
        draft.peers = peers;
        draft.placement = Some(name.to_string());
        let secret = client.invitation_secret(draft.name.to_string(), draft.placement.clone(), None).await?;
        let key = describe_all(&node.certificate)?.swap_remove(0).key;
        let expiry = options.now + Duration::from_hours(24) * self.days;
        let expiry_ms = expiry.duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as u64;
        client.record_site(SiteRecord::new(server_id, name.to_string(), key.0, expiry_ms)).await?;
        Ok(draft.seal(&secret, options.now, self.days)?)
    }

    pub(super) fn print(&self, Invited { server_id, file }: &Invited, till_file: Option<&Path>) -> Result<(), Failure> {
        let name = self.site.name.as_str();
        let mut output = Output::stdout();
        if self.json {
            let till = till_file.map(Path::to_string_lossy);
            output.json(
                &json!({"name": name, "server_id": server_id, "invitation": file.to_string_lossy(), "till": till}),
            )?;
            return output.flush();
        }
        [&**file].into_iter().chain(till_file).try_for_each(|path| output.line(path.display()))?;
        output.flush()?;
        let days = counted(self.days.into(), "day");
        note(&format!("{name} is member {server_id}. Within {days}, run there: polyarch start {}", shell_word(file)));
        Ok(())
    }
}

/// An invitation is sealed with a secret of the site's placement. This must fail before the former key is revoked.
async fn check_is_held(client: &Client, name: &PlacementName, server_id: u32) -> Result<(), Failure> {
    let probe = InvitationName::new(server_id, true, &[0; 32], 0).to_string();
    match client.invitation_secret(probe, Some(name.to_string()), None).await {
        Err(Error::Refused(Refusal::NotJoined)) => Err(Failure::refused(format_args!(
            "the hub has no copy of `{name}`; nothing was changed"
        ))
        .hint(format_args!("start the site's machine, which sends its data. If that is gone, add --also {name}"))),
        result => Ok(result.map(drop)?),
    }
}

/// The record of a restricted site whose certificate has these patterns.
pub(super) fn restriction(server_id: u32, patterns: &[PlacementPattern]) -> Restriction {
    let names = patterns.iter().filter(|pattern| !pattern.is_prefix());
    Restriction::new(server_id, names.map(ToString::to_string).collect())
}
