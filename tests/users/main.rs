//! Users: the commands, the grants in the request pipeline, logins, and the listener of the gateways.

#[path = "../support/mod.rs"]
mod support;

mod commands;
mod embedded;
mod grants;
mod listener;
mod logins;
