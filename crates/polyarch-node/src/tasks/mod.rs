//! Boxed futures, and long work on the threads of the runtime.

pub(crate) mod boxed;
pub(crate) mod long_work;
