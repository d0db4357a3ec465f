//! The operating system's resources as storage sees them: their limits, and the errors that a shortage causes.
//!
//! **Architecture Invariant:** a [`HostFault`] is no evidence about the data. Code that decides that data is damaged or
//! lost returns such an error to the operator instead, and changes nothing.

mod clocks;
mod cpu_clock;
mod descriptors;
mod disk_reads;
mod fault;

pub use clocks::suspended_time;
pub use cpu_clock::{CpuClock, thread_cpu_time};
pub use descriptors::{descriptor_limit, raise_descriptor_limit, raise_descriptor_limit_by};
pub use disk_reads::thread_disk_read_bytes;
pub use fault::HostFault;
