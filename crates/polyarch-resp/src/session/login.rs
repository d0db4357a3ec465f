//! `AUTH`, `HELLO` and `RESET`.

use std::sync::Arc;

use polyarch_node::{AuthError, Gateway, Login, Principal};
use polyarch_redis::{Arguments, ErrorReply, Value, echoed};

use super::Session;
use super::server::{REDIS_VERSION, label};
use crate::errors::{NO_AUTH, unavailable};
use crate::table::{Control, Handler, Spec};

impl Session<'_> {
    /// Checks that this connection may send a command.
    pub(super) fn admit(&self, spec: &'static Spec) -> Result<&'static Spec, ErrorReply> {
        self.client.check_port(spec)?;
        self.check_login(spec)?;
        Ok(spec)
    }

    fn check_login(&self, spec: &Spec) -> Result<(), ErrorReply> {
        // `NOAUTH` would hide the cause, because no client can log in. Load balancers probe with `PING`.
        if let Some(refusal) = self.client.connector.availability().refusal()
            && (matches!(spec.handler, Handler::Data(..)) || spec.name == "ping")
        {
            return Err(unavailable(refusal));
        }
        match spec.handler {
            Handler::Control(Control::Auth | Control::Hello | Control::Quit | Control::Reset) => Ok(()),
            // The node checks the credentials of its requests.
            Handler::Data(..) if self.has_logged_in() => Ok(()),
            _ => self.check_credentials(),
        }
    }

    fn check_credentials(&self) -> Result<(), ErrorReply> {
        if self.login.as_ref().is_some_and(|(principal, _)| principal.is_valid()) { Ok(()) } else { Err(NO_AUTH) }
    }

    /// A new identity has a new connection to the node, which aborts a watch. Another placement also ends the subscriptions.
    pub(super) fn log_in(&mut self, principal: Option<Principal>) {
        if self.login.as_ref().map(|(held, _)| held) == principal.as_ref() {
            return;
        }
        if principal.is_none() || self.client.placement() != principal.as_ref().and_then(Principal::placement) {
            self.stop_listening();
            self.replies.forget_writes();
        }
        let root = &self.gateway.connector;
        self.client.connector = principal.as_ref().map_or_else(|| root.clone(), |principal| root.of(principal));
        self.client.principal = principal.clone();
        self.client.generation = principal.as_ref().map_or(0, |principal| principal.permissions().generation());
        let from = self.client.peer.ip();
        self.login =
            principal.map(|principal| (principal.clone(), root.connect_from(&principal, Gateway::Redis, from)));
        self.retries = self.login.as_ref().map(|(_, node)| Arc::new((self.client.connector.clone(), node.number())));
    }

    pub(super) async fn auth(&mut self, arguments: Arguments<'_>) -> Result<Value, ErrorReply> {
        let result = match arguments.all {
            [_, secret] => self.authenticate(b"default", secret).await,
            [_, user, secret] => self.authenticate(user, secret).await,
            _ => Err(ErrorReply::SYNTAX),
        };
        result.map(|()| Value::OK).inspect_err(|_| self.note_failed_login(arguments))
    }

    /// The commands that follow in a pipeline may be meant for a placement, and must not run anywhere else.
    fn note_failed_login(&mut self, arguments: Arguments<'_>) {
        // The last argument is a secret.
        let names_placement = arguments.all.iter().rev().skip(1).any(|argument| argument.contains(&b'@'));
        if names_placement || self.gateway.connector.has_placements() {
            self.log_in(None);
        }
    }

    async fn authenticate(&mut self, user: &[u8], secret: &[u8]) -> Result<(), ErrorReply> {
        let login = Login::Secret { user: &String::from_utf8_lossy(user), secret };
        let principal = self.gateway.connector.log_in(Gateway::Redis, login, self.client.peer.ip()).await;
        self.log_in(Some(principal.map_err(|error| match error {
            AuthError::Rejected => ErrorReply::fixed("WRONGPASS invalid username-password pair or user is disabled."),
            AuthError::Unavailable(refusal) => unavailable(refusal),
            error => ErrorReply::new(error),
        })?));
        Ok(())
    }

    pub(super) async fn hello(&mut self, arguments: Arguments<'_>) -> Result<Value, ErrorReply> {
        let result = self.greet(arguments).await;
        if result.is_err() && arguments.all.iter().any(|argument| argument.eq_ignore_ascii_case(b"auth")) {
            self.note_failed_login(arguments);
        }
        result
    }

    async fn greet(&mut self, arguments: Arguments<'_>) -> Result<Value, ErrorReply> {
        let is_resp3 = match arguments.all.get(1).map(|_| arguments.integer(1)).transpose()? {
            None => self.client.is_resp3,
            Some(version @ (2 | 3)) => version == 3,
            Some(_) => return Err(ErrorReply::fixed("NOPROTO unsupported protocol version")),
        };
        let (mut credentials, mut name, mut index) = (None, self.client.name.clone(), 2);
        while let Some([option, rest @ ..]) = arguments.all.get(index..) {
            match (arguments.keyword(index).as_str(), rest) {
                ("auth", [user, secret, ..]) => (credentials, index) = (Some((user, secret)), index + 3),
                ("setname", [new, ..]) => (name, index) = (label(new)?, index + 2),
                _ => return Err(ErrorReply::new(format_args!("Syntax error in HELLO option '{}'", echoed(option)))),
            }
        }
        match credentials {
            Some((user, secret)) => self.authenticate(user, secret).await?,
            None => self.check_credentials()?,
        }
        (self.client.is_resp3, self.client.name) = (is_resp3, name);
        let fields = [
            ("server", Value::bulk("redis")),
            ("version", Value::bulk(REDIS_VERSION)),
            ("proto", Value::Integer(self.client.protocol())),
            ("id", Value::Integer(self.client.id)),
            ("mode", Value::bulk(self.client.mode())),
            ("role", Value::bulk(if self.client.is_master() { "master" } else { "replica" })),
            ("modules", Value::Array(Vec::new())),
        ];
        // A Sentinel has no role.
        Ok(Value::map(fields.into_iter().filter(|(name, _)| *name != "role" || self.client.sentinel_port().is_none())))
    }

    pub(super) async fn reset(&mut self) -> Value {
        self.unwatch().await;
        self.stop_listening();
        (self.queue, self.client.database, self.client.is_resp3, self.client.name) = Default::default();
        self.log_in(self.initial.clone());
        Value::status("RESET")
    }
}
