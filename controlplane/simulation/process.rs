//! Runs each history in a process of its own, in which its seed decides everything.
//!
//! `mad_turmoil` replaces the C library's random source and clocks for a whole process. That fixes openraft's timeouts,
//! chitchat's peers, hash order and the seeds of tokio's `select!`, which also depend on a counter of the process.

use std::io;
use std::process::{Command, Stdio};

use rand::SeedableRng as _;
use rand::rngs::StdRng;
use tempfile::TempDir;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::fmt::format::Writer;

use crate::history::History;
use crate::oracle::{Invariant, Violation};
use crate::run::{self, Outcome};

/// The only argument of such a process. It reads a history and writes its outcome, as JSON.
pub const WORKER: &str = "--worker";
/// The futures of a debug build are large.
const STACK: usize = 64 << 20;

/// This program, in a new folder. With relative paths, no message has the folder's random name.
pub fn command() -> (TempDir, Command) {
    let (folder, mut command) = (tempfile::tempdir().unwrap(), Command::new(std::env::current_exe().unwrap()));
    command.current_dir(&folder);
    (folder, command)
}

pub fn run(history: &History) -> Outcome {
    let (_folder, mut command) = command();
    let mut worker = command.arg(WORKER).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    serde_json::to_writer(io::BufWriter::new(worker.stdin.take().unwrap()), history).unwrap();
    let output = worker.wait_with_output().unwrap();
    serde_json::from_slice(&output.stdout).unwrap_or_else(|_| {
        let detail = format!("the process ended with {}", output.status);
        Outcome { violation: Some(Violation { invariant: Invariant::Runs, second: 0, detail }), ..Outcome::default() }
    })
}

pub fn work() {
    let history: History = serde_json::from_reader(io::stdin().lock()).unwrap();
    println!("{}", serde_json::json!(exactly(history.seed, move || run::run(&history))));
}

/// Runs `work`, which must be all that this process does.
pub fn exactly<T: Send + 'static>(seed: u64, work: impl FnOnce() -> T + Send + 'static) -> T {
    let timer: fn(&mut Writer<'_>) -> std::fmt::Result =
        |out| turmoil::sim_elapsed().map_or(Ok(()), |elapsed| write!(out, "{:.2}", elapsed.as_secs_f64()));
    let filter = EnvFilter::try_from_default_env().unwrap_or_else(|_| "off".into());
    tracing_subscriber::fmt().with_env_filter(filter).with_timer(timer).with_ansi(false).with_writer(io::stderr).init();
    portolan_federation::simulation::enable();
    mad_turmoil::rand::set_rng(StdRng::seed_from_u64(seed));
    let _clocks = mad_turmoil::time::SimClocksGuard::init();
    // This thread has drawn its hash keys already.
    std::thread::Builder::new().stack_size(STACK).spawn(work).unwrap().join().unwrap()
}
