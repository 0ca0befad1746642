"""The forward proxy, for callers without xDS."""

import json
import socket
import sys

import grpc
from lab import BLOCK, ENVOYS, PLANES, PROXY, Lab
from pods import gateway_object, service

PYTHON = "import sys, urllib.request; print(urllib.request.urlopen(sys.argv[1]).read().decode())"
CALLERS = (["curl", "--silent"], [sys.executable, "-c", PYTHON], ["get"])


class Proxy(Lab):
    def setUp(self):
        super().setUp()
        self.east = [self.pod("east-a"), self.pod("east-b")]
        self.write("east/cart.json", service("cart.shop", self.east))
        self.write("west/cart.json", service("cart.shop", [self.pod("west-a")]))
        self.start_all("--proxy-port=3128")

    def answers(self):
        bodies = (self.output(*caller, "http://cart.shop/", http_proxy=f"http://{PROXY}") for caller in CALLERS * 3)
        return {json.loads(body)["pod"] for body in bodies}

    def test_curl_python_and_go_stay_in_their_zone_and_fail_over(self):
        channel = grpc.insecure_channel(PROXY, [("grpc.default_authority", "cart.shop:8080")])
        self.addCleanup(channel.close)
        self.assertEqual(self.answers(), {"east-a"})
        self.expect(channel, "east-a:grpc")

        def calls_are_reported():
            # Envoy may discard the calls from a cluster's first report interval, so they must continue.
            self.assertEqual(self.answers(), {"east-a"})
            self.assertIn("east-a", self.portolan("loads cart.shop"))

        self.until(calls_are_reported)
        self.east[0].stop()
        self.assertEqual(self.answers(), {"east-b"})
        for pod in self.east:
            pod.ready = False
        self.write("east/cart.json", service("cart.shop", self.east))
        self.expect(channel, "west-a:grpc")
        self.assertEqual(self.answers(), {"west-a"})
        seen = self.fetch("--proxy", PROXY, "--data", "body", "http://cart.shop/a//b?c")
        self.assertEqual((seen["path"], seen["bytes"], seen["headers"]["host"]), ("/a//b?c", 4, "cart.shop"))
        self.assertFalse([name for name in seen["headers"] if "portolan" in name or "envoy" in name])
        self.assertEqual(self.curl("--proxy", PROXY, "http://cart.shop.svc.cluster.local")[0], 503)

    def test_pod_names_tunnels_and_refusals(self):
        for url, pod in (("east-b.cart.shop.svc.cluster.local", "east-b"), ("east-b.cart.shop:9080", "east-b"), ("cart.shop:9080", "east")):
            self.assertIn(pod, self.fetch("--proxy", PROXY, f"http://{url}")["pod"], url)
        self.assertIn("X-CaSe", self.fetch("--proxy", PROXY, "--header", "X-CaSe: 1", "http://cart.shop")["names"])
        for is_remote in (False, True):
            for flags in (("--proxytunnel", "http://cart.shop"), ("--cacert", "app.crt", "https://cart.shop")):
                pod = "west-a" if is_remote else "east-a"
                self.until(lambda flags=flags, pod=pod: self.assertEqual(self.fetch("--proxy", PROXY, *flags)["pod"], pod))
            self.portolan("drain cluster=east --reason test --over 0s")
        for line in (f"CONNECT {self.east[0].address}:9080", "CONNECT cart.shop:81", "GET http://gone.cart.shop.svc/"):
            with socket.create_connection(PROXY.split(":"), 5) as connection:
                connection.sendall(f"{line} HTTP/1.1\r\nhost: cart.shop\r\nconnection: close\r\n\r\n".encode())
                self.assertRegex(connection.makefile().read(), "(?s)502.*serves only known services", line)

    def test_it_listens_at_every_address_of_its_pod(self):
        self.kill("east-b")
        other = f"{BLOCK}.50"
        node = json.dumps({"node": {"metadata": {"portolan.dev/addresses": f"{ENVOYS['east-b']},{other}"}}})
        self.spawn("east-b", *self.processes["east-b"].args, "--config-yaml", node)
        self.until(lambda: self.fetch("--proxy", f"{other}:3128", "http://cart.shop"))
        socket.create_connection((other, 15443), 5).close()

    def test_the_environment_of_the_manual_leaves_xds_calls_alone(self):
        server = {"server_uri": f"{PLANES['east']}:7445", "channel_creds": [{"type": "insecure"}]}
        bootstrap = json.dumps({"xds_servers": [server], "node": {"id": "both", "locality": {"zone": "east-a"}}})
        program = f"{PYTHON}; import grpc; print(grpc.insecure_channel('xds:///cart.shop').unary_unary('/Echo/Call')(b'', 9))"
        proxies = {"http_proxy": f"http://{PROXY}", "https_proxy": f"http://{PROXY}", "grpc_proxy": ""}
        text = self.output(sys.executable, "-c", program, "http://cart.shop", GRPC_XDS_BOOTSTRAP_CONFIG=bootstrap, **proxies)
        self.assertRegex(text, '(?s)"pod": "east-a".*east-a:grpc')

    def test_it_follows_routes_and_reaches_only_known_services(self):
        self.assertEqual(self.fetch("--proxy", PROXY, "--data", "first", "http://cart.shop")["bytes"], 5)
        for host in (f"{self.east[0].address}:9080", "cart.shop:81", "stock.shop"):
            self.assertEqual(self.curl("--proxy", PROXY, f"http://{host}")[0], 502, host)
        self.write("west/stock.json", service("stock.shop", [self.pod("west-b")]))
        self.until(lambda: self.fetch("--proxy", PROXY, "http://stock.shop"))

        rules = [{"backendRefs": [{"name": "cart", "port": 80}, {"name": "canary", "port": 80}]}]
        route = gateway_object("HTTPRoute", "cart", parentRefs=[{"group": "", "kind": "Service", "name": "cart"}], rules=rules)
        self.write("east/route.json", [route, *service("canary.shop", [self.pod("east-a", "canary")])])
        self.until(lambda: self.assertEqual(self.answers(), {"east-a", "canary"}))
        self.portolan("drain cluster=east --reason test --over 0s")
        self.until(lambda: self.assertEqual(self.answers(), {"west-a"}))
