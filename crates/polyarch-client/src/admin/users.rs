//! The management of users. All calls need the role `admin`.

use polyarch_model::api::users::{NewToken, UserChange, UserView};
use polyarch_model::api::{Admin, Refusal, Report, Response, Written};

use crate::batch::written;
use crate::client::Client;
use crate::error::Error;

/// # Operations: users
impl Client {
    /// Lists the users that the node knows, in order of names.
    ///
    /// # Errors
    /// As for [`Client::get`].
    pub async fn users(&self) -> Result<Vec<UserView>, Error> {
        let users = |response| match response {
            Response::Users(users) => Some(users),
            _ => None,
        };
        self.call(Report::Users, users).await
    }

    /// Creates, changes or removes a user. Each member enforces the change when it has applied this write.
    ///
    /// ```no_run
    /// use polyarch_client::{Access, Grant, UserChange};
    ///
    /// # async fn run(client: polyarch_client::Client) -> Result<(), polyarch_client::Error> {
    /// let grants = vec![Grant::new(Access::Write, "carts", "eu/")];
    /// client.change_user("shop", UserChange::Add { role: None, grants }).await?;
    /// let token = client.create_token("shop", "web servers").await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// As for [`Client::put`]. [`Refusal::NoSuchUser`], [`Refusal::UserExists`], [`Refusal::NoSuchToken`] and
    /// [`Refusal::InvalidUserChange`]. [`UserChange::CreateToken`] is rejected, because the token would be lost.
    pub async fn change_user(&self, name: &str, change: UserChange) -> Result<Written, Error> {
        if matches!(change, UserChange::CreateToken { .. }) {
            return Err(Error::Refused(Refusal::InvalidUserChange("create tokens with `create_token`".to_owned())));
        }
        self.call(Admin::ChangeUser { name: name.to_owned(), change: change.into() }, written).await
    }

    /// Generates a token for a user. The cluster stores only its hash.
    ///
    /// # Errors
    /// As for [`Client::change_user`].
    pub async fn create_token(&self, name: &str, label: &str) -> Result<NewToken, Error> {
        let token = |response| match response {
            Response::Token(token) => Some(*token),
            _ => None,
        };
        let change = UserChange::CreateToken { label: label.to_owned() }.into();
        self.call(Admin::ChangeUser { name: name.to_owned(), change }, token).await
    }
}
