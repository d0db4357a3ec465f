//! Logins with JSON Web Tokens.

mod controls;
mod grants;
mod isolation;
mod issuer;
mod keys;
mod settings;
mod shares;
mod streams;
mod tokens;
