//! The `portolan` binary: the control plane and the command line in one program.

use std::process::ExitCode;

/// Thousands of streams constantly make small allocations, and the system allocator retains more of that memory.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    portolan_controlplane::cli::main(std::env::args_os())
}
