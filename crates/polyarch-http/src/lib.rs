//! Polyarch's HTTP API and browser console. `docs/clients/http.md` is the guide, and `docs/reference/http.md` has the
//! exact rules.
//!
//! **Architecture Invariant:** routes reach the node only through its request pipeline, which authorizes every request.

mod call;
mod console;
mod gzip;
// Public only for the `--json` output of polyarch-cli.
#[doc(hidden)]
pub mod json;
mod logins;
mod media;
mod openapi;
mod problem;
mod routes;
mod server;
mod shares;

pub use server::serve;
