"""`run.sh benchmark`: the latency that two gateways add, and an Envoy's memory with 1,000 services."""

import re
import statistics
import time
from pathlib import Path

from lab import ENVOYS, Lab, call
from pods import service

SERVICES = 1000


class Benchmark(Lab):
    def memory(self, name):
        return round(int(re.search(r"VmRSS:\s+(\d+)", Path(f"/proc/{self.processes[name].pid}/status").read_text())[1]) / 1024)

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
        channels = [self.dial(f"xds:///s{n}.shop") for n in range(SERVICES)]
        for waiting in [it.unary_unary("/Echo/Call").future(b"", timeout=180, wait_for_ready=True) for it in channels]:
            waiting.result()
        self.until(lambda: self.assertEqual(self.curl(f"{ENVOYS['east-a']}:9901/listeners")[1].count("outbound"), SERVICES))
        print(f"\nMiB: empty {empty}, exporting {self.memory('west-a')}, calling {self.memory('east-a')}")
        print(f"MiB of the exporting control plane: {self.memory('west')}")
