//! Queries over a replica in memory. The process tests share `generator`, `oracle` and `pages`.

#[path = "../../../polyarch-protocol/tests/support/mod.rs"]
mod support;

mod allocator;
mod bounds;
mod covered;
mod divided;
mod documents;
mod generator;
mod images;
mod json;
mod oracle;
mod pages;
mod plans;
mod properties;
mod report_oracle;
mod reports;
mod results;
mod source;
mod times;
