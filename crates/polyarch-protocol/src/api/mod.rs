//! The client API of [`polyarch_model`], and the forms in which its requests travel between members.

pub(crate) mod batch;
pub(crate) mod forward;

pub(crate) use polyarch_model::api::*;
