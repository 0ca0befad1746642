"""`run.sh benchmark`: the latency that two gateways add, and an Envoy's memory with 1,000 services."""

import queue
import re
import statistics
import time
from pathlib import Path

from lab import ENVOYS, PLANES, Lab, call
from pods import service

SERVICES = 1000


def field(number, text):
    """A protobuf field of under 128 ASCII characters."""
    return chr(number << 3 | 2) + chr(len(text)) + text


class Benchmark(Lab):
    def memory(self, name):
        return round(int(re.search(r"VmRSS:\s+(\d+)", Path(f"/proc/{self.processes[name].pid}/status").read_text())[1]) / 1024)

    def subscribe(self, names):
        """Asks for all endpoints in one request. With a channel for each name, grpcio would take minutes."""
        kind = "type.googleapis.com/envoy.config.endpoint.v3.ClusterLoadAssignment"
        requests = queue.Queue()
        requests.put((field(2, field(1, "benchmark")) + "".join(field(3, it) for it in names) + field(4, kind)).encode())
        self.addCleanup(requests.put, None)
        method = "/envoy.service.discovery.v3.AggregatedDiscoveryService/StreamAggregatedResources"
        self.responses = self.dial(f"{PLANES['east']}:7445").stream_stream(method)(iter(requests.get, None))

    def test_latency(self):
        self.write("east/near.json", service("near.shop", [self.pod("east-a")]))
        self.write("west/far.json", service("far.shop", [self.pod("west-a")]))
        self.start_all()
        paths = {"east-a:grpc": (self.dial("xds:///near.shop"), []), "west-a:grpc": (self.dial("xds:///far.shop"), [])}
        for _ in range(5000):
            for answer, (channel, times) in paths.items():
                began = time.perf_counter()
                self.assertEqual(call(channel), answer)
                times.append(1000 * (time.perf_counter() - began))
        for name, (_, times) in zip(("direct", "through gateways"), paths.values(), strict=True):
            print(f"\n{name}: median {statistics.median(times):.2f} ms, p99 {statistics.quantiles(times, n=100)[-1]:.2f} ms")

    def test_memory(self):
        self.start_all()
        empty, pods = self.memory("west-a"), [self.pod(f"west-{zone}") for zone in "ab" * 5]
        self.write("west/all.json", [it for n in range(SERVICES) for it in service(f"s{n}.shop", pods, ["grpc"])])
        self.expect(self.dial(f"xds:///s{SERVICES - 1}.shop"), "west-a:grpc", "west-b:grpc")
        self.subscribe([f"s{n}.shop:8080" for n in range(SERVICES)])
        self.until(lambda: self.assertEqual(self.curl(f"{ENVOYS['east-a']}:9901/listeners")[1].count("outbound"), SERVICES))
        print(f"\nMiB: empty {empty}, exporting {self.memory('west-a')}, calling {self.memory('east-a')}")
        print(f"MiB of the exporting control plane: {self.memory('west')}")
