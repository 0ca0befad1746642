"""Ingress gateways: addresses, HTTP details, and TLS on both sides."""

import socket

from lab import ENVOYS, Lab
from pods import gateway_object, service

HOST = ENVOYS["east-a"]


def route(*ports):
    """`/PORT` leads to each port of cart.shop, and other paths to the first."""
    rules = [{"matches": [{"path": {"value": f"/{it}"}}], "backendRefs": [{"name": "cart", "port": it}]} for it in ports]
    default = {"backendRefs": rules[0]["backendRefs"]}
    return gateway_object("HTTPRoute", "cart", parentRefs=[{"name": "edge"}], rules=[*rules, default])


class Ingress(Lab):
    def setUp(self):
        super().setUp()
        self.write("east/cart.json", service("cart.shop", [self.pod("east-a")]))
        self.write("east/route.json", route(80, 443))
        self.start_plane("east")
        self.start_envoy("east-a", "client", "--gateway=shop/edge")

    def gateway(self, listeners=({"name": "web", "port": 8080, "protocol": "HTTP"},), addresses=(HOST,), annotations=None):
        spec = {"gatewayClassName": "portolan", "listeners": listeners, "addresses": [{"value": it} for it in addresses]}
        self.write("east/edge.json", gateway_object("Gateway", "edge", annotations, **spec))

    def test_both_address_families(self):
        with socket.create_server(("::1", 0), family=socket.AF_INET6) as free:
            port = free.getsockname()[1]
        self.gateway([{"name": "web", "port": port, "protocol": "HTTP"}], [HOST, "::1"])
        self.until(lambda: [self.fetch(f"{host}:{port}") for host in (HOST, "[::1]")])

    def test_explain_shows_each_route_with_its_plan(self):
        explain = "explain gateway=shop/edge --from east-a"
        self.assertIn("east serves no Gateway `shop/edge`", self.portolan(explain, check=False))
        moved = {"type": "RequestRedirect", "requestRedirect": {"hostname": "example.org"}}
        halves = [{"name": "cart", "port": 80}, {"name": "missing", "port": 80}]
        rules = [
            {"matches": [{"path": {"value": "/old"}}], "filters": [moved]},
            {"matches": [{"queryParams": [{"name": "beta", "value": "1"}]}], "backendRefs": halves},
        ]
        self.write("east/route.json", gateway_object("HTTPRoute", "cart", parentRefs=[{"name": "edge"}], rules=rules))
        self.gateway()
        self.until(lambda: self.assertEqual({self.curl(f"{HOST}:8080/?beta=1")[0] for _ in range(20)}, {200, 500}))
        self.assertEqual(self.curl(f"{HOST}:8080/old")[0], 302)
        self.assertRegex(
            self.portolan(explain),
            r"^Port 8080, host \*: path under /old\n  100% redirected\n\n"
            r'Port 8080, host \*: query parameter beta = "1"\n'
            r"  50% to cart.shop, in this cluster only\n.*\n.*east-a.* 1/1 .*\n  50% fail: the backend is missing",
        )
        self.assertIn("did you mean `shop/edge`?", self.portolan("explain gateway=shop/egde --from east-a", check=False))
        self.assertIn("ask that of west", self.portolan("explain gateway=shop/edge --from west-a", check=False))

    def test_the_app_protocol_grpc_means_http2(self):
        self.write("east/route.json", route(8080))
        self.gateway()
        self.expect(self.dial(f"{HOST}:8080"), "east-a:grpc")

    def test_an_offer_to_upgrade_to_tls_is_ignored(self):
        self.gateway()
        self.until(lambda: self.fetch("-H", "Connection: Upgrade", "-H", "Upgrade: TLS/1.2", f"{HOST}:8080"))

    def test_slashes_and_forwarded_headers_can_be_kept(self):
        def check(*expected):
            seen = self.fetch("--header", "X-Forwarded-Proto: https", f"{HOST}:8080/a//b")
            self.assertEqual((seen["path"], seen["headers"]["x-forwarded-proto"]), expected)

        self.gateway()
        self.until(lambda: check("/a/b", "http"))
        self.gateway(annotations={"portolan.dev/merge-slashes": "false", "portolan.dev/trusted-proxies": "1"})
        self.until(lambda: check("/a//b", "https"))
        self.gateway(annotations={"portolan.dev/trusted-proxies": "all"})
        self.until(lambda: self.assertIn("trusted-proxies is `all`: expected a whole number", self.portolan("status")))
        check("/a//b", "https")

    def test_the_host_of_another_listener_is_misdirected(self):
        data = {f"tls{file.suffix}": file.read_text() for file in self.certificate}
        header = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "cert", "namespace": "shop"}}
        self.write("east/secret.json", header | {"type": "kubernetes.io/tls", "stringData": data})
        common = {"port": 8443, "protocol": "HTTPS", "tls": {"certificateRefs": [{"name": "cert"}]}}
        self.gateway([common | {"name": f"l{n}", "hostname": f"{it}.example.com"} for n, it in enumerate("ab*")])

        def statuses(name):
            flags = ["--cacert", "app.crt", "--connect-to", f"::{HOST}:8443", f"https://{name}.example.com"]
            hosts = ("a.example.com", "b.example.com", "c.example.com", "example.org")
            return [self.curl(*flags, "--header", f"Host: {host}")[0] for host in hosts]

        self.until(lambda: self.assertEqual(statuses("a"), [200, 421, 421, 404]))
        self.assertEqual(statuses("c"), [421, 421, 200, 404])

    def test_a_backend_tls_policy_covers_one_port_of_another_clusters_service(self):
        self.write_topology({}, network="shared")
        self.write("west/stock.json", service("stock.shop", [self.pod("west-a")]))
        self.start_plane("west")
        imported = {"group": "multicluster.x-k8s.io", "kind": "ServiceImport", "name": "stock"}
        rules = [{"matches": [{"path": {"value": f"/{it}"}}], "backendRefs": [imported | {"port": it}]} for it in (80, 443)]
        metadata, data = {"name": "ca", "namespace": "shop"}, {"ca.crt": self.certificate[0].read_text()}
        validation = {"hostname": "cart.shop", "caCertificateRefs": [{"group": "", "kind": "ConfigMap", "name": "ca"}]}
        objects = [
            {"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": data},
            gateway_object("HTTPRoute", "cart", parentRefs=[{"name": "edge"}], rules=rules),
            gateway_object("BackendTLSPolicy", "tls", targetRefs=[imported | {"sectionName": "https"}], validation=validation),
        ]
        self.write("east/route.json", objects)
        self.gateway()
        self.until(lambda: [self.assertEqual(self.fetch(f"{HOST}:8080/{port}")["pod"], "west-a") for port in (80, 443)], seconds=20)

    def test_backend_tls_policy(self):
        def check(status, ca, **validation):
            metadata = {"name": "ca", "namespace": "shop"}
            bundle = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": {"ca.crt": ca}}
            references = [{"group": "", "kind": "ConfigMap", "name": "ca"}]
            targets = [{"group": "", "kind": "Service", "name": "cart", "sectionName": "https"}]
            validation["caCertificateRefs"] = references
            self.write("east/tls.json", [bundle, gateway_object("BackendTLSPolicy", "tls", targetRefs=targets, validation=validation)])
            self.until(lambda: self.assertEqual(self.curl(f"{HOST}:8080/443")[0], status))
            self.fetch(f"{HOST}:8080/80")

        right, wrong = self.certificate[0].read_text(), self.self_signed("other", "DNS:cart.shop")[0].read_text()
        self.gateway()
        self.until(lambda: self.assertEqual(self.curl(f"{HOST}:8080/443")[0], 503))
        check(200, right, hostname="cart.shop")
        check(503, right, hostname="stock.shop")
        check(200, right, hostname="stock.shop", subjectAltNames=[{"type": "URI", "uri": "spiffe://lab/cart"}])
        check(503, wrong, hostname="cart.shop")
        check(500, "none", hostname="cart.shop")
        self.assertIn("ca.crt of the ConfigMap shop/ca has no certificate", self.portolan("status"))
        check(200, wrong + right, hostname="cart.shop")
