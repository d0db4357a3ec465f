//! The conversion of a running site with full trust to a restricted one.

use polyarch_client::{Client, PeerView, SiteRow};
use polyarch_crdt::AppliedSet;
use polyarch_transport::certs::CertificateFiles;
use polyarch_transport::describe_all;

use super::invitation::restriction;
use super::{SiteArguments, changes};
use crate::commands::certs::revoke::await_all_but;
use crate::connection::Connection;
use crate::failure::Failure;
use crate::fan_out::FanOut;
use crate::waiting::wait_until;

/// The site first stops writing in the root, and stays a member until a hub has all that it wrote. Each step can be repeated.
pub(super) async fn convert(connection: &Connection, site: &SiteArguments, row: &SiteRow) -> Result<(), Failure> {
    let name = &site.name;
    let server_id = row.site.server_id;
    if !row.site.is_reachable {
        return Err(Failure::refused(format_args!(
            "`{name}` has full trust and is away, so the hubs may be missing its writes of the root; nothing was changed"
        ))
        .hint(format_args!(
            "repeat the command when it is back. If its machine has failed, add --force: it invites a restricted machine \
             and keeps the tokens, but tills then cannot write the root. If it was stolen, first run `polyarch site \
             revoke {name}`, which gives up those writes"
        )));
    }
    let hub = linked_hub(connection, server_id).await?;
    let certificate = CertificateFiles::of(&site.dir, &site.identity(server_id)?).certificate;
    let patterns = describe_all(certificate)?.swap_remove(0).placements;
    if patterns.iter().any(|pattern| pattern.is_prefix()) {
        return Err(Failure::refused(format_args!(
            "`{name}` holds placements by a pattern, as a hub does; nothing was changed"
        )));
    }
    if patterns.is_empty() {
        return Err(Failure::refused(format_args!("`{name}` has no placement to write in; nothing was changed")).hint(
            format_args!("stop it, run `polyarch site revoke {name}`, and repeat this command with --also {name}"),
        ));
    }
    let mut wanted = restriction(server_id, &patterns);
    wanted.is_pending = true;
    hub.restrict(wanted.clone()).await?;
    let announced = applied(&hub).await?;
    let remote = hub.reporting_on(server_id);
    let has_all = async || {
        let theirs = applied(&remote).await?;
        Ok(theirs.includes_all(&announced) && applied(&hub).await?.includes_all(&theirs))
    };
    if !matches!(wait_until(connection.timeout, has_all).await, Ok(true)) {
        return Err(Failure::incomplete(format_args!(
            "`{name}` stops writing in the root, but a hub may be missing its earlier writes"
        ))
        .hint("repeat the command to finish the conversion"));
    }
    changes::warn_of(&hub, name, server_id).await?;
    wanted.is_pending = false;
    let session = hub.session();
    session.restrict(wanted).await?;
    // A member trusts the site until it has the record.
    let excepted = super::revoke::undiallable(&hub.status().await?, server_id);
    await_all_but(&session, &excepted, connection.timeout).await?;
    Ok(())
}

/// A node of the profile that has a link to the site.
async fn linked_hub(connection: &Connection, server_id: u32) -> Result<Client, Failure> {
    let is_linked = |peer: &PeerView| peer.server_id == server_id && peer.linked;
    let mut nodes = FanOut::of_profile(connection).await.answered.into_values();
    match nodes.find(|node| node.status.peers.iter().any(is_linked)) {
        Some(node) => Ok(node.client),
        None => Ok(connection.client.only(&connection.member_status().await?.0)),
    }
}

async fn applied(client: &Client) -> Result<AppliedSet, Failure> {
    Ok(client.status().await?.applied.into_iter().collect())
}
