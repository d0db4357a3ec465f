//! `polyarch site revoke`: lock out a stolen machine, or an invitation.

use std::collections::{BTreeMap, BTreeSet};

use clap::Args;
use polyarch_client::{
    Client, Error, HolderView, MemberStatus, PlacementName, Refusal, Revocation, Session, StatusView, UserChange,
};
use polyarch_model::cluster::enrolment::{SiteRecord, SiteState};
use polyarch_transport::certs::CertificateFiles;
use polyarch_transport::{PlacementPattern, describe_all};

use super::{SiteArguments, changes};
use crate::commands::certs::{check_authority, revoke};
use crate::connection::Connection;
use crate::failure::Failure;
use crate::fan_out::FanOut;
use crate::terminal::{Output, note, warn};

/// Revoke a site's key or invitation, and the tokens and passwords of its users
#[derive(Debug, Args)]
#[command(after_help = "\
The site's users are all users of its own placement, and the root's user of its name. They keep their grants, and the data \
stays. `polyarch site invite --replace` invites a new machine. If the old machine dials again, the hubs raise the alarm \
revoked-machine, because it may have writes that they are missing.

The command also revokes the keys of the site's earlier machines, which are valid again after the restore of an older \
backup. The CA's directory lists them in site-NAME.replaced.

The command readmits the profile's hubs to the site's placements, whoever has drained or removed them. It warns of each \
user, member and setting that the site has changed there or in the root, and names the way to revert it.

The command waits for the other members. If a hub is away, it exits with status 5, and that member receives the \
revocation with its next link.

Clients do not learn of revocations, so tills accept the certificate of the site's gateway until it expires.

With --json, one line per user: {\"user\", \"placement\"}

Example:
  polyarch site revoke shop-07")]
pub(crate) struct Revoke {
    #[command(flatten)]
    pub(super) site: SiteArguments,
    /// Print JSON lines
    #[arg(long)]
    pub(super) json: bool,
}

impl Revoke {
    pub(super) async fn run(&self, connection: &Connection) -> Result<(), Failure> {
        self.revoke(connection, true).await
    }

    /// If the site `is_suspect`, this also repairs and lists what it has changed.
    pub(super) async fn revoke(&self, connection: &Connection, is_suspect: bool) -> Result<(), Failure> {
        let SiteArguments { name, dir } = &self.site;
        check_authority(dir, &connection.client).await?;
        let server_id = self.site.known_id()?;
        let file = CertificateFiles::of(dir, &self.site.identity(server_id)?).certificate;
        let root = connection.client.session();
        let revocation = revoke::of_file(&file, root.cluster())?;
        let (_, status) = connection.member_status().await?;
        self.site.revoke_replaced(&root, &revocation.holder).await?;
        if root.revoke(revocation.clone()).await?.dot.is_none() {
            let hint =
                "if the site was replaced since then, use the directory in which `site invite --replace` has run";
            let message = format!("the key of {} was revoked earlier", file.display());
            if status.peers.iter().any(|peer| peer.server_id == server_id && peer.reachable) {
                return Err(Failure::refused(format_args!("{message}, but `{name}` is still linked")).hint(hint));
            }
            if is_suspect && has_valid_key(&root, server_id).await? {
                return Err(Failure::refused(format_args!("{message}, but `{name}` has a newer key")).hint(hint));
            }
            warn(&format!("{message}; {hint}"));
        } else {
            // The key may have been installed by hand.
            root.record_site(SiteRecord::new(server_id, name.to_string(), revocation.key_sha256, 0)).await?;
        }
        // This keeps `certs renew` from extending the gateway's certificate.
        let gateway = self.site.gateway_certificate()?;
        if gateway.exists() {
            root.revoke(Revocation { key_sha256: describe_all(gateway)?[0].key.0, ..revocation }).await?;
        }
        if is_suspect {
            // The end of its logins would hide some changes.
            changes::warn_of(&connection.client, name, server_id).await?;
        }
        self.end_logins(&root).await?;
        let excepted = undiallable(&status, server_id);
        // The site can remove a hub from its placements again until every hub rejects it.
        let announced = revoke::await_all_but(&root, &excepted, connection.timeout).await;
        let permitted = if is_suspect { describe_all(&file)?.swap_remove(0).placements } else { Vec::new() };
        let reclaimed = reclaim(connection, server_id, &permitted).await?;
        for placement in &reclaimed {
            changes::warn_of(&connection.client.placement(placement), name, server_id).await?;
        }
        for view in connection.placements().await? {
            let has_copy = |holder: &HolderView| {
                holder.server_id != server_id && !matches!(holder.status, MemberStatus::Joining | MemberStatus::Removed)
            };
            if view.name == name.as_str() && !reclaimed.contains(name) && !view.holders.iter().any(has_copy) {
                warn(&format!(
                    "no hub has a copy of `{name}`. To give it up, run `polyarch placement erase {name} --force` for each hub"
                ));
            } else if view.name == name.as_str() {
                let session = connection.client.placement(name).session();
                self.end_logins(&session).await?;
                // Those logins could remove a hub too.
                reclaim(connection, server_id, &permitted).await?;
                if announced.is_ok() {
                    revoke::await_all_but(&session, &excepted, connection.timeout).await?;
                }
            } else if view.holders.iter().any(|holder| holder.server_id == server_id) {
                note(&format!(
                    "the site also holds `{}`; revoke its tokens there with `polyarch user token`",
                    view.name
                ));
            }
        }
        announced?;
        if is_suspect && SiteArguments::row(&connection.client, server_id).await?.is_some_and(|row| !row.is_restricted)
        {
            note(&format!(
                "commands wait for {name} as a member until you run `polyarch site invite {name} --replace`"
            ));
        }
        note(&format!(
            "the other members reject the key of {name}; a site that is away learns that with its next link"
        ));
        Ok(())
    }

    async fn end_logins(&self, session: &Session) -> Result<(), Failure> {
        let placement = session.placement_name().map(ToString::to_string);
        let mut output = Output::stdout();
        for user in session.users().await? {
            if placement.is_none() && user.name != self.site.name.as_str() {
                continue;
            }
            let tokens = user.tokens.iter().map(|token| UserChange::RevokeToken { id: token.id.clone() });
            for change in tokens.chain(user.has_password.then_some(UserChange::SetPassword(None))) {
                session.change_user(&user.name, change).await?;
            }
            if self.json {
                output.json(&serde_json::json!({"user": user.name, "placement": placement}))?;
            } else {
                output.line(format_args!(
                    "revoked all tokens and passwords of user {} in {}",
                    user.name,
                    placement.as_deref().unwrap_or("the root")
                ))?;
            }
        }
        output.flush()
    }
}

/// The root records each key of a restricted site, so this is known while the site is away.
async fn has_valid_key(client: &Client, server_id: u32) -> Result<bool, Failure> {
    let row = SiteArguments::row(client, server_id).await?.filter(|row| row.is_restricted);
    let is_ended = |state| matches!(state, SiteState::Revoked | SiteState::Member(MemberStatus::Removed));
    Ok(row.and_then(|row| row.state).is_some_and(|state| !is_ended(state)))
}

/// The site, and the absent members without an address. Nobody can dial those, so they can learn of the site later.
pub(super) fn undiallable(status: &StatusView, site: u32) -> Vec<u32> {
    let away = status.peers.iter().filter(|peer| !peer.reachable && peer.addresses.is_empty());
    away.map(|peer| peer.server_id).chain([site]).collect()
}

/// Readmits the hubs to the site's placements, and returns those of which they have a copy.
async fn reclaim(
    connection: &Connection,
    server_id: u32,
    permitted: &[PlacementPattern],
) -> Result<BTreeSet<PlacementName>, Failure> {
    let mut nodes = FanOut::of_profile(connection).await.answered;
    nodes.remove(&server_id);
    let mut holders: BTreeMap<PlacementName, (Vec<u32>, Vec<u32>)> = BTreeMap::new();
    for (id, node) in &nodes {
        for view in node.client.placements().await?.into_iter().filter(|view| view.is_open) {
            let Ok(name) = view.name.parse::<PlacementName>() else { continue };
            if permitted.iter().any(|pattern| pattern.matches(&name)) {
                let (hubs, others) = holders.entry(name).or_default();
                hubs.push(*id);
                others.extend(view.holders.iter().map(|holder| holder.server_id).chain([server_id]));
            }
        }
    }
    let mut names = BTreeSet::new();
    for (name, (hubs, mut others)) in holders {
        others.retain(|id| !hubs.contains(id));
        // The first hubs may have learned of their removal again from the last.
        for id in hubs.iter().chain(&hubs) {
            match nodes[id].client.placement(&name).reclaim(hubs.clone(), others.clone()).await {
                Ok(written) => {
                    if written.dot.is_some() {
                        note(&format!("member {id} has restored the members of `{name}`"));
                    }
                    names.insert(name.clone());
                }
                Err(Error::Refused(Refusal::NotJoined)) => {}
                Err(error) => {
                    return Err(Failure::from(error).after("the key is revoked").or_hint("repeat the command"));
                }
            }
        }
    }
    Ok(names)
}
