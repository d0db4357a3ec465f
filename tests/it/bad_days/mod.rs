//! Sites that keep working with a wrong clock, an expired certificate, a missing address or a sick hub.

mod hubs;
mod restarts;
