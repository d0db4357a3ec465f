//! Authorization of requests by role.

pub use polyarch_model::api::Verb;
use polyarch_model::api::{Refusal, Request};
use polyarch_model::cluster::enrolment::InvitationName;

use crate::config::Roles;

impl Roles {
    /// The role of the client with this name.
    pub fn of(&self, client_name: &str) -> Option<Verb> {
        let listed = |names: &[String]| names.iter().any(|name| name == client_name || name == "*");
        match () {
            () if InvitationName::parse(client_name).is_some() => None,
            () if listed(&self.admin) => Some(Verb::Administer),
            () if listed(&self.write) => Some(Verb::Write),
            () if listed(&self.read) => Some(Verb::Read),
            () => None,
        }
    }

    /// Checks that a client may send `request`.
    ///
    /// # Errors
    /// [`Refusal::Forbidden`] if it may not.
    pub fn authorize(&self, client_name: &str, request: &Request) -> Result<(), Refusal> {
        check_role(client_name, self.of(client_name), Verb::of(request))
    }
}

/// Whether a client with this role may do `verb`.
fn check_role(client_name: &str, role: Option<Verb>, verb: Verb) -> Result<(), Refusal> {
    match role {
        Some(role) if verb <= role => Ok(()),
        _ => Err(Refusal::Forbidden { name: client_name.to_owned(), verb: verb.to_string(), placement: None }),
    }
}

#[cfg(test)]
mod tests {
    use polyarch_model::api::{Admin, Report};

    use super::*;

    #[test]
    fn a_role_includes_those_below_it_and_no_more() {
        let roles = Roles { admin: vec!["ops".into()], write: vec!["app".into()], read: vec!["*".into()] };
        let create = Request::from(Admin::CreateKeyspace {
            name: "k".into(),
            kind: polyarch_model::cluster::catalog::KeyspaceKind::Lww,
        });
        let write = Request::from(Vec::new());
        let allowed = |name: &str| {
            [&create, &write, &Request::from(Report::Status)].map(|request| roles.authorize(name, request).is_ok())
        };
        assert_eq!(allowed("ops"), [true, true, true]);
        assert_eq!(allowed("app"), [false, true, true]);
        assert_eq!(allowed("anyone"), [false, false, true]);
        let retry = Request::from(Admin::RetryOrigin(None));
        assert_eq!(
            [&retry, &Request::from(Report::Condition)].map(|request| roles.authorize("app", request).is_ok()),
            [false, true]
        );
        assert!(
            Roles::default().authorize("app", &Request::from(Report::Status)).is_err(),
            "an unlisted client has no permissions"
        );
    }
}
