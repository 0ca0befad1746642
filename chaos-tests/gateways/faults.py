"""Network faults, and other slow events, beside open calls. `run.sh faults` runs them in a network namespace of their own."""

import contextlib
import re
import time
from pathlib import Path

from lab import ENVOYS, PLANES, Lab, Stream, begin, call, calls, codes
from pods import service

PINGS = [("grpc.keepalive_time_ms", 2000), ("grpc.http2.ping_timeout_ms", 2000), ("grpc.http2.max_pings_without_data", 0)]


class Faults(Lab):
    def setUp(self):
        super().setUp()
        self.assertEqual(self.output("ip", "-oneline", "link", "show", "up").count("\n"), 1, "run this with `run.sh faults`")
        self.west = [self.pod("west-a", "one"), self.pod("west-a", "two")]
        self.write("west/cart.json", service("cart.shop", self.west))

    @contextlib.contextmanager
    def dropping(self, *matches):
        rules = "".join(f"{it} drop; " for it in matches)
        self.output("nft", f"table inet fault {{ chain input {{ type filter hook input priority 0; {rules}}}; }}")
        try:
            yield
        finally:
            self.output("nft", "delete table inet fault")

    def test_streams_outlast_packet_loss_and_a_busy_link(self):
        self.start_all("--proxy-port=3128")
        callers = self.callers()
        streams = [Stream(channel) for channel in callers.values() for _ in range(4)]
        with self.dropping("tcp dport { 15443, 17080 }", "tcp sport { 15443, 17080 }"):
            time.sleep(3.5)
        self.assertEqual({it.works() for it in streams}, {True})
        callers = self.callers()
        self.addCleanup(self.output, "tc", "qdisc", "del", "dev", "lo", "root")
        for line in (
            "ip link set lo mtu 1500",
            "tc qdisc add dev lo root handle 1: htb",
            "tc class add dev lo parent 1: classid 1:1 htb rate 10mbit",
            "tc qdisc add dev lo parent 1:1 bfifo limit 250000",
            "tc filter add dev lo parent 1: protocol ip u32 match ip dport 15443 0xffff flowid 1:1",
        ):
            self.output(*line.split())
        self.assertEqual(codes(begin(it, 60, b"x" * 3_000_000) for it in callers.values() for _ in range(4)), {"OK"})
        self.assertEqual({it.works() for it in streams}, {True})

    def test_a_silent_pod_ends_its_streams_and_is_left(self):
        self.start_all("--proxy-port=3128")
        callers = self.callers(options=PINGS)
        streams = [next(it for it in iter(lambda c=c: Stream(c), None) if it.pod == "one:grpc") for c in callers.values()]
        with self.dropping(f"ip daddr {self.west[0].address}", f"ip saddr {self.west[0].address}"):
            self.until(lambda: self.assertEqual([it.call.done() for it in streams], [True] * 3), seconds=20)
            self.everywhere({"OK"}, lambda channel: {begin(channel, 1).code().name for _ in range(30)})

    def test_a_silent_envoy_behind_a_load_balancer_is_left_early_and_its_calls_end_late(self):
        balancer = f"{PLANES['west']}0"

        def balance_to(zone):
            rule = f"ip daddr {balancer} dnat to {ENVOYS[zone]};"
            self.output("nft", f"table ip lb; delete table ip lb; table ip lb {{ chain out {{ type nat hook output priority 0; {rule} }}; }}")

        self.write_topology({"east": [f"{ENVOYS['east-a']}:15443"], "west": [f"{balancer}:15443"]})
        self.addCleanup(self.output, "nft", "delete table ip lb")
        balance_to("west-a")
        self.start_all(zones=("east-a", "west-a", "west-b"))
        channel = self.dial("xds:///cart.shop")
        self.expect(channel, "one:grpc", "two:grpc")
        stream = Stream(channel)
        self.assertEqual(codes([begin(channel, body=b"x" * 1_000_000)]), {"OK"})
        # Only the connection of the calls goes silent. That of the health check may lead to another Envoy.
        sockets = re.findall(r":(\d+) +\S+ *\n.*?bytes_sent:(\d+)", self.output("ss", "-Htni", "dst", f"{balancer}:15443"))
        port, _ = max(sockets, key=lambda it: int(it[1]))
        balance_to("west-b")
        with self.dropping(f"tcp sport {port}", f"tcp dport {port}"):
            time.sleep(5)
            self.assertEqual(codes(begin(channel, 1) for _ in range(10)), {"OK"})
            self.assertFalse(stream.call.done())
            self.until(lambda: self.assertTrue(stream.call.done()), seconds=25)
        rules = (Path(__file__).parents[2] / "deploy/helm/portolan/files/rules.yaml").read_text()
        name, label, value = re.search(r'(envoy_\w+)\{(\w+)=~"(.*?)"', rules).groups()
        self.assertGreater(self.metric(f"{ENVOYS['east-a']}:15021/metrics", f'{name}.*{label}="{value}"'), 0)

    def test_a_new_pod_warms_up(self):
        self.start_all("--proxy-port=3128")
        self.policy(loadBalancer={"warmup": {"window": "20s"}})
        callers = self.callers()
        time.sleep(20)
        self.write("west/cart.json", service("cart.shop", [*self.west, self.pod("west-a", "new")]))
        for path, channel in callers.items():
            self.until(lambda channel=channel: self.assertIn("new:grpc", calls(channel, 100)))
            self.assertLess(calls(channel, 200)["new:grpc"], 40, path)

    def test_a_gateway_restarts_without_a_failed_call(self):
        self.start_all()
        channel = self.dial("xds:///cart.shop")
        self.expect(channel, "one:grpc", "two:grpc")
        with self.no_failed_call(channel):
            for zone in ("west-a", "east-a"):
                open_calls = [begin(channel, sleep=3) for _ in range(8)]
                self.curl("--request", "POST", f"{ENVOYS[zone]}:9901/healthcheck/fail")
                time.sleep(7)
                self.kill(zone)
                self.start_gateway(zone)
                self.assertEqual(codes(open_calls), {"OK"})

    def test_a_removed_cluster_loses_its_calls_and_another_change_ends_none(self):
        self.start_all()
        channels = [self.dial("xds:///cart.shop"), self.dial("xds:///cart.shop:8443", tls=True)]
        for channel in channels:
            self.until(lambda channel=channel: self.assertTrue(all(":" in it for it in calls(channel))))
        streams = [Stream(it) for it in channels]
        text = (self.folder / "topology.json").read_text()
        north = '{"name": "north", "zones": ["north-a"], "clusters": [{"name": "north", "controlPlane": {"address": "127.0.0.2"}}]}'
        (self.folder / "topology.json").write_text(text.replace('"regions": [', f'"regions": [{north}, '))
        time.sleep(25)
        self.assertIn("north", self.portolan("status", "west"))
        self.assertEqual([it.works() for it in streams], [True, True])
        # East does not cooperate.
        self.kill("east")
        (self.folder / "topology.json").write_text(text.replace("east", "south"))
        self.until(lambda: self.assertEqual([it.works() for it in streams], [False, False]), seconds=30)
        self.assertEqual([call(it) for it in channels], ["UNAVAILABLE"] * 2)
