"""The 99th percentile of latency while four pods are replaced by cold ones, with and without warm-up, under the stock policies."""

import statistics
import time

from callers import COMMANDS, Clients

PODS, WORKERS, SERVICE_SECONDS, RATE = 4, 2, 0.025, 120
COLD_SECONDS, COLD_SPEED = 10, 1 / 8


class Rollout(Clients):
    def new_pod(self, started):
        def work(_):
            speed = COLD_SPEED + (1 - COLD_SPEED) * min((time.monotonic() - started) / COLD_SECONDS, 1)
            time.sleep(SERVICE_SECONDS / speed)

        pod = self.backend(f"pod{len(self.pods)}", workers=WORKERS)
        pod.work = work
        return pod

    def test_rollout(self):
        fleets, callers, results = {}, [], {kind: [] for kind in COMMANDS}
        for kind in COMMANDS:
            self.policy(kind, loadBalancer={"leastRequest": {"choiceCount": 2}})
            fleets[kind] = [self.new_pod(float("-inf")) for _ in range(PODS)]
            self.publish(fleets[kind], kind)
            callers += self.start([kind], kind)
            callers[-1].rate = RATE
        for warmup in (None, "20s"):
            time.sleep(COLD_SECONDS)
            since = time.monotonic()
            for index in range(PODS):
                for kind, pods in fleets.items():
                    pods[index] = self.new_pod(time.monotonic())
                    self.publish(pods, kind, warmup)
                time.sleep(COLD_SECONDS)
            for caller in callers:
                latencies = [call.took for call in caller.calls if call.sent > since]
                results[caller.kind].append(1000 * statistics.quantiles(latencies, n=100)[-1])
        for kind, (without, warm) in results.items():
            print(f"{kind}: {without:.0f} ms without warm-up, {warm:.0f} ms with it, ratio {warm / without:.2f}")
        self.assert_no_failure(callers)
