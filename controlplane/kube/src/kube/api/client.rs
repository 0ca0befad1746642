//! Creates Kubernetes clients, from a kubeconfig context or from the Pod's service account.
//!
//! The client opens its own sockets instead of using a `Net`, because the API server is outside the federation. Tests
//! pass in a [`kube::Client`] with their own transport.

use std::path::PathBuf;
use std::time::Duration;

use http::header::{RETRY_AFTER, USER_AGENT};
use http::{HeaderValue, Request, Response};
use kube::client::{Body, ClientBuilder};
use kube::config::{InClusterError, KubeConfigOptions, Kubeconfig, KubeconfigError};
use kube::{Client, Config};
use tower::util::MapFutureLayer;

use super::proxy;

/// The connect timeout. An API server that takes longer counts as unreachable.
const CONNECT_LIMIT: Duration = Duration::from_secs(5);
/// How long a watch request lasts before it is resumed. A watch that is silent for a little longer is considered dead,
/// so this bounds the time to detect a half-open connection.
pub(crate) const RENEW_SECONDS: u32 = 30;
/// A control plane's read timeout. It is a little longer than a healthy watch can be silent.
const READ_LIMIT: Duration = Duration::from_secs(RENEW_SECONDS as u64 + 10);
/// The longest delay that a `Retry-After` header can add to a response.
const LONGEST_WAIT: Duration = Duration::from_secs(10);
/// The `User-Agent` header.
const USER: &str = concat!("portolan/", env!("CARGO_PKG_VERSION"));

/// Selects an API server.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Access {
    /// A kubeconfig file. `None` uses the one from `KUBECONFIG` or the home directory, and falls back to the Pod's
    /// service account.
    pub kubeconfig: Option<PathBuf>,
    /// A context of the kubeconfig; `None`: its current one.
    pub context: Option<String>,
}

/// Why a client cannot be created.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// The specified kubeconfig cannot be used.
    #[error("{}: {source}", path.display())]
    Kubeconfig {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: Box<KubeconfigError>,
    },
    /// The kubeconfig does not define the specified context.
    #[error("{kubeconfig}: there is no context `{context}`; expected {known}")]
    UnknownContext {
        /// The file's path, or a placeholder if none was specified.
        kubeconfig: String,
        /// The context.
        context: String,
        /// The contexts that the kubeconfig defines.
        known: String,
    },
    /// The specified context cannot be used.
    #[error("the context `{context}` cannot be used: {source}")]
    Context {
        /// The context.
        context: String,
        /// The cause.
        source: Box<KubeconfigError>,
    },
    /// No kubeconfig or context was specified, and neither the default kubeconfig nor a service account is usable.
    #[error(
        "cannot find a Kubernetes API server: there is no usable kubeconfig ({kubeconfig}) and no Pod service \
         account ({in_cluster}); pass a file with --kubeconfig"
    )]
    Nowhere {
        /// The error from the default kubeconfig.
        kubeconfig: Box<KubeconfigError>,
        /// The error from the in-cluster configuration.
        in_cluster: Box<InClusterError>,
    },
    /// The configuration was loaded, but no client can be built from it.
    #[error("cannot create the Kubernetes client: {0}")]
    Unusable(#[from] Box<kube::Error>),
}

/// Creates a client for a CLI command. It sends no request, so the API server need not be reachable yet.
pub async fn connect(access: &Access) -> Result<Client, ClientError> {
    let config = configuration(access).await?;
    Client::try_from(config).map_err(|error| ClientError::Unusable(Box::new(error)))
}

/// Like [`connect`], for a long-running control plane. Silent connections time out, and automatic retries are disabled,
/// so that the caller sees each failure and `status` reports it.
pub async fn connect_to_watch(access: &Access) -> Result<Client, ClientError> {
    let config = configuration(access).await?;
    watching(config).map_err(|error| ClientError::Unusable(Box::new(error)))
}

/// Wraps `client` to call `answered` after each successful request.
pub(crate) fn on_response(client: &Client, answered: impl Fn() + Clone + Send + 'static) -> Client {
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
    // Measure the read timeout from the request, not from when the connection became idle.
    config.reset_reader_on_write = true;
    config.default_retry = false;
    Ok(ClientBuilder::try_from(config)?.with_layer(&MapFutureLayer::new(patient)).build())
}

/// Delays an error response by its `Retry-After` header, if it has one.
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
        // An explicit context rules out the fallback to the Pod's service account.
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

/// Checks that the kubeconfig defines `context`. The error lists the contexts that it does define.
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
    async fn a_kubeconfig_context_gives_the_server_and_the_namespace() {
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
            let returned = patient(std::future::ready(Ok::<_, kube::Error>(answer))).await.unwrap();
            assert_eq!((returned.status().as_u16(), asked.elapsed().as_secs()), (status, seconds), "{after}");
        }
    }

    #[tokio::test]
    async fn what_cannot_be_used_is_reported_with_the_file_and_the_name() {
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
