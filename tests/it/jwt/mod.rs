//! Logins with JSON Web Tokens.

mod grants;
mod isolation;
mod issuer;
mod keys;
mod settings;
mod streams;
mod tokens;
