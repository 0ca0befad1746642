//! Selects the proxy for an API server by kubectl's rules, so that both reach the same server. Pure.

use http::Uri;
use hyper_util::client::proxy::matcher::Matcher;
use kube::config::Kubeconfig;

/// The proxy that the kubeconfig names for `context`, or for its current one.
pub(super) fn named(file: &Kubeconfig, context: Option<&str>) -> Option<String> {
    let name = context.or(file.current_context.as_deref())?;
    let context = file.contexts.iter().find(|known| known.name == name)?.context.as_ref()?;
    let cluster = file.clusters.iter().find(|known| known.name == context.cluster)?;
    cluster.cluster.as_ref()?.proxy_url.clone().filter(|url| !url.is_empty())
}

/// The proxy for `server`: the `named` one, or else the environment's unless `NO_PROXY` excludes the server.
pub(super) fn to(server: &Uri, named: Option<String>, variable: impl Fn(&str) -> Option<String>) -> Option<Uri> {
    let url = match named {
        Some(url) => url,
        None => of_environment(server, variable)?,
    };
    // A bare HOST:PORT is common. An invalid URL was already rejected when the kubeconfig was loaded.
    let url = if url.contains("://") { url } else { format!("http://{url}") };
    url.parse().ok()
}

fn of_environment(server: &Uri, variable: impl Fn(&str) -> Option<String>) -> Option<String> {
    let either = |upper: &str| {
        let set = [upper.to_owned(), upper.to_lowercase()].into_iter().filter_map(|name| variable(&name));
        set.into_iter().find(|value| !value.is_empty())
    };
    let url = either(if server.scheme_str() == Some("http") { "HTTP_PROXY" } else { "HTTPS_PROXY" })?;
    let excepted = either("NO_PROXY").unwrap_or_default();
    let passes = Matcher::builder().all(url.clone()).no(excepted).build_lossy().intercept(server).is_some();
    (passes && !is_loopback(server.host()?)).then_some(url)
}

/// Loopback hosts bypass the proxy. The API servers of kind clusters listen there.
fn is_loopback(host: &str) -> bool {
    let address = host.trim_start_matches('[').trim_end_matches(']').parse::<std::net::IpAddr>();
    host == "localhost" || address.is_ok_and(|address| address.is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_environments_proxy_leads_to_what_is_not_excepted() {
        let proxy = |server: &str, except: &str| {
            let variable = |name: &str| match name {
                "HTTPS_PROXY" => Some("http://10.0.0.9:3128".to_owned()),
                "no_proxy" => Some(except.to_owned()),
                _ => None,
            };
            to(&server.parse().unwrap(), None, variable).map(|url| url.to_string())
        };
        let through = Some("http://10.0.0.9:3128/".to_owned());
        assert_eq!(proxy("https://api.example.com:6443", ""), through);
        // `NO_PROXY` is matched against the server, not the proxy.
        assert_eq!(proxy("https://api.example.com:6443", "10.0.0.0/8, .internal"), through);
        for (server, except) in [
            ("https://api.example.com:6443", "localhost,example.com"),
            ("https://10.1.2.3:6443", "10.0.0.0/8"),
            ("https://api.example.com:6443", "*"),
            ("https://127.0.0.1:41234", ""),
            ("https://[::1]:41234", ""),
            ("https://localhost:41234", ""),
            ("http://api.example.com:8080", ""),
        ] {
            assert_eq!(proxy(server, except), None, "{server} {except}");
        }
    }

    #[test]
    fn a_kubeconfigs_own_proxy_counts_before_the_environments() {
        let text = "
apiVersion: v1
kind: Config
current-context: one
clusters:
  - {name: one, cluster: {server: 'https://127.0.0.1:1', proxy-url: 'socks5://jump:1080'}}
  - {name: two, cluster: {server: 'https://127.0.0.1:2'}}
contexts:
  - {name: one, context: {cluster: one}}
  - {name: two, context: {cluster: two}}
";
        let file = Kubeconfig::from_yaml(text).unwrap();
        assert_eq!(named(&file, Some("two")), None);
        let own = named(&file, None);
        assert_eq!(own.as_deref(), Some("socks5://jump:1080"));
        let all = |_: &str| Some("proxy:3128".to_owned());
        assert_eq!(to(&"https://a.test".parse().unwrap(), own, all).unwrap().to_string(), "socks5://jump:1080/");
        let bare = |name: &str| (name == "https_proxy").then(|| "proxy:3128".to_owned());
        assert_eq!(to(&"https://a.test".parse().unwrap(), None, bare).unwrap().to_string(), "http://proxy:3128/");
    }
}
