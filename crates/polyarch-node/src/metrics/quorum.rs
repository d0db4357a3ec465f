//! `/readyz?quorum`: readiness for certified data.

use hyper::Uri;

use super::Monitor;

/// The Raft groups whose quorum a request asks for.
pub(super) enum QuorumCheck {
    /// Those of the root and of the open placements.
    All,
    Placement(String),
}

impl QuorumCheck {
    pub(super) fn of(uri: &Uri) -> Option<Self> {
        let query = uri.query().filter(|_| uri.path() == "/readyz")?;
        query.split('&').find_map(|parameter| match parameter.split_once('=').unwrap_or((parameter, "")) {
            ("quorum", "") => Some(Self::All),
            ("quorum", placement) => Some(Self::Placement(placement.to_owned())),
            _ => None,
        })
    }

    /// Why the check fails, if it does.
    pub(super) fn problem(&self, monitor: &Monitor) -> Option<String> {
        let mut instances = monitor.placements.borrow().clone();
        match self {
            Self::All => instances.insert(0, monitor.root.clone()),
            Self::Placement(name) => instances.retain(|instance| {
                instance.service().scope.placement.as_ref().is_some_and(|placement| placement.as_str() == name)
            }),
        }
        if instances.is_empty() {
            return Some("the value of `quorum` is not a placement that this node serves".to_owned());
        }
        instances.retain(|instance| instance.service().scope.catalog.borrow().certification().group().is_some());
        if instances.is_empty() {
            return Some(
                "there are no voters, so there is no quorum; set them with `polyarch certify voters`".to_owned(),
            );
        }
        let failing = instances.iter().find(|instance| !instance.service().view.has_quorum())?;
        Some(match &failing.service().scope.placement {
            Some(name) => {
                format!("this node has no quorum in `{name}`; see `polyarch certify status --placement {name}`")
            }
            None => "this node has no quorum; see `polyarch certify status`".to_owned(),
        })
    }
}
