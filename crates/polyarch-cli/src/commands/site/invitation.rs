//! `polyarch site add`: the server id, the certificates, the placement and the invitation of a site.

use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use clap::Args;
use polyarch_client::{Client, MemberStatus, NodeAddress, PlacementName, StatusView, Topology};
use polyarch_node::{Invitation, InvitationDraft};
use polyarch_protocol::enrolment::SiteRecord;
use polyarch_transport::certs::{CertificateFiles, CertificateOptions, issue_gateway, issue_holder};
use polyarch_transport::{ClientName, Host, PlacementPattern, describe_all};
use serde_json::json;
use tempfile::NamedTempFile;

use super::SiteArguments;
use crate::commands::certs::{check_authority, cluster_of, note_early_end, revoke};
use crate::connection::Connection;
use crate::failure::Failure;
use crate::terminal::{Output, counted, note, shell_word};

/// Create a site's placement and certificates, and write the file with which it starts
#[derive(Debug, Args)]
#[command(after_help = "\
The site runs `polyarch start NAME.invitation`. The invitation admits one machine once, through any hub, and expires. \
Keep it secret until then. Hubs that cannot reach each other can each admit one machine, which raises the alarm twin.

The hubs' certificates must permit the site's placements. The directory of the CA keeps the site's server id and \
certificates, but not its keys.

--replace also replaces an invitation that has expired. Repeat any --peer with it. If the old machine recovers first, \
it can use the new invitation instead, and keeps its writes.

With --json: {\"name\", \"server_id\", \"invitation\"}

Examples:
  polyarch site add shop-07 --host 192.168.1.10
  polyarch site add shop-07 --replace")]
pub(crate) struct Add {
    #[command(flatten)]
    site: SiteArguments,
    /// Invite another machine for an existing site. The key of the earlier machine or invitation is revoked
    #[arg(long)]
    replace: bool,
    /// Names and addresses by which tills reach the site's HTTP API, with TLS [default: only its own host, without TLS]
    #[arg(long = "host", value_name = "HOST", value_delimiter = ',')]
    hosts: Vec<Host>,
    /// Addresses that the site dials [default: those of the hubs]
    #[arg(long = "peer", value_name = "HOST:PORT", value_delimiter = ',')]
    peers: Vec<NodeAddress>,
    /// Further placements that the site holds; they are created too
    #[arg(long, value_name = "PLACEMENT", value_delimiter = ',')]
    also: Vec<PlacementName>,
    /// Give the site no placement of its own
    #[arg(long)]
    no_placement: bool,
    /// Days until the invitation expires
    #[arg(long, value_name = "N", default_value_t = InvitationDraft::DAYS, value_parser = clap::value_parser!(u32).range(1..=365))]
    days: u32,
    /// The file to write [default: NAME.invitation]
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

impl Add {
    pub(super) async fn run(&self, connection: &Connection) -> Result<(), Failure> {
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
        let server_id = if self.replace { self.replaced_id(&status)? } else { self.new_id(&status, &out)? };
        if let Some(other) = status.peers.iter().find(|peer| peer.server_id == server_id && peer.name != name.as_str())
            && connection.placements().await?.iter().any(|view| view.name == other.name)
        {
            return Err(Failure::refused(format_args!("member {server_id} is `{}`; nothing was changed", other.name))
                .hint(format_args!(
                    "for a new server id, delete {} and add the site again",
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
        self.print(server_id, &out)
    }

    fn new_id(&self, status: &StatusView, out: &Path) -> Result<u32, Failure> {
        let SiteArguments { name, dir } = &self.site;
        if self.site.server_id()?.is_some()
            || status.name == name.as_str()
            || status.peers.iter().any(|peer| peer.name == name.as_str())
        {
            return Err(Failure::refused(format_args!("the site `{name}` exists; nothing was changed"))
                .hint("--replace invites another machine for it"));
        }
        if out.exists() {
            return Err(Failure::usage(format_args!("{} exists; nothing was changed", out.display())));
        }
        let used = status.peers.iter().map(|peer| peer.server_id).chain([status.server_id]);
        Ok(InvitationDraft::free_server_id(dir, &cluster_of(dir)?, used))
    }

    fn replaced_id(&self, status: &StatusView) -> Result<u32, Failure> {
        let server_id = self.site.known_id()?;
        let member = status.peers.iter().find(|peer| peer.server_id == server_id);
        if server_id == status.server_id || member.is_some_and(|member| member.reachable) {
            return Err(Failure::refused(format_args!("`{}` is running; nothing was changed", self.site.name))
                .hint("stop it once `polyarch site list` shows no unsent writes; if it was stolen, run `polyarch site revoke`"));
        }
        if member.is_some_and(|member| member.status == MemberStatus::Removed) {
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
        let mut patterns: Vec<PlacementPattern> = Vec::new();
        let mut hosts = self.hosts.clone();
        for placement in (!self.no_placement && !self.replace).then_some(name).into_iter().chain(&self.also) {
            if !client.create_placement(placement).await? {
                note(&format!("the placement `{placement}` exists, and the site gets its data"));
            }
            patterns.push(placement.as_str().parse().expect("a name is a pattern"));
        }
        if self.replace {
            let former = CertificateFiles::of(dir, &identity).certificate;
            patterns.extend(describe_all(&former)?.swap_remove(0).placements);
            client.revoke(revoke::of_file(&former, client.cluster())?).await?;
            let gateway = self.site.gateway_certificate()?;
            if hosts.is_empty() && gateway.exists() {
                hosts = describe_all(gateway)?.swap_remove(0).hosts;
            }
        }
        let options = CertificateOptions { overwrite: true, ..CertificateOptions::default() };
        let node = issue_holder(dir, &identity, &patterns, &options)?;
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
        draft.placement = patterns.iter().any(|pattern| pattern.matches(name)).then(|| name.to_string());
        let secret = client.invitation_secret(draft.name.to_string(), draft.placement.clone(), None).await?;
        let key = describe_all(&node.certificate)?.swap_remove(0).key;
        let expiry = options.now + Duration::from_hours(24) * self.days;
        let expiry_ms = expiry.duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as u64;
        client.record_site(SiteRecord::new(server_id, name.to_string(), key.0, expiry_ms)).await?;
        Ok(draft.seal(&secret, options.now, self.days)?)
    }

    fn print(&self, server_id: u32, out: &Path) -> Result<(), Failure> {
        let name = self.site.name.as_str();
        let mut output = Output::stdout();
        if self.json {
            output.json(&json!({"name": name, "server_id": server_id, "invitation": out.to_string_lossy()}))?;
            return output.flush();
        }
        output.line(out.display())?;
        output.flush()?;
        let days = counted(self.days.into(), "day");
        note(&format!("{name} is member {server_id}. Within {days}, run there: polyarch start {}", shell_word(out)));
        Ok(())
    }
}
