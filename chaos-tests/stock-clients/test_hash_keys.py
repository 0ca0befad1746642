import grpc
from callers import Clients
from lab import PROXY
from pods import service


class HashKeys(Clients):
    def write_topology(self, gateways, network=None):
        super().write_topology({}, "flat")

    def replace_pods(self, order):
        """Gives the same three Pods in each cluster new addresses, in this order."""
        for pod in self.pods:
            pod.code = grpc.StatusCode.NOT_FOUND
        for cluster in ("east", "west"):
            objects = service("cart.shop", [self.backend(f"{cluster}{it}", zone=f"{cluster}-a") for it in order], ["grpc"])
            for endpoint, number in zip(objects[1]["endpoints"], order):
                endpoint["hostname"] = f"cart-{number}"
            self.write(f"{cluster}/cart.json", objects)

    def owners(self, channel):
        call = channel.unary_unary("/portolan.chaos.v1.Echo/Call")
        try:
            first, second = ([call(b"", 5, [("user", str(key))]) for key in range(200)] for _ in range(2))
        except grpc.RpcError as error:
            self.fail(error)
        self.assertTrue(first == second and len(set(first)) == 6, set(first))
        return first

    def kept(self, key):
        """How many of 200 keys stay with their Pod, in grpcio and in Envoy."""
        weights = [{"cluster": it, "weight": 1} for it in ("east", "west")]
        ring = {"type": "RingHash", "ringHash": {"header": "user"}}
        self.policy(endpointHashKey=key, loadBalancer=ring, locality={"clusterWeights": weights})
        channels, owners = [self.dial("xds:///cart.shop"), self.dial(PROXY, options=[("grpc.default_authority", "cart.shop:8080")])], []
        for order in ((0, 1, 2), (2, 0, 1)):
            self.replace_pods(order)
            owners.append(self.until(lambda: [self.owners(it) for it in channels]))
        return [sum(before == after for before, after in zip(*client)) for client in zip(*owners)]

    def test_keys_stay_with_the_pods_of_both_clusters_only_by_hostname(self):
        self.start_gateway("east-a", "--proxy-port=3128")
        self.assertLess(max(self.kept("Address")), 100)
        self.assertEqual(self.kept("Hostname"), [200, 200])
