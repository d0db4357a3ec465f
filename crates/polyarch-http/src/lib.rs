//! Polyarch's HTTP API and console.
