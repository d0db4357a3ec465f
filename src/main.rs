//! The `polyarch` binary.

// Nodes use less CPU time per write with mimalloc than with the allocators of glibc and jemalloc.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> std::process::ExitCode {
    polyarch_cli::main()
}
