//! The one place that makes a Kubernetes client: from a kubeconfig and one of its contexts, or from what a pod is given.
//!
//! The client dials by itself: the API server is outside the federation, and its sockets do not come from a `Net`. Tests
//! hand in a [`kube::Client`] over whatever they like.

use std::path::PathBuf;
use std::time::Duration;

use http::header::{RETRY_AFTER, USER_AGENT};
use http::{HeaderValue, Request, Response};
use kube::client::{Body, ClientBuilder};
use kube::config::{InClusterError, KubeConfigOptions, Kubeconfig, KubeconfigError};
use kube::{Client, Config};
use tower::util::MapFutureLayer;

use super::proxy;

/// How long the API server's port may take to answer. A longer silence is an unreachable server, not a slow one.
const CONNECT_LIMIT: Duration = Duration::from_secs(5);
/// How long one watch lasts before it is renewed where it ended. One that is silent a little longer is taken for dead, so
/// this is how soon a connection that hangs half open is noticed.
pub(crate) const RENEW_SECONDS: u32 = 30;
/// How long a control plane waits for the next byte of an answer: a little longer than any watch is silent.
const READ_LIMIT: Duration = Duration::from_secs(RENEW_SECONDS as u64 + 10);
/// The longest that an API server's `Retry-After` holds up its answer.
const LONGEST_WAIT: Duration = Duration::from_secs(10);
/// Who we say that we are.
const USER: &str = concat!("portolan/", env!("CARGO_PKG_VERSION"));

/// Which API server is meant.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Access {
    /// A kubeconfig file. `None`: the one that `KUBECONFIG` or the home directory names, if there is one; else the
    /// service account of the pod that we are in.
    pub kubeconfig: Option<PathBuf>,
    /// A context of the kubeconfig; `None`: its current one.
    pub context: Option<String>,
}

/// Why there is no client.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// A kubeconfig was named, and cannot be used.
    #[error("{}: {source}", path.display())]
    Kubeconfig {
        /// The file.
        path: PathBuf,
        /// What is wrong.
        source: Box<KubeconfigError>,
    },
    /// A context was named, and the kubeconfig has no such.
    #[error("{kubeconfig}: there is no context `{context}`; expected {known}")]
    UnknownContext {
        /// The file, or which would have been read.
        kubeconfig: String,
        /// The context.
        context: String,
        /// Those that there are.
        known: String,
    },
    /// A context was named, and cannot be used.
    #[error("the context `{context}` cannot be used: {source}")]
    Context {
        /// The context.
        context: String,
        /// What is wrong.
        source: Box<KubeconfigError>,
    },
    /// Nothing was named, and neither a kubeconfig nor a pod's service account is there.
    #[error(
        "cannot find a Kubernetes API server: there is no usable kubeconfig ({kubeconfig}) and no Pod service \
         account ({in_cluster}); pass a file with --kubeconfig"
    )]
    Nowhere {
        /// What the kubeconfig lacks.
        kubeconfig: Box<KubeconfigError>,
        /// What a pod would have.
        in_cluster: Box<InClusterError>,
    },
    /// What the configuration says cannot be used.
    #[error("cannot create the Kubernetes client: {0}")]
    Unusable(#[from] Box<kube::Error>),
}

/// Makes the client of a command. Nothing is asked of the API server: it may be away, and come.
pub async fn connect(access: &Access) -> Result<Client, ClientError> {
    let config = configuration(access).await?;
    Client::try_from(config).map_err(|error| ClientError::Unusable(Box::new(error)))
}

/// The same for a control plane, which asks for as long as it runs. A connection that is silent is given up, and nothing is
/// asked again behind the back of who asked: each failure is told, and `status` names it.
pub async fn connect_to_watch(access: &Access) -> Result<Client, ClientError> {
    let config = configuration(access).await?;
    watching(config).map_err(|error| ClientError::Unusable(Box::new(error)))
}

/// `client`, calling `answered` at each request that succeeds.
pub(crate) fn telling(client: &Client, answered: impl Fn() + Clone + Send + 'static) -> Client {
    let (namespace, client) = (client.default_namespace().to_owned(), client.clone());
    let service = tower::service_fn(move |request: Request<Body>| {
        let (client, answered) = (client.clone(), answered.clone());
        async move {
            let response = client.send(request).await?;
            if response.status().is_success() {
                answered();
            }
            Ok::<_, kube::Error>(response)
        }
    });
    Client::new(service, namespace)
}

fn watching(mut config: Config) -> kube::Result<Client> {
    config.read_timeout = Some(READ_LIMIT);
    // What counts is the silence since the question, not since the connection had nothing to do.
    config.reset_reader_on_write = true;
    config.default_retry = false;
    Ok(ClientBuilder::try_from(config)?.with_layer(&MapFutureLayer::new(patient)).build())
}

/// Hands on an answer once the API server wants to be asked again, if it says when.
async fn patient<B, E>(answer: impl Future<Output = Result<Response<B>, E>>) -> Result<Response<B>, E> {
    let answer = answer.await?;
    if answer.status().is_client_error() || answer.status().is_server_error() {
        let seconds = answer.headers().get(RETRY_AFTER).and_then(|value| value.to_str().ok()?.parse().ok());
        tokio::time::sleep(seconds.map_or(Duration::ZERO, Duration::from_secs).min(LONGEST_WAIT)).await;
    }
    Ok(answer)
}

async fn configuration(access: &Access) -> Result<Config, ClientError> {
    let options = KubeConfigOptions { context: access.context.clone(), ..KubeConfigOptions::default() };
    let file = match &access.kubeconfig {
        Some(path) => Kubeconfig::read_from(path),
        None => Kubeconfig::read(),
    };
    if let (Ok(file), Some(context)) = (&file, &access.context) {
        has(file, context, access)?;
    }
    let config = match file {
        Ok(file) => {
            let named = proxy::named(&file, access.context.as_deref());
            let config = Config::from_custom_kubeconfig(file, &options).await;
            config.map(|mut config| {
                config.proxy_url = proxy::to(&config.cluster_url, named, |name| std::env::var(name).ok());
                config
            })
        }
        Err(error) => Err(error),
    };
    let mut config = match (config, &access.kubeconfig, &access.context) {
        (Ok(config), ..) => Ok(config),
        (Err(source), Some(path), _) => Err(ClientError::Kubeconfig { path: path.clone(), source: Box::new(source) }),
        // A pod has no contexts: who names one does not mean its service account.
        (Err(source), None, Some(context)) => {
            Err(ClientError::Context { context: context.clone(), source: Box::new(source) })
        }
        (Err(kubeconfig), None, None) => Config::incluster().map_err(|in_cluster| ClientError::Nowhere {
            kubeconfig: Box::new(kubeconfig),
            in_cluster: Box::new(in_cluster),
        }),
    }?;
    config.connect_timeout = Some(CONNECT_LIMIT);
    config.headers.push((USER_AGENT, HeaderValue::from_static(USER)));
    Ok(config)
}

/// Whether the kubeconfig has the context; if not, which it has.
fn has(file: &Kubeconfig, context: &str, access: &Access) -> Result<(), ClientError> {
    let names: Vec<&str> = file.contexts.iter().map(|known| known.name.as_str()).collect();
    if names.contains(&context) {
        return Ok(());
    }
    let known = if names.is_empty() { "a context, but it defines none".to_owned() } else { names.join(", ") };
    let path = access.kubeconfig.as_ref().map(|path| path.display().to_string());
    let kubeconfig = path.unwrap_or_else(|| "the kubeconfig".to_owned());
    Err(ClientError::UnknownContext { kubeconfig, context: context.to_owned(), known })
}

#[cfg(test)]
mod tests {
    use portolan_federation::net::{Net as _, TokioNet};
    use tokio::time::Instant;

    use super::*;

    const KUBECONFIG: &str = "
apiVersion: v1
kind: Config
current-context: one
clusters:
  - {name: one, cluster: {server: 'http://127.0.0.1:1'}}
  - {name: two, cluster: {server: 'http://127.0.0.1:2'}}
users: [{name: ada, user: {token: t}}]
contexts:
  - {name: one, context: {cluster: one, user: ada}}
  - {name: two, context: {cluster: two, user: ada, namespace: portolan-system}}
";

    fn access(folder: &tempfile::TempDir, text: &str, context: Option<&str>) -> Access {
        let path = folder.path().join("config");
        std::fs::write(&path, text).unwrap();
        Access { kubeconfig: Some(path), context: context.map(str::to_owned) }
    }

    #[tokio::test]
    async fn a_context_of_a_file_says_where_and_in_which_namespace() {
        let folder = tempfile::tempdir().unwrap();
        let one = configuration(&access(&folder, KUBECONFIG, None)).await.unwrap();
        assert_eq!((one.cluster_url.port_u16(), one.default_namespace.as_str()), (Some(1), "default"));
        let two = configuration(&access(&folder, KUBECONFIG, Some("two"))).await.unwrap();
        assert_eq!((two.cluster_url.port_u16(), two.default_namespace.as_str()), (Some(2), "portolan-system"));
    }

    #[tokio::test(start_paused = true)]
    async fn a_server_that_accepts_and_never_answers_is_given_up() {
        let silent = TokioNet.listen(([127, 0, 0, 1], 0).into()).await.unwrap();
        let server = format!("http://{}", silent.local_addr().unwrap());
        let client = watching(Config::new(server.parse().unwrap())).unwrap();
        let asked = Instant::now();
        client.apiserver_version().await.unwrap_err();
        assert_eq!(asked.elapsed().as_secs(), READ_LIMIT.as_secs());
    }

    #[tokio::test(start_paused = true)]
    async fn a_refusal_is_handed_on_when_the_server_wants_to_be_asked_again() {
        for (status, after, seconds) in
            [(429, "3", 3), (503, "3600", LONGEST_WAIT.as_secs()), (429, "soon", 0), (200, "3", 0)]
        {
            let answer = Response::builder().status(status).header(RETRY_AFTER, after).body(()).unwrap();
            let asked = Instant::now();
            let told = patient(std::future::ready(Ok::<_, kube::Error>(answer))).await.unwrap();
            assert_eq!((told.status().as_u16(), asked.elapsed().as_secs()), (status, seconds), "{after}");
        }
    }

    #[tokio::test]
    async fn what_cannot_be_used_is_told_with_the_file_and_the_name() {
        let folder = tempfile::tempdir().unwrap();
        for (text, context, part) in [
            (KUBECONFIG, Some("three"), ": there is no context `three`; expected one, two"),
            (
                "apiVersion: v1\nkind: Config\n",
                Some("one"),
                "no context `one`; expected a context, but it defines none",
            ),
            ("kind: [", None, "YAML"),
            ("apiVersion: v1\nkind: Config\n", None, "current context"),
        ] {
            let access = access(&folder, text, context);
            let error = connect(&access).await.err().unwrap().to_string();
            let file = access.kubeconfig.unwrap().display().to_string();
            assert!(error.starts_with(&file) && error.contains(part), "{error}");
        }
    }
}
