//! Certificates, JSON Web Tokens and the audit trail. Users and their grants are in [`crate::access`].

pub(crate) mod audit;
pub(crate) mod certificates;
pub(crate) mod jwt;
