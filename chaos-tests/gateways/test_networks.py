"""Calls between networks, through network gateways and hand-written ones."""

import json
import shutil
import signal
import ssl
import time
from datetime import UTC, datetime, timedelta

from lab import ENVOYS, PLANES, ZONES, Lab, Stream, call, calls
from pods import gateway_object, service

WEST = ("west-a:grpc", "west-b:grpc")
TO_CART = [{"backendRefs": [{"name": "cart", "port": 8080}]}]
LISTENERS = [{"name": "calls", "port": 15443, "protocol": "HTTP"}]
EDGE = gateway_object("Gateway", "edge", gatewayClassName="portolan", listeners=LISTENERS, addresses=[{"value": ENVOYS["west-a"]}])


class Networks(Lab):
    def setUp(self):
        super().setUp()
        self.west = [self.pod("west-a"), self.pod("west-b")]
        self.write("west/cart.json", service("cart.shop", self.west))

    def test_every_name_and_port_crosses(self):
        self.write("west/stock.json", service("stock.shop", self.west, offset=100))
        self.write("east/stock.json", service("stock.shop", []))
        self.start_all()
        for name in ("cart.shop", "cart", "cart.shop.", "cart.shop.svc.clusterset.local:8080", "stock.shop:8080"):
            self.assertEqual(set(calls(self.dial(f"xds:///{name}"))), set(WEST), name)
        forged = {"x-portolan-destination": "cart.shop:8080"}
        self.assertEqual(set(calls(self.dial("xds:///cart.shop:8081"), **forged)), {"west-a:admin", "west-b:admin"})
        self.assertRegex(call(self.dial("xds:///cart.shop:8443", tls=True)), "west-.:tls")
        self.assertEqual(json.loads(self.portolan("status -o json")).get("problems", []), [])

    def test_drains_policy_and_demand_apply_behind_the_gateway(self):
        self.write("east/cart.json", service("cart.shop", [self.pod("east-a")]))
        self.start_all()
        self.policy(locality={"failback": {"holdDown": "0s", "ramp": "0s"}})
        channel = self.dial("xds:///cart.shop")
        with self.no_failed_call(channel):
            self.portolan("drain cluster=east --reason test --over 0s")
            self.expect(channel, *WEST)
            self.portolan("drain zone=west-a --reason test --over 0s --restore-over 0s --wait")
            self.assertEqual(set(calls(channel)), {"west-b:grpc"})
            answer = json.loads(self.portolan("what-if --demand 2x --service cart.shop -o json", "west"))
            self.assertEqual({flow["source"]["cluster"] for flow in answer["cases"][0]["services"][0]["flows"]}, {"east"})
            self.portolan("undrain zone=west-a")
            self.expect(channel, *WEST)
        self.policy(loadBalancer={"type": "RingHash", "ringHash": {"header": "user"}})
        self.until(lambda: self.assertEqual([len(calls(channel, 20, user=user)) for user in "abcd"], [1] * 4))
        self.policy(stayWithin="Cluster")
        self.expect(channel, "east-a:grpc")

    def test_only_gateways_of_the_topology_reach_only_exported_services(self):
        labels = {"portolan.dev/export": "false"}
        private = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "vault", "labels": labels}}
        self.write("west/vault.json", [private, *service("keys.vault", self.west)])
        self.write("east/stock.json", service("stock.shop", [self.pod("east-a")]))
        self.write("west/stock.json", service("stock.shop", []))
        self.start_all("--proxy-port=3128")
        shutil.copytree(self.folder / "certs", self.folder / "other")
        (self.folder / "other.json").write_text((self.folder / "topology.json").read_text().replace("east", "north"))
        self.issue("other", "other.json")
        self.issue("foreign")

        def status(identity, destination):
            files = ["--cert", f"{identity}.pem", "--key", f"{identity}-key.pem"] if identity else []
            header = f"x-portolan-destination: {destination}"
            return self.curl("--insecure", *files, "--header", header, f"https://{ENVOYS['west-a']}:15443")[0]

        self.fetch("--proxy", f"{ENVOYS['west-a']}:3128", "http://keys.vault.svc.cluster.local")
        destinations = ("cart.shop:80", "keys.vault:80", "stock.shop:80")
        self.assertEqual([status("certs/east.gateway", it) for it in destinations], [200, 503, 503])
        for identity in (None, "certs/client", "certs/east", "other/north.gateway", "foreign/east.gateway"):
            self.assertEqual(status(identity, "cart.shop:80"), 0, identity)

        self.kill("east-b")
        self.start_envoy("east-b", "client", f"--network-gateway={ENVOYS['east-b']}")
        self.until(lambda: self.assertIn("spiffe://lab/network-gateway/east", (self.folder / "east-b.log").read_text()))

    def test_rotation_restarts_and_new_services_fail_no_call(self):
        self.start_all()
        channel = self.dial("xds:///cart.shop")
        stream = Stream(channel)
        with self.no_failed_call(channel):
            shutil.copytree(self.folder / "certs", self.folder / "renewed")
            self.issue("renewed")
            for file in self.folder.glob("renewed/*.gateway*"):
                file.rename(self.folder / "certs" / file.name)
            for zone in ZONES:
                new = (self.folder / f"certs/{zone[:4]}.gateway.pem").read_text()
                self.until(lambda at=(ENVOYS[zone], 15443), new=new: self.assertEqual(ssl.get_server_certificate(at), new))
            for cluster in PLANES:
                self.kill(cluster)
            self.expect(channel, *WEST)
            shutil.rmtree(self.folder / "data-west")
            for cluster in PLANES:
                self.start_plane(cluster)
            self.write("west/stock.json", service("stock.shop", self.west))
            self.expect(self.dial("xds:///stock.shop"), *WEST)
        self.assertTrue(stream.works())

    def test_clients_leave_the_envoy_of_a_drained_zone(self):
        self.start_all()
        channel = self.dial("xds:///cart.shop")

        def used():
            def counts():
                return [self.metric(f"{ENVOYS[it]}:9901/stats", "http.outbound.downstream_rq_total") for it in ZONES[:2]]

            before = counts()
            self.assertEqual(set(calls(channel)), set(WEST))
            return [now > earlier for now, earlier in zip(counts(), before, strict=True)]

        def expect(*expected):
            self.until(lambda: self.assertEqual(used(), list(expected)), seconds=10)

        for local in ("", "--local"):
            self.portolan(f"drain zone=east-a --reason test --over 0s {local}")
            expect(False, True)
            self.portolan(f"undrain zone=east-a {local}")
            expect(True, True)
        start, end = ((datetime.now(UTC) + timedelta(seconds=it)).isoformat() for it in (3, 9))
        spec = {"scope": {"zone": "east-b"}, "reason": "test", "startTime": start, "endTime": end}
        self.write("drain.json", {"apiVersion": "portolan.dev/v1alpha1", "kind": "Drain", "metadata": {"name": "later"}, "spec": spec})
        self.portolan("policy apply -f drain.json")
        expect(True, False)
        expect(True, True)

    def test_the_backends_of_a_split_inherit_a_drain_behind_the_gateway(self):
        parent = {"group": "", "kind": "Service", "name": "shop"}
        backends = [{"name": name, "port": 8080, "weight": weight} for name, weight in (("cart", 3), ("cart-canary", 1))]
        route = gateway_object("GRPCRoute", "shop", parentRefs=[parent], rules=[{"backendRefs": backends}])
        self.write("east/shop.json", [route, *(it for name in ("shop", "cart", "cart-canary") for it in service(f"{name}.shop", []))])
        self.write("west/cart.json", service("cart.shop", self.west, offset=100))
        self.write("west/canary.json", service("cart-canary.shop", [self.pod(it, f"canary-{it}") for it in ZONES[2:]]))
        self.start_plane("east")
        self.start_replicas("west")
        for zone in ZONES:
            self.start_gateway(zone)
        routed, direct = self.dial("xds:///shop.shop"), self.dial("xds:///cart.shop")
        self.expect(routed, *WEST, *(f"canary-{it}" for it in WEST))
        with self.no_failed_call(routed):
            self.portolan("drain zone=west-a --service shop.shop --reason test --over 0s --force --wait")
        self.assertEqual((set(calls(routed)), set(calls(direct))), ({"west-b:grpc", "canary-west-b:grpc"}, set(WEST)))

    def test_two_replicas_move_from_a_hand_written_gateway(self):
        self.write_topology({"west": [f"{ENVOYS['west-a']}:15443"]})
        route = gateway_object("GRPCRoute", "cart", parentRefs=[{"name": "edge"}], rules=TO_CART)
        self.write("west/edge.json", [EDGE, route])
        self.start_plane("east")
        self.start_replicas("west")
        self.start_envoy("west-a", "client", "--gateway=shop/edge")
        channel = self.dial("xds:///cart.shop")
        self.expect(channel, "west-a:grpc")
        for zone in ("east-a", "west-b"):
            self.start_gateway(zone)
        self.write_topology({"west": [f"{ENVOYS['west-b']}:15443"]})
        self.expect(channel, *WEST)
        with self.no_failed_call(channel):
            self.kill("west-a")
            self.kill("west-second")
            self.write("west/stock.json", service("stock.shop", self.west))
            self.expect(self.dial("xds:///stock.shop"), *WEST)

    def test_certificates_with_p384_keys_work(self):
        for name in (*PLANES, *(f"{cluster}.gateway" for cluster in PLANES)):
            shown = self.output("openssl", "x509", "-in", f"certs/{name}.pem", "-noout", "-ext", "subjectAltName")
            alt_names = shown.splitlines()[1].replace("IP Address", "IP").replace(" ", "")
            line = f"openssl req -x509 -noenc -newkey ec -pkeyopt ec_paramgen_curve:P-384 -subj /CN={name}"
            line += f" -CA certs/ca.pem -CAkey certs/ca-key.pem -out certs/{name}.pem -keyout certs/{name}-key.pem"
            self.output(*f"{line} -addext basicConstraints=CA:FALSE -addext subjectAltName={alt_names}".split())
        self.start_all()
        self.expect(self.dial("xds:///cart.shop"), *WEST)

    def test_the_workloads_ca_cannot_issue_a_gateways_identity(self):
        self.issue("workloads")
        for suffix in (".pem", "-key.pem"):
            shutil.copy(self.folder / f"workloads/east.gateway{suffix}", self.folder / f"certs/forged{suffix}")
        self.start_plane("east", "--xds-client-ca=workloads/ca.pem")
        self.start_envoy("east-b", "forged", f"--network-gateway={ENVOYS['east-b']}")
        self.start_gateway("east-a")
        self.until(lambda: self.assertEqual(self.curl(f"{ENVOYS['east-a']}:15021/ready")[0], 200))
        self.until(lambda: self.assertIn("TLS", (self.folder / "east-b.log").read_text()))
        self.assertEqual(self.curl(f"{ENVOYS['east-b']}:15021/ready")[0], 0)

    def test_an_ingress_on_the_same_port_is_not_taken_for_the_gateway(self):
        address = ENVOYS["west-b"]
        self.write_topology({"west": [f"{ENVOYS['west-a']}:15443"]})
        listeners = [{"name": "web", "port": 15443, "protocol": "HTTP"}]
        self.write("west/edge.json", gateway_object("Gateway", "edge", gatewayClassName="portolan", listeners=listeners, addresses=[{"value": address}]))
        for cluster in PLANES:
            self.start_plane(cluster)
        self.start_envoy("west-b", "client", "--gateway=shop/edge")
        self.until(lambda: self.assertIn("port 8080 cannot fail over to west", self.portolan("status")))
        for zone in ("east-a", "west-a"):
            self.start_gateway(zone)
        self.expect(self.dial("xds:///cart.shop"), *WEST)

    def test_dead_gateways_are_left_and_reported(self):
        self.write("east/stock.json", service("stock.shop", [self.pod("east-a")]))
        self.write("west/stock.json", service("stock.shop", self.west))
        self.start_all()
        channel = self.dial("xds:///cart.shop")
        for zone in ("east-a", "west-a"):
            self.expect(channel, *WEST)
            self.kill(zone)
            self.until(lambda: self.assertEqual(set(calls(channel)), set(WEST)), seconds=5)
        self.kill("west-b")
        reason = "no network gateway of east reaches that of west"
        self.until(lambda: self.assertIn(reason, self.portolan("status")))
        self.assertIn(reason, self.portolan("what-if --lose cluster=east", check=False))
        self.assertIn(reason, self.portolan("drain cluster=east --reason test", check=False))
        self.start_gateway("west-a")
        self.expect(channel, *WEST)
        self.until(lambda: self.assertNotIn(reason, self.portolan("status")))

    def test_a_frozen_envoy_of_a_hand_written_gateway_is_left_out(self):
        zones = ("west-a", "west-b")
        self.write_topology({"west": [f"{ENVOYS[zone]}:15443" for zone in zones]})
        self.write("west/cart.json", service("cart.shop", [self.pod("west-a")]))
        self.write("east/cart.json", [])
        objects = []
        for zone in zones:
            spec = EDGE["spec"] | {"addresses": [{"value": ENVOYS[zone]}]}
            objects.append(gateway_object("Gateway", zone, **spec))
            objects.append(gateway_object("GRPCRoute", zone, parentRefs=[{"name": zone}], rules=TO_CART))
        self.write("west/edge.json", objects)
        for cluster in PLANES:
            self.start_plane(cluster)
        for zone in zones:
            self.start_envoy(zone, "client", f"--gateway=shop/{zone}")
        channel, frozen = self.dial("xds:///cart.shop"), f"{ENVOYS['west-b']}:15443"
        self.expect(channel, "west-a:grpc")
        self.until(lambda: self.assertTrue(self.metric(f"{ENVOYS['west-b']}:9901/stats", r"listener\.127.*\.downstream_cx_destroy:")))

        self.processes["west-b"].send_signal(signal.SIGSTOP)
        self.until(lambda: self.assertIn(f"at {frozen} does not answer", self.portolan("status")), 15)
        self.assertNotIn(frozen, self.portolan("endpoints cart.shop"))
        with self.no_failed_call(channel):
            time.sleep(2)
            self.processes["west-b"].send_signal(signal.SIGCONT)
            self.until(lambda: self.assertIn(frozen, self.portolan("endpoints cart.shop")))
        self.assertNotIn("gateway_silent", self.portolan("status -o json"))

    def test_a_hand_written_gateway_is_used_for_what_it_routes(self):
        self.write_topology({"west": [f"{ENVOYS['west-a']}:15443"]})
        self.write("east/cart.json", service("cart.shop", [self.pod("east-a")]))
        self.write("west/edge.json", EDGE)
        for cluster in PLANES:
            self.start_plane(cluster)
        self.policy(locality={"failback": {"holdDown": "0s", "ramp": "0s"}})
        self.assertIn("assumed to admit every service", self.portolan("status"))
        self.start_envoy("west-a", "client", "--gateway=shop/edge")
        self.until(lambda: self.assertIn("port 8080 cannot fail over to west", self.portolan("status")))
        self.assertIn("not drained", self.portolan("what-if --drain cluster=east --service cart.shop", check=False))
        drain = "drain cluster=east --reason test --over 0s"
        self.assertIn("the gateways of west have no route for it", self.portolan(drain, check=False))

        channel = self.dial("xds:///cart.shop")
        with self.no_failed_call(channel):
            self.portolan(f"{drain} --force")
            self.expect(channel, "east-a:grpc")
            self.write("west/route.json", gateway_object("GRPCRoute", "cart", parentRefs=[{"name": "edge"}], rules=TO_CART))
            self.expect(channel, "west-a:grpc")
        self.expect(self.dial("xds:///cart.shop:8081"), "east-a:admin")

        short, note = self.dial("xds:///cart"), "only when dialed as cart.shop"
        self.expect(short, "west-a:grpc")
        route = gateway_object("GRPCRoute", "cart", parentRefs=[{"name": "edge"}], hostnames=["cart.shop"], rules=TO_CART)
        self.write("west/route.json", route)
        self.expect(short, "east-a:grpc")
        self.expect(channel, "west-a:grpc")
        self.until(lambda: self.assertIn(note, self.portolan("status")))
        self.assertIn(note, self.portolan("what-if --lose cluster=east --service cart.shop", check=False))
        for dialed, cluster in (("cart", "east"), ("cart.shop:8080", "west")):
            plan = json.loads(self.portolan(f"explain cart.shop --from east-a --dialed {dialed} -o json"))["plan"]
            self.assertEqual({it["locality"]["cluster"] for it in plan["priorities"][0]}, {cluster})
        self.write("east/cart.json", service("cart.shop", self.pods[2:], ports=["grpc"]))
        unmatched = "dials a name that a gateway's routes do not match"
        with self.no_failed_call(short):
            self.until(lambda: self.assertIn(unmatched, self.portolan("policy get Drain/cluster-east -o json")))
            self.assertIn("no endpoints", self.portolan("what-if --lose cluster=east --service cart.shop", check=False))
            question = "what-if --demand 2x --service cart.shop"
            self.until(lambda: self.assertIn("ask east about its clients", self.portolan(question, "west", check=False)))
            self.portolan("undrain cluster=east")
            self.assertIn(unmatched, self.portolan(drain, check=False))
