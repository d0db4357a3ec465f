//! The heaviest logins of a node, and blocks of the holders of JWTs.

use polyarch_model::api::admin::Command;
use polyarch_model::api::logins::LoginReport;
use polyarch_model::api::{Report, Response, Written};

use crate::batch::written;
use crate::client::Client;
use crate::error::Error;

/// # Operations: logins
impl Client {
    /// Returns the heaviest logins of the connected node. It needs the `operate` or `admin` role.
    ///
    /// # Errors
    /// As for [`Client::get`].
    pub async fn logins(&self) -> Result<LoginReport, Error> {
        let report = |response| if let Response::Logins(report) = response { Some(report) } else { None };
        self.call(Report::Logins, report).await
    }

    /// Makes all nodes reject the JWTs of a login such as `jwt:ada`, or accept them again. It needs the root's `admin` role.
    ///
    /// # Errors
    /// As for [`Client::put`].
    pub async fn set_blocked(&self, login: &str, is_blocked: bool) -> Result<Written, Error> {
        self.administer(Command::SetBlocked { login: login.to_owned(), is_blocked }, written).await
    }
}
