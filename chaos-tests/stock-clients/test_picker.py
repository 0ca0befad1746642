import time
import zipfile
from pathlib import Path

import grpc
from callers import CALLERS, COMMANDS, PACKAGED, Clients

RATE = 100


def share(caller, name, since):
    answers = caller.answers(since)
    return answers.count(name) / len(answers)


def rename_in_grpc_java(old, new, folder):
    """Writes the classes that mention `old` to `folder`, with a name of the same length in its place."""
    for path in Path(CALLERS).glob("java/lib/grpc-*.jar"):
        with zipfile.ZipFile(path) as jar:
            for name in (it for it in jar.namelist() if "/shaded/" not in it and old in jar.read(it)):
                Path(jar.extract(name, folder)).write_bytes(jar.read(name).replace(old, new))


class Picker(Clients):
    def fleet(self, size):
        for number in range(size):
            self.backend(f"pod{number}", workers=32).work = lambda _: time.sleep(0.02)
        self.publish(self.pods)
        callers = self.start(PACKAGED)
        for caller in callers:
            caller.rate = RATE
        time.sleep(3)
        return callers

    def observe(self, after, seconds=5):
        since = time.monotonic() + after
        time.sleep(after + seconds)
        return since

    def test_a_slow_pod_is_avoided_until_a_policy_chooses_another_load_balancer(self):
        callers = self.fleet(3)
        self.pods[0].work = lambda _: time.sleep(0.3)
        since = self.observe(3)
        for caller in callers:
            self.assertLess(share(caller, "pod0", since), 0.03, caller.kind)
        self.policy(loadBalancer={"type": "RoundRobin"})
        since = self.observe(2)
        for caller in callers:
            self.assertGreater(share(caller, "pod0", since), 0.28, caller.kind)
        self.assert_no_failure(callers)

    def test_a_failing_pod_is_avoided_and_the_first_to_recover_from_a_shared_outage_is_not_left_alone(self):
        # Without path health, no library gets outlier detection.
        self.policy(pathHealth="Off")
        callers = self.fleet(6)
        self.pods[0].code = grpc.StatusCode.UNAVAILABLE
        since = self.observe(2, 8)
        for caller in callers:
            self.assertGreater(sum(share(caller, pod.name, since) for pod in self.pods), 0.99, caller.kind)
        for pod in self.pods:
            pod.code = grpc.StatusCode.UNAVAILABLE
        for pods in (self.pods[:1], self.pods[1:]):
            time.sleep(3)
            for pod in pods:
                pod.code = grpc.StatusCode.OK
        since = self.observe(5)
        for caller in callers:
            self.assertLess(share(caller, "pod0", since), 0.4, caller.kind)

    def test_a_library_with_another_interface_uses_its_stock_policy_and_says_so_once(self):
        rename_in_grpc_java(b"getCurrentPicker", b"getRenamedPicker", self.folder / "other")
        leaf = f"require('{CALLERS}/node/node_modules/@grpc/grpc-js').experimental.LeafLoadBalancer"
        (self.folder / "other.js").write_text(f"Object.defineProperty({leaf}, 'length', {{value: 5}})")
        commands = {
            "go": [f"{CALLERS}/go/bin/caller-stock-policy"],
            "java": [*COMMANDS["java"][:-2], f"{self.folder}/other:{COMMANDS['java'][-2]}", COMMANDS["java"][-1]],
            "node": ["node", f"--require={self.folder}/other.js", *COMMANDS["node"][1:]],
        }
        self.commands = {kind: ["sh", "-c", f'exec "$@" 2>{self.folder}/{kind}.log', "-", *it] for kind, it in commands.items()}
        self.backend("large", 9).work = lambda _: time.sleep(0.02)
        callers = self.fleet(1)
        since = self.observe(0)
        for caller in callers:
            # A stock policy follows weights only if the control plane knows that it needs groups.
            self.assertAlmostEqual(share(caller, "large", since), 0.9, delta=0.06, msg=caller.kind)
            self.assertEqual((self.folder / f"{caller.kind}.log").read_text().count("using its stock policy"), 1, caller.kind)
        self.assert_no_failure(callers)
