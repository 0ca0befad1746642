//! A client in its own process that makes one call for each line of its standard input.
//!
//! The runner thus schedules and times the calls of every language in the same way. The process first prints a JSON line
//! that introduces it. Then it reads call IDs, and prints an [`Answer`] for each as soon as the call ends.
//!
//! The stock gRPC programs open a channel for each name that follows an `@` in an ID.

use std::collections::HashMap;
use std::io::Write;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use parking_lot::Mutex;
use portolan_workload::caller::Caller;
use portolan_workload::echo::echo_client::EchoClient;
use portolan_workload::echo::{CallReply, CallRequest};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, BufReader, Lines};
use tokio::sync::{mpsc, oneshot};
use tonic::transport::Endpoint;
use tonic::{Request, Status};

/// How long after a call's deadline the process may take to report it.
pub(crate) const GRACE: Duration = Duration::from_secs(1);

/// The result of one call.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct Answer {
    id: String,
    backend: String,
    callee: String,
    error: Option<String>,
}

type Pending = Arc<Mutex<HashMap<String, oneshot::Sender<Answer>>>>;

/// The runner's end of the pipes.
#[derive(Debug, Clone)]
pub(crate) struct Piped {
    calls: mpsc::UnboundedSender<(usize, oneshot::Sender<Answer>)>,
    channel: usize,
}

impl Piped {
    /// `output` is the process's standard output after its introduction.
    pub(crate) fn new(
        mut input: impl AsyncWrite + Send + Unpin + 'static,
        mut output: Lines<BufReader<impl AsyncRead + Send + Unpin + 'static>>,
    ) -> Self {
        let (calls, mut requested) = mpsc::unbounded_channel();
        let pending = Pending::default();
        let sent = Arc::clone(&pending);
        tokio::spawn(async move {
            for number in 0_u64.. {
                let Some((channel, waiting)) = requested.recv().await else { break };
                let id = if channel == 0 { number.to_string() } else { format!("{number}@{channel}") };
                sent.lock().insert(id.clone(), waiting);
                if input.write_all(format!("{id}\n").as_bytes()).await.is_err() {
                    break;
                }
            }
        });
        tokio::spawn(async move {
            while let Ok(Some(line)) = output.next_line().await {
                let Ok(answer) = serde_json::from_str::<Answer>(&line) else { continue };
                if let Some(waiting) = pending.lock().remove(&answer.id) {
                    // The call may have timed out.
                    drop(waiting.send(answer));
                }
            }
        });
        Self { calls, channel: 0 }
    }

    /// The same process, calling over another of its channels. Each has its own load balancer.
    #[cfg(feature = "suites")]
    pub(crate) fn on_channel(&self, channel: usize) -> Self {
        Self { channel, ..self.clone() }
    }

    /// One call. `timeout` is the deadline that the process was started with.
    pub(crate) async fn call(&self, timeout: Duration) -> Result<CallReply, String> {
        let (waiting, answer) = oneshot::channel();
        self.calls.send((self.channel, waiting)).map_err(|_| "the client's process has exited")?;
        match tokio::time::timeout(timeout + GRACE, answer).await {
            Ok(Ok(Answer { error: Some(error), .. })) => Err(error.replace(char::is_control, " ")),
            Ok(Ok(Answer { backend, callee, .. })) => Ok(CallReply { backend, callee }),
            _ => Err("the client's process reported no result".to_owned()),
        }
    }
}

/// The options of this program as such a process.
#[derive(Debug, Clone, clap::Args)]
pub(crate) struct Options {
    /// The xDS target to call with the Rust client.
    #[arg(long, required_unless_present = "proxy")]
    target: Option<String>,
    /// The xDS bootstrap file. Default: the bootstrap from the environment.
    #[arg(long)]
    bootstrap: Option<PathBuf>,
    /// Send the calls to this Envoy listener instead.
    #[arg(long, conflicts_with = "target")]
    proxy: Option<SocketAddr>,
    /// The deadline of each call, in milliseconds.
    #[arg(long)]
    timeout_ms: u64,
}

#[derive(Clone)]
enum Route {
    Xds(Caller),
    Proxy(EchoClient<tonic::transport::Channel>),
}

impl Route {
    fn new(options: &Options) -> anyhow::Result<Self> {
        match (&options.target, &options.bootstrap) {
            (Some(target), Some(bootstrap)) => return Caller::connect(target, bootstrap).map(Self::Xds),
            (Some(target), None) => return Caller::from_environment(target).map(Self::Xds),
            (None, _) => {}
        }
        let proxy = options.proxy.context("neither --target nor --proxy is set")?;
        Ok(Self::Proxy(EchoClient::new(Endpoint::from_shared(format!("http://{proxy}"))?.connect_lazy())))
    }

    async fn call(self, timeout: Duration) -> Result<CallReply, Status> {
        match self {
            Self::Xds(caller) => caller.call(timeout).await,
            Self::Proxy(mut client) => {
                let mut request = Request::new(CallRequest {});
                request.set_timeout(timeout);
                client.call(request).await.map(tonic::Response::into_inner)
            }
        }
    }
}

/// Makes calls until standard input ends. Like the gRPC libraries, it connects at the first call.
pub(crate) async fn serve(options: Options) -> anyhow::Result<()> {
    let timeout = Duration::from_millis(options.timeout_ms);
    print(&serde_json::json!({"client": "rust", "version": env!("CARGO_PKG_VERSION")}));
    let mut ids = crate::terminal::input_lines();
    let mut connected = None;
    while let Some(id) = ids.recv().await {
        let route = match &connected {
            Some(route) => Route::clone(route),
            None => connected.insert(Route::new(&options)?).clone(),
        };
        tokio::spawn(async move {
            print(&match route.call(timeout).await {
                Ok(CallReply { backend, callee }) => Answer { id, backend, callee, error: None },
                Err(status) => {
                    Answer { id, error: Some(portolan_workload::caller::describe(&status)), ..Answer::default() }
                }
            });
        });
    }
    Ok(())
}

fn print(line: &impl Serialize) {
    if let Ok(line) = serde_json::to_string(line) {
        // If the runner is gone, standard input ends too.
        drop(writeln!(std::io::stdout(), "{line}"));
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncBufReadExt;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn answers_reach_their_calls_in_any_order_and_a_missing_one_is_a_failure() {
        let ((input, ids), (mut answers, output)) = (tokio::io::duplex(256), tokio::io::duplex(256));
        let piped = Piped::new(input, BufReader::new(output).lines());
        let process = async {
            let mut ids = BufReader::new(ids).lines();
            for expected in ["0", "1", "2"] {
                assert_eq!(ids.next_line().await.unwrap().unwrap(), expected);
            }
            let lines = "{\"id\":\"1\",\"error\":\"no\\u001b\"}\nnoise\n{\"id\":\"0\",\"backend\":\"b\"}\n";
            answers.write_all(lines.as_bytes()).await.unwrap();
        };
        let call = || piped.call(Duration::from_secs(1));
        let (first, second, third, ()) = tokio::join!(biased; call(), call(), call(), process);
        assert_eq!(first.unwrap().backend, "b");
        assert_eq!(second.unwrap_err(), "no ");
        assert_eq!(third.unwrap_err(), "the client's process reported no result");
    }
}
