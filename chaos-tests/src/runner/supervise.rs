//! Runs an unmodified program and kills it when standard input closes, so that it cannot outlive the runner.

use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::Arc;

use anyhow::Context;
use parking_lot::Mutex;

/// Runs `program` until it exits. Kills it if standard input closes first.
pub fn supervise(program: &Path, arguments: &[String]) -> anyhow::Result<ExitStatus> {
    let child = Command::new(program)
        .args(arguments)
        .stdin(Stdio::null())
        .spawn()
        .with_context(|| format!("cannot start {}", program.display()))?;
    let child = Arc::new(Mutex::new(child));
    let watched = Arc::clone(&child);
    std::thread::spawn(move || {
        let _ = std::io::copy(&mut std::io::stdin().lock(), &mut std::io::sink());
        // An error means that the child has already exited.
        let _ = watched.lock().kill();
    });
    wait(&child).with_context(|| format!("cannot wait for {}", program.display()))
}

/// Polls instead of blocking, because the thread that kills the child needs the lock.
fn wait(child: &Mutex<Child>) -> std::io::Result<ExitStatus> {
    loop {
        if let Some(status) = child.lock().try_wait()? {
            return Ok(status);
        }
        std::thread::park_timeout(std::time::Duration::from_millis(5));
    }
}
