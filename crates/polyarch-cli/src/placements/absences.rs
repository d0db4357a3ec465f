//! The writes that a read of a placement can be missing.

use std::collections::{BTreeMap, BTreeSet};

use polyarch_client::{Client, Error, NodeAddress, PeerView, PlacementName};

use crate::commands::site::absence;
use crate::coverage::CoverageArguments;
use crate::failure::Failure;
use crate::fan_out::should_run;
use crate::terminal::{counted, printable_line, warn};

/// What the responding node may be missing in one placement.
#[derive(Default)]
pub(crate) struct Missing {
    holders: Vec<PeerView>,
    alarms: Vec<String>,
    /// Whether that node is the site of the placement. Its own writes are then all that a reader expects.
    is_at_site: bool,
}

/// That for several placements: each holder with its name and its placements, and the alarms.
#[derive(Default)]
pub(crate) struct Absences {
    holders: BTreeMap<u32, (String, Vec<PlacementName>)>,
    alarms: BTreeSet<String>,
    is_incomplete: bool,
}

impl Missing {
    /// The holders that the node is known not to reach.
    pub(crate) async fn known(client: &Client) -> Result<Self, Error> {
        let mut holders = client.status().await?.peers;
        holders.retain(|peer| should_run(peer) && !peer.reachable);
        Ok(Self { holders, ..Self::default() })
    }

    /// Lets a node ask the holders for their writes. The read must follow at that node.
    pub(crate) async fn asked(client: &Client) -> Result<(NodeAddress, Self), Error> {
        // This skips the nodes that serve no data.
        client.keyspaces().await?;
        let (node, status) = client.status_with_node().await?;
        let client = client.only(&node);
        let gaps = client.gaps().await?;
        let is_at_site = client.placement_name().is_some_and(|name| name.as_str() == status.name);
        let mut holders = if gaps.missing.is_empty() { Vec::new() } else { client.status().await?.peers };
        holders.retain(|peer| gaps.missing.contains(&peer.server_id));
        Ok((node, Self { holders, alarms: gaps.alarms, is_at_site }))
    }
}

impl Absences {
    /// Those of the client's placement, with the client for the read. A read of the root waits for no other member.
    pub(crate) async fn asked(client: &Client) -> Result<(Client, Self), Error> {
        let mut absences = Self::default();
        let Some(name) = client.placement_name() else { return Ok((client.clone(), absences)) };
        let (node, missing) = Missing::asked(client).await?;
        absences.add(name, missing);
        Ok((client.only(&node), absences))
    }

    /// As [`Absences::asked`] if the check `is_due`.
    pub(crate) async fn asked_if(is_due: bool, client: &Client) -> Result<(Client, Self), Error> {
        if is_due { Self::asked(client).await } else { Ok((client.clone(), Self::default())) }
    }

    pub(crate) fn add(&mut self, placement: &PlacementName, missing: Missing) {
        self.is_incomplete |= !missing.alarms.is_empty() || !(missing.holders.is_empty() || missing.is_at_site);
        for peer in missing.holders {
            self.holders.entry(peer.server_id).or_insert_with(|| (peer.name, Vec::new())).1.push(placement.clone());
        }
        self.alarms.extend(missing.alarms);
    }

    /// Prints one warning for each holder and alarm. It has the time only if the login may list the sites.
    pub(crate) async fn warn(&self, client: &Client) {
        let mut sites = Vec::new();
        if !self.holders.is_empty() {
            sites = client.root().known_sites().await.unwrap_or_default();
        }
        for (&server_id, (name, placements)) in &self.holders {
            let mut site = sites.iter().find(|site| site.server_id == server_id).cloned().unwrap_or_default();
            site.server_id = server_id;
            site.name.clone_from(name);
            let place = if let [only] = &placements[..] {
                format!("`{only}`")
            } else {
                counted(placements.len() as u64, "placement")
            };
            warn(&format!("{}, so its later writes in {place} are not covered", absence(&site)));
        }
        self.alarms.iter().for_each(|alarm| warn(&printable_line(alarm)));
    }

    /// Fails with this message if writes may be missing, unless that is allowed.
    pub(crate) fn check(&self, message: &str, wanted: CoverageArguments) -> Result<(), Failure> {
        if self.is_incomplete && !wanted.allow_partial {
            return Err(Failure::incomplete(message).hint("--allow-partial accepts that"));
        }
        Ok(())
    }
}
