import json
import time
from pathlib import Path

from callers import CALLERS, Clients
from lab import PLANES, PORTOLAN

RATE = 120


def load(callers):
    for caller in callers:
        caller.rate = RATE
    time.sleep(3)


class Shares(Clients):
    has_groups = False

    def test_weights_apply_and_their_load_reports_are_merged(self):
        self.publish([self.backend("large", 17), self.backend("medium", 2), self.backend("small")])
        for pod in self.pods:
            # Otherwise latency is only the scheduler's noise, which the picker would follow.
            pod.work = lambda _: time.sleep(0.005)
        load(callers := self.start())
        since = time.monotonic()
        time.sleep(18)
        for caller in callers:
            answers = caller.answers(since)
            for pod in self.pods:
                with self.subTest(client=caller.kind, pod=pod.name):
                    self.assertAlmostEqual(answers.count(pod.name) / len(answers), pod.weight / 20, delta=0.03)
        [reported] = json.loads(self.portolan("loads cart.shop -o json"))["loads"]
        self.assertAlmostEqual(reported["total"]["requestsPerSecond"] / RATE, len(callers), delta=0.5)
        self.assert_no_failure(callers)

    def test_a_new_pod_follows_its_ramp_and_disturbs_no_call_or_connection(self):
        old, new, window = self.backend("old"), self.backend("new"), 24
        self.addCleanup((release := new.hold_first_calls()).set)
        if not self.has_groups:
            # An open call must survive a change of group. The picker has no groups, and rightly takes that call for load.
            release.set()
        self.publish([old], warmup=f"{window}s")
        # The pods that a control plane finds at its start are warm.
        self.kill("east")
        self.start_plane("east")
        load(callers := self.start())
        connections = set(old.connections)
        self.publish([old, new], warmup=f"{window}s")
        since = time.monotonic()
        time.sleep(window + 6)
        self.assertEqual(len(new.held), len(callers))
        release.set()
        time.sleep(1)
        for caller in callers:
            for start in range(0, window + 6, 6):
                ramp = [min(max((start + 0.5 + second) / window, 0.1), 1) for second in range(6)]
                expected = sum(it / (1 + it) for it in ramp) / len(ramp)
                answers = caller.answers(since + start, since + start + 6)
                ratio = answers.count("new") / len(answers) / expected
                with self.subTest(client=caller.kind, start=start):
                    self.assertTrue(0.3 < ratio <= 1.5, ratio)
            if self.has_groups:
                self.assertGreater(max(call.took for call in caller.calls), window)
        self.assertEqual(old.connections, connections)
        self.assert_no_failure(callers)

    def test_calls_stay_in_a_zone_whose_pods_all_change_their_group_and_leave_when_they_stop(self):
        standby, current = self.backend("standby", zone="east-b"), self.backend("first")
        self.publish([current, standby], warmup="2s")
        load(callers := self.start())
        for weight in (1, 3, 1, 3):
            current = self.backend(f"pod{len(self.pods)}", weight)
            self.publish([current, standby], warmup="2s")
            time.sleep(3)
        self.assert_no_failure(callers)
        for caller in callers:
            self.assertEqual(set(caller.answers(0)), {pod.name for pod in self.pods} - {"standby"}, caller.kind)
        self.kill("east")
        current.server.stop(0)
        since = time.monotonic() + 2
        time.sleep(3)
        for caller in callers:
            self.assertEqual(set(caller.answers(since)), {"standby"}, caller.kind)

    def test_an_open_call_counts_until_it_ends_although_nothing_else_happens_in_its_zone(self):
        left, other = self.backend("left"), self.backend("other", zone="east-b")
        self.addCleanup((release := left.hold_first_calls()).set)
        self.publish([left, other])
        self.start(["node"])
        self.publish([other])

        def open_calls():
            loads = json.loads(self.portolan("loads cart.shop -o json"))["loads"]
            return sum(it["total"]["inProgress"] for it in loads if it["upstream"]["zone"] == "east-a")

        time.sleep(5)
        self.assertEqual(open_calls(), 1)
        release.set()
        self.until(lambda: self.assertEqual(open_calls(), 0))


class SharesWithStockPolicies(Shares):
    """The same with groups, which the libraries also get without a package."""

    has_groups = True

    def setUp(self):
        super().setUp()
        self.policy(loadBalancer={"leastRequest": {"choiceCount": 2}})


class NodeWithoutThePackage(Clients):
    def test_a_short_ramp_makes_it_reconnect_about_once_a_second(self):
        program = Path(__file__).parent / "../interop/clients/node/caller.js"
        self.commands = {"node": ["env", f"NODE_PATH={CALLERS}/node/node_modules", "node", str(program)]}
        drained, other = self.backend("drained"), self.backend("other", zone="east-b")
        self.publish([drained, other])
        plaintext = f"bootstrap grpc --topology topology.json --zone east-a --server {PLANES['east']}:7445 --plaintext"
        load(callers := self.start(["node"], bootstrap=self.output(PORTOLAN, *plaintext.split())))
        self.until(lambda: self.portolan("drain zone=east-a --reason test --over 4s"))
        time.sleep(7)
        self.assertEqual(set(callers[0].answers(time.monotonic() - 1)), {"other"})
        # The ramp has 20 steps. Its start and its end also change the priorities.
        self.assertTrue(3 <= len(other.connections) <= 8, len(other.connections))
        self.assert_no_failure(callers)
