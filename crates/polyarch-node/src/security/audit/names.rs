//! The names of all audited actions.

/// The actions that an audit trail can have, in order.
#[doc(hidden)]
pub const AUDIT_ACTIONS: &[&str] = &[
    "admin-login",
    "backup",
    "certificate-revoke",
    "certificates-renew",
    "flush",
    "guard-remove",
    "guard-set",
    "index-add",
    "index-remove",
    "invitation-claim",
    "keyspace-alter",
    "keyspace-certify",
    "keyspace-certify-cancel",
    "keyspace-create",
    "keyspace-drop",
    "keyspace-history",
    "keyspace-limit",
    "keyspace-rename",
    "keyspace-require",
    "keyspace-skip-ids",
    "keyspace-strict",
    "keyspace-truncate",
    "link-cut",
    "link-heal",
    "login",
    "member-confirm",
    "member-drain",
    "member-rejoin",
    "member-remove",
    "member-reset-timestamps",
    "member-voters",
    "placement-create",
    "placement-erase",
    "quarantine-retry",
    "quiesce",
    "quiesce-release",
    "ranges-move",
    "ranges-pin",
    "ranges-policy",
    "ranges-set",
    "restore",
    "rule-add",
    "rule-define",
    "rule-remove",
    "rule-set",
    "rule-undefine",
    "schema-ensure",
    "site-abandon",
    "site-reclaim",
    "site-record",
    "site-restrict",
    "storage-purge",
    "topology-set",
    "undo",
    "upgrade-finish",
    "user-add",
    "user-block",
    "user-change",
    "user-grant",
    "user-password-remove",
    "user-password-set",
    "user-remove",
    "user-revoke",
    "user-set",
    "user-token-create",
    "user-token-revoke",
    "user-unblock",
    "write",
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_action_of_a_request_is_listed() {
        let source = include_str!("actions.rs");
        let names: Vec<&str> = source.split("action!(\"").skip(1).filter_map(|rest| rest.split('"').next()).collect();
        assert!(names.contains(&"keyspace-drop"), "{names:?}");
        for name in names {
            assert!(AUDIT_ACTIONS.contains(&name), "{name}");
        }
    }
}
