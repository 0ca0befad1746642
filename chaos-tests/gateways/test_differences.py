"""A caller does the same directly, through both gateways and through the forward proxy, and sees the same result."""

import json
import re
import socket
import time

from lab import ENVOYS, PLANES, PROXY, Lab, Stream, begin, call, calls, codes
from pods import service


class Differences(Lab):
    def setUp(self):
        super().setUp()
        self.west = [self.pod("west-a", "one"), self.pod("west-a", "two")]
        self.write("west/all.json", [*service("cart.shop", self.west), *service("slow.shop", self.west)])
        self.write_topology({name: [f"{ENVOYS[f'{name}-a']}:15443"] for name in PLANES})
        # With one Envoy on each side, all callers share one connection.
        self.start_all("--proxy-port=3128", zones=("east-a", "west-a"))

    def test_no_caller_ends_the_calls_of_another(self):
        others = [Stream(channel) for channel in self.callers().values()]

        def gives_up(channel):
            return set().union(*(codes(begin(channel, 0.3, sleep=5) for _ in range(100)) for _ in range(6)))

        def leaves_many_streams(channel):
            watches = [channel.unary_stream("/Echo/Watch")(b"", 30, [("sleep", "30")]) for _ in range(1100)]
            answers = {next(it)[-5:] for it in watches}
            channel.close()
            return answers

        def large_metadata(channel):
            many = {f"key{number}": "" for number in range(120)}
            return codes([begin(channel, **many), begin(channel, large="x" * 70_000), begin(channel, trailer=120_000)])

        def makes_pods_fail(channel):
            return {begin(channel, status="INTERNAL").details() for _ in range(4)}

        for expected, act, name in (
            ({"DEADLINE_EXCEEDED"}, gives_up, "slow.shop"),
            ({b":grpc"}, leaves_many_streams, "slow.shop"),
            ({"OK"}, large_metadata, "cart.shop"),
            ({"as asked"}, makes_pods_fail, "cart.shop"),
        ):
            with self.subTest(act.__name__):
                self.everywhere(expected, act, name)
                self.assertEqual([it.works() for it in others], [True] * 3)
        reckless, careful = self.dial("xds:///cart.shop"), self.dial("xds:///cart.shop")
        calls(reckless, 30, status="UNAVAILABLE")
        self.assertIn(":grpc", call(careful))

    def test_cancellation_half_close_and_policy(self):
        def cancels(channel):
            name = str(id(channel))
            future = begin(channel, sleep=30, id=name)
            self.until(lambda: self.assertTrue(any(pod.calls[name] for pod in self.west)))
            future.cancel()
            self.until(lambda: self.assertTrue(any(name in pod.cancelled for pod in self.west)), seconds=3)
            return channel.stream_unary("/Echo/Count")(iter([b""] * 3), 5)

        def attempts(channel):
            name = f"retried-{id(channel)}"
            return call(channel, status="UNAVAILABLE", id=name), sum(pod.calls[name] for pod in self.west)

        def pods_of_one_key(channel):
            return len({it.result() for it in [begin(channel, sleep=0.5, user="ann") for _ in range(6)]})

        self.everywhere(b"3", cancels)
        self.policy(
            retry={"attempts": 2, "on": ["UNAVAILABLE"]},
            connection={"maxRequests": 8},
            loadBalancer={"type": "RingHash", "ringHash": {"header": "user"}},
        )
        time.sleep(2)
        with self.subTest("retries"):
            self.everywhere(("UNAVAILABLE", 3), attempts)
        with self.subTest("one key"):
            self.everywhere(1, pods_of_one_key)
        with self.subTest("each client has its own limit"):
            # gRPC shares the limit among the channels of one process, so the second client is the proxy.
            clients = list(self.callers().values())[1:]
            self.assertEqual(codes(begin(it, sleep=1) for it in clients for _ in range(6)), {"OK"})

    def test_http1_and_plain_tcp(self):
        self.until(lambda: self.fetch("--proxy", PROXY, "http://cart.shop"))
        for way in (("--connect-to", f"::{self.west[0].address}:9080"), ("--proxy", PROXY)):
            with self.subTest(way[0]):
                self.fetch(*way, "--http1.0", "--header", "cookies: 120", "http://cart.shop")
                text = self.output("curl", "--silent", "--fail", *way, "http://cart.shop/close-when-reused#[1-6]")
                self.assertEqual(text.count('"pod"'), 6)

        with socket.create_connection(PROXY.split(":"), 10) as connection, connection.makefile() as lines:
            connection.sendall(b"CONNECT cart.shop:25 HTTP/1.1\r\nhost: cart.shop:25\r\n\r\n")
            self.assertIn(" 200 ", "".join(iter(lines.readline, "\n")))
            self.assertEqual(lines.readline(), "hello\n")
        dump = json.dumps(json.loads(self.curl(f"{ENVOYS['east-a']}:9901/config_dump?resource=dynamic_listeners")[1]))
        outbound = re.search(r"outbound/(\d+)/west/cart.shop:25", dump)[1]
        for address in ((self.west[0].address, 9025), (ENVOYS["east-a"], outbound)):
            with socket.create_connection(address, 10) as connection, connection.makefile() as lines:
                self.assertEqual(lines.readline(), "hello\n")
                connection.sendall(b"bye")
                connection.shutdown(socket.SHUT_WR)
                self.assertEqual(lines.read(), "BYE")
        self.assertEqual(set(re.findall(r'TcpProxy"[^}]*?"idle_timeout": "(\w+)"', dump)), {"0s"})

    def test_tls_calls_leave_a_pod_that_is_no_longer_listed_and_streams_stay(self):
        self.write("west/all.json", service("cart.shop", self.west[:1]))
        channels = [self.dial("xds:///cart.shop:8443", tls=True, zone=zone) for zone in ("west-a", "east-a")]
        for channel in channels:
            self.expect(channel, "one:tls")
        streams = [Stream(it) for it in channels]
        time.sleep(3)
        self.write("west/all.json", service("cart.shop", self.west[1:]))
        for channel in channels:
            self.until(lambda channel=channel: self.assertEqual(set(calls(channel)), {"two:tls"}), seconds=15)
        self.assertEqual([(it.pod, it.works()) for it in streams], [("one:tls", True)] * 2)

    def test_a_call_counts_once_and_only_metrics_are_served(self):
        channel = self.dial("xds:///cart.shop")
        self.until(lambda: self.assertIn(":grpc", call(channel)))

        def counted():
            calls(channel)
            return [self.metric(f"{at}:7481/metrics", "portolan_service_requests_total") > 0 for at in PLANES.values()]

        self.until(lambda: self.assertEqual((counted()[0], "west-a" in self.portolan("loads cart.shop", "west")), (True, True)))
        self.assertEqual(counted(), [True, False])
        health = f"{ENVOYS['east-a']}:15021"
        self.assertGreater(self.metric(f"{health}/metrics", "envoy_http_downstream_rq_total"), 0)
        for path in ("stats", "config_dump", "metrics/../quitquitquit"):
            self.assertEqual(self.curl("--path-as-is", "--data", "", f"{health}/{path}")[0], 404, path)
