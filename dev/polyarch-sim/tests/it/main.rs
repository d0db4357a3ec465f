//! Short, seeded runs of each simulator family, and tests of the simulator itself.

mod bad_days;
mod certified;
mod chain;
mod commands;
mod coordination;
mod deadlines;
mod document_seeds;
mod exhaustive;
mod families;
mod fields;
mod life_laws;
mod ownership_seeds;
mod redis_seeds;
mod register_laws;
mod regressions;
mod rule_seeds;
mod scripts;
mod seeds;
mod shrink;
mod star;
mod story;
mod topologies;
