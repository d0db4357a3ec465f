//! Users: the commands, the grants in the request pipeline, logins, and the listener of the gateways.

mod commands;
pub(crate) mod embedded;
mod grants;
mod listener;
mod logins;
