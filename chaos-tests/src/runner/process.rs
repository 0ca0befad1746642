//! Child processes that cannot outlive the runner. Each has a pipe from the runner as standard input and exits when it
//! closes, even if the runner was killed.

use std::ffi::OsStr;
use std::fs::File;
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process_group};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};
use tokio::time::Instant;

use crate::logs::tail;
use crate::poll::Poller;
use crate::sockets;

/// Why a process is not running.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ProcessError {
    /// It could not be started.
    #[error("cannot start {name}")]
    Start {
        /// The process's name.
        name: String,
        /// The I/O error.
        #[source]
        source: io::Error,
    },
    /// The process exited unexpectedly.
    #[error("{name} exited unexpectedly ({status}); last lines of its log:\n{log}")]
    Ended {
        /// The process's name.
        name: String,
        /// Its exit status.
        status: ExitStatus,
        /// The last lines of its log.
        log: String,
    },
    /// The process did not become ready in time.
    #[error("{name} was not ready within {} s; last lines of its log:\n{log}", within.as_secs())]
    NotReady {
        /// The process's name.
        name: String,
        /// The timeout.
        within: Duration,
        /// The last lines of its log.
        log: String,
    },
}

/// How to start a process.
#[derive(Debug, Clone)]
pub(crate) struct Launch {
    /// The process's name in messages.
    pub name: String,
    /// The program.
    pub program: PathBuf,
    /// Its arguments.
    pub arguments: Vec<String>,
    /// Extra environment variables. The process also inherits the runner's, except for `PORTOLAN_*`.
    pub environment: Vec<(String, String)>,
    /// The file that its output is appended to.
    pub log: PathBuf,
    /// Whether to kill it by closing standard input, because the runner has no handle to a supervisor's child.
    pub killed_by_pipe: bool,
}

/// A running child.
#[derive(Debug)]
pub(crate) struct Process {
    launch: Launch,
    child: Child,
    stdin: Option<ChildStdin>,
}

/// A killed child.
#[derive(Debug, Clone)]
pub(crate) struct Killed {
    /// The process's name in messages.
    pub name: String,
    /// The time just before the signal was sent.
    pub killed: Instant,
    /// When the runner saw the process exit.
    pub gone: Instant,
    /// Its exit status.
    pub status: ExitStatus,
}

impl Launch {
    pub(crate) fn new(name: String, program: PathBuf, arguments: Vec<String>, log: PathBuf) -> Self {
        Self { name, program, arguments, environment: Vec::new(), log, killed_by_pipe: false }
    }

    fn command(&self) -> io::Result<Command> {
        let log = File::options().create(true).append(true).open(&self.log)?;
        let mut command = Command::new(&self.program);
        without_flags(&mut command)
            .args(self.arguments.iter().map(OsStr::new))
            .envs(self.environment.iter().map(|(name, value)| (name, value)))
            .stdin(Stdio::piped())
            .stderr(log)
            // A separate process group, so that Ctrl-C reaches only the runner, which then stops its children.
            .process_group(0)
            // A supervisor must survive the drop, so that it can kill its child when the pipe closes.
            .kill_on_drop(!self.killed_by_pipe);
        Ok(command)
    }

    fn failed(&self, source: io::Error) -> ProcessError {
        ProcessError::Start { name: self.name.clone(), source }
    }

    /// Starts the process with its standard output appended to the log.
    pub(crate) fn start(self) -> Result<Process, ProcessError> {
        let started = self.command().and_then(|mut command| {
            let log = File::options().create(true).append(true).open(&self.log)?;
            command.stdout(log).spawn()
        });
        let mut child = started.map_err(|source| self.failed(source))?;
        let stdin = child.stdin.take();
        Ok(Process { launch: self, child, stdin })
    }

    /// Starts the process, and also returns its standard output.
    pub(crate) fn start_reading(self) -> Result<(Process, ChildStdout), ProcessError> {
        let started = self.command().and_then(|mut command| command.stdout(Stdio::piped()).spawn());
        let mut child = started.map_err(|source| self.failed(source))?;
        let stdin = child.stdin.take();
        match child.stdout.take() {
            Some(stdout) => Ok((Process { launch: self, child, stdin }, stdout)),
            None => Err(self.failed(io::Error::other("its standard output is not captured"))),
        }
    }

    /// Starts the process, waits until it prints a line that matches `is_it`, and also returns that line.
    #[cfg(feature = "suites")]
    pub(crate) async fn start_until(
        self,
        is_it: impl Fn(&str) -> bool,
        within: Duration,
    ) -> Result<(Process, String), ProcessError> {
        self.start_reading_after(is_it, within).await.map(|(process, line, _)| (process, line))
    }

    /// Starts the process and waits for a line that matches `is_it`. Also returns that line and the remaining output.
    pub(crate) async fn start_reading_after(
        self,
        is_it: impl Fn(&str) -> bool,
        within: Duration,
    ) -> Result<(Process, String, Lines<BufReader<ChildStdout>>), ProcessError> {
        let (mut process, stdout) = self.start_reading()?;
        let mut lines = BufReader::new(stdout).lines();
        let printed = async {
            while let Ok(Some(printed)) = lines.next_line().await {
                if is_it(&printed) {
                    return Some(printed);
                }
            }
            None
        };
        match tokio::time::timeout(within, printed).await {
            Ok(Some(line)) => Ok((process, line, lines)),
            Ok(None) => {
                let status = process.child.wait().await.map_err(|source| process.launch.failed(source))?;
                Err(process.launch.ended(status))
            }
            Err(_) => Err(process.not_ready(within)),
        }
    }

    fn ended(&self, status: ExitStatus) -> ProcessError {
        ProcessError::Ended { name: self.name.clone(), status, log: tail(&self.log) }
    }
}

impl Process {
    /// Fails if the process has exited.
    pub(crate) fn check(&mut self) -> Result<(), ProcessError> {
        match self.child.try_wait() {
            Ok(Some(status)) => Err(self.launch.ended(status)),
            Ok(None) => Ok(()),
            Err(source) => Err(self.launch.failed(source)),
        }
    }

    /// Waits until a control plane is ready, by its `metrics` port.
    pub(crate) async fn until_ready(&mut self, metrics: SocketAddr, within: Duration) -> Result<(), ProcessError> {
        let poller = Poller::new(within, Duration::from_millis(50));
        while !matches!(sockets::http_status(metrics, "GET", "/readyz").await, Ok(200)) {
            self.check()?;
            if !poller.again().await {
                return Err(self.not_ready(within));
            }
        }
        self.check()
    }

    /// The error for a process that did not become ready in time.
    #[must_use]
    pub(crate) fn not_ready(&self, within: Duration) -> ProcessError {
        ProcessError::NotReady { name: self.launch.name.clone(), within, log: tail(&self.launch.log) }
    }

    /// The process ID, until the process has been reaped.
    pub(crate) fn id(&self) -> Option<u32> {
        self.child.id()
    }

    /// Writes a line to its standard input.
    pub(crate) async fn send(&mut self, line: &str) -> io::Result<()> {
        let stdin = self.stdin.as_mut().ok_or(io::ErrorKind::BrokenPipe)?;
        stdin.write_all(format!("{line}\n").as_bytes()).await
    }

    /// Takes the process's standard input. The process exits when the handle is dropped.
    pub(crate) fn take_input(&mut self) -> Option<ChildStdin> {
        self.stdin.take()
    }

    /// Stops or continues its process group, which includes a supervisor's child.
    pub(crate) fn pause(&self, paused: bool) -> io::Result<()> {
        let group = self.id().and_then(|id| Pid::from_raw(id.try_into().ok()?)).ok_or(io::ErrorKind::NotFound)?;
        Ok(kill_process_group(group, if paused { Signal::STOP } else { Signal::CONT })?)
    }

    /// Sends SIGKILL. [`Process::gone`] waits for the exit.
    pub(crate) fn kill(&mut self) -> Instant {
        let killed = Instant::now();
        if self.launch.killed_by_pipe {
            self.stdin = None;
            // A paused supervisor would not see the pipe close. An error means that it has already exited.
            let _ = self.pause(false);
        } else {
            // An error means that the process has already exited, which `gone` reports.
            let _ = self.child.start_kill();
        }
        killed
    }

    /// Waits for the exit of a process that was killed at `killed`.
    pub(crate) async fn gone(mut self, killed: Instant) -> io::Result<Killed> {
        let status = self.child.wait().await?;
        Ok(Killed { name: self.launch.name.clone(), killed, gone: Instant::now(), status })
    }

    /// Writes `line` to request a graceful shutdown, and kills the process if it has not exited after `within`.
    pub(crate) async fn finish(mut self, line: &str, within: Duration) {
        // A broken pipe means that the process has already exited.
        let _ = self.send(line).await;
        self.ends(within).await;
    }

    /// Sends SIGTERM, as a kubelet does, and kills the process if it has not exited after `within`. Returns whether it
    /// exited in time.
    #[cfg(feature = "suites")]
    pub(crate) async fn terminate(mut self, within: Duration) -> io::Result<bool> {
        if let Some(id) = self.id() {
            Command::new("kill").arg(id.to_string()).status().await?;
        }
        Ok(self.ends(within).await)
    }

    /// Waits up to `within` for the process to exit, then kills it. Returns whether it exited in time.
    async fn ends(&mut self, within: Duration) -> bool {
        let ended = tokio::time::timeout(within, self.child.wait()).await.is_ok();
        if !ended {
            self.kill();
            let _ = self.child.wait().await;
        }
        ended
    }
}

/// Removes the `PORTOLAN_*` variables, which set flags, from `command`. They are meant for the user's own control
/// planes, and a run passes its flags explicitly.
pub(crate) fn without_flags(command: &mut Command) -> &mut Command {
    let flags = std::env::vars_os().map(|(name, _)| name);
    for flag in flags.filter(|name| name.as_encoded_bytes().starts_with(b"PORTOLAN_")) {
        command.env_remove(flag);
    }
    command
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The shell stands in for a supervisor: it prints a line when standard input closes, instead of killing a child.
    #[tokio::test]
    async fn a_supervisor_lives_to_see_its_pipe_end_when_it_is_dropped() {
        let folder = tempfile::tempdir().unwrap();
        let launch = Launch {
            name: "supervisor".to_owned(),
            program: "sh".into(),
            arguments: ["-c", "echo up; cat; echo the pipe has ended"].map(str::to_owned).to_vec(),
            environment: Vec::new(),
            log: folder.path().join("log"),
            killed_by_pipe: true,
        };
        let (process, stdout) = launch.start_reading().unwrap();
        let mut lines = BufReader::new(stdout).lines();
        assert_eq!(lines.next_line().await.unwrap().as_deref(), Some("up"));
        drop(process);
        assert_eq!(lines.next_line().await.unwrap().as_deref(), Some("the pipe has ended"));
    }
}
