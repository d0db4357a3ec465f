//! Keeps PostgreSQL tables equal to keyspaces.
