//! Manifests in, plans and conditions out.

mod conditions;
mod mesh;
mod order;
mod selectors_and_tls;

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::sync::Arc;

use portolan_core::gateway::listeners::CertificateState;
use portolan_core::gateway::objects::Certificate;
use portolan_core::gateway::plan::{Action, Backend, PathMatch, PortPlan, RoutePlan, Site, TextMatch, Upstream};
use portolan_core::gateway::planner::{Planned, plan};

use crate::fixtures::*;
use crate::source::manifest;

/// Formats the gateway plans, one line per route.
fn shown(planned: &Planned) -> String {
    let mut text = String::new();
    for (name, gateway) in &planned.gateways {
        let address = gateway.address.map(|address| format!(" at {address}")).unwrap_or_default();
        writeln!(text, "{name}{address}").unwrap();
        for (port, plan) in &gateway.ports {
            match plan {
                PortPlan::Http(site) => {
                    writeln!(text, " {port} http").unwrap();
                    show_site(&mut text, site);
                }
                PortPlan::Https(sites) => {
                    for tls in sites {
                        let secrets: Vec<_> = tls.certificates.iter().map(ToString::to_string).collect();
                        let (listener, host) = (&tls.listener, &tls.hostname);
                        writeln!(text, " {port} https {listener} {host} by {}", secrets.join(", ")).unwrap();
                        show_site(&mut text, &tls.site);
                    }
                }
            }
        }
    }
    text
}

fn show_site(text: &mut String, site: &Site) {
    for (host, routes) in &site.hosts {
        writeln!(text, "  {host}").unwrap();
        for route in routes {
            writeln!(text, "   {}", show_route(route)).unwrap();
        }
    }
}

fn show_route(route: &RoutePlan) -> String {
    let matching = &route.matching;
    let mut text = match &matching.path {
        PathMatch::Exact(path) => format!("={path}"),
        PathMatch::Prefix(path) => format!("{path}/*"),
        PathMatch::Regex(pattern) => format!("~{pattern}"),
    };
    if matching.grpc {
        text.insert_str(0, "grpc ");
    }
    text.extend(matching.method.iter().map(|method| format!(" {method}")));
    let named = |of: &'static str, texts: &[TextMatch]| {
        let show = |it: &TextMatch| format!(" {of}{}{}{}", it.name, if it.regex { "~" } else { "=" }, it.value);
        texts.iter().map(show).collect::<String>()
    };
    text += &named("", &matching.headers);
    text += &named("?", &matching.query);
    match &route.action {
        Action::Redirect(redirect) => write!(text, " -> {} {redirect:?}", redirect.status).unwrap(),
        Action::Forward(forward) => {
            text += " ->";
            for share in &forward.shares {
                let to = share.upstream.as_ref().map_or_else(|| "refused".to_owned(), show_upstream);
                write!(text, " {to}*{}", share.weight).unwrap();
            }
        }
    }
    text
}

fn show_upstream(upstream: &Upstream) -> String {
    let Backend { service, port, scope } = &upstream.backend;
    format!("{}{service}:{port:?}:{scope:?}", if upstream.http2 { "h2 " } else { "" })
        .replace("Number(", "")
        .replace(')', "")
        .replace(":Cluster", "")
        .replace(":Federation", "@all")
}

/// Formats the failing conditions, one per line.
fn troubles(planned: &Planned) -> Vec<String> {
    let line = |trouble: portolan_core::gateway::conditions::Trouble| {
        let condition = trouble.condition;
        format!("{}: {} {}: {}", trouble.object, condition.r#type, condition.reason, condition.message)
    };
    planned.statuses.troubles().into_iter().map(line).collect()
}

#[test]
fn a_small_gateway() {
    let text = format!(
        "{GATEWAY}  - name: secure
    port: 8443
    protocol: HTTPS
    hostname: '*.example.com'
    tls: {{certificateRefs: [{{name: edge-cert}}]}}
    allowedRoutes: {{namespaces: {{from: All}}}}
---
apiVersion: v1
kind: Secret
metadata: {{name: edge-cert, namespace: shop}}
type: kubernetes.io/tls
data: {{tls.crt: Y2VydA==, tls.key: a2V5}}
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {{name: checkout, namespace: shop}}
spec:
  parentRefs: [{{name: edge}}]
  hostnames: [shop.example.com]
  rules:
  - matches: [{{path: {{type: PathPrefix, value: /cart}}}}, {{path: {{type: Exact, value: /cart/now}}}}]
    backendRefs:
    - {{name: checkout, port: 8080, weight: 90}}
    - {{group: multicluster.x-k8s.io, kind: ServiceImport, name: checkout, port: 8080, weight: 10}}
  - backendRefs: [{{name: web, port: 80}}, {{name: gone, port: 80}}]
---
apiVersion: gateway.networking.k8s.io/v1
kind: GRPCRoute
metadata: {{name: pay, namespace: billing}}
spec:
  parentRefs: [{{name: edge, namespace: shop, sectionName: secure}}]
  hostnames: [shop.example.com, pay.example.com]
  rules:
  - matches: [{{method: {{service: pay.v1.Pay, method: Charge}}}}, {{method: {{service: pay.v1.Pay}}}}]
    backendRefs: [{{name: pay, port: 9000}}]
"
    );
    let planned = planned(&text);
    assert_eq!(
        shown(&planned),
        "\
shop/edge
 8080 http
  *
  shop.example.com
   =/cart/now -> checkout.shop:8080*90 checkout.shop:8080@all*10
   /cart/* -> checkout.shop:8080*90 checkout.shop:8080@all*10
   /* -> web.shop:80*1 refused*1
 8443 https secure *.example.com by shop/edge-cert
  *.example.com
  pay.example.com
   grpc =/pay.v1.Pay/Charge -> h2 pay.billing:9000*1
   grpc /pay.v1.Pay/* -> h2 pay.billing:9000*1
  shop.example.com
   grpc =/pay.v1.Pay/Charge -> h2 pay.billing:9000*1
   grpc /pay.v1.Pay/* -> h2 pay.billing:9000*1
   =/cart/now -> checkout.shop:8080*90 checkout.shop:8080@all*10
   /cart/* -> checkout.shop:8080*90 checkout.shop:8080@all*10
   /* -> web.shop:80*1 refused*1
"
    );
    assert_eq!(
        troubles(&planned),
        ["HTTPRoute shop/checkout: ResolvedRefs BackendNotFound: Service shop/gone with port 80 not found"]
    );
    let gateway = &planned.statuses.gateways.values().next().unwrap();
    let attached: BTreeMap<_, _> =
        gateway.listeners.iter().map(|listener| (listener.name.as_str(), listener.attached_routes)).collect();
    assert_eq!(attached, [("secure", 2), ("web", 1)].into());
    assert_eq!(format!("{planned:?}").matches("a2V5").count(), 0, "keys are shown nowhere");
}

#[test]
fn anchors_of_a_grpc_route_are_those_of_its_service_and_method() {
    for (method, expected) in
        [("^Get.*$", "Get.*"), (r"^Get$|(\APut\z)", "Get|(Put)"), ("(?i)^get", "(?i)get"), (r"[^a]\$", r"[^a]\$")]
    {
        let served = shown(&planned(&format!(
            "{GATEWAY}---
apiVersion: gateway.networking.k8s.io/v1
kind: GRPCRoute
metadata: {{name: r, namespace: shop}}
spec:
  parentRefs: [{{name: edge}}]
  rules: [{{matches: [{{method: {{type: RegularExpression, service: '^Pay$', method: '{method}'}}}}]}}]
"
        )));
        assert!(served.contains(&format!("~/(?:Pay)/(?:{expected}) ")), "{served}");
    }
}
