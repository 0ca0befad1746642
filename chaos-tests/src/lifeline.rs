//! Ends a child process when its runner exits. The child's standard input is a pipe, which closes even if the runner is
//! killed.

use std::io::BufRead;

use tokio::sync::oneshot;

/// The line on standard input that requests a graceful shutdown.
pub(crate) const FINISH: &str = "finish";

/// Exits this process as soon as standard input closes. The receiver completes when a [`FINISH`] line is read.
pub(crate) fn hold() -> oneshot::Receiver<()> {
    hold_reading(|_| {})
}

/// Like [`hold`], and passes every other line to `read`.
pub(crate) fn hold_reading(read: impl Fn(&str) + Send + 'static) -> oneshot::Receiver<()> {
    let (finish, requested) = oneshot::channel();
    std::thread::spawn(move || {
        let mut finish = Some(finish);
        for line in std::io::stdin().lock().lines() {
            match line {
                Ok(line) if line == FINISH => {
                    // If the receiver was dropped, the process exits only when the pipe closes.
                    let _ = finish.take().map(|finish| finish.send(()));
                }
                Ok(line) => read(&line),
                Err(_) => break,
            }
        }
        // The runner has exited.
        std::process::exit(0);
    });
    requested
}
