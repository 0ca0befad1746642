import base64
import json
import shutil
import time
from concurrent.futures import ThreadPoolExecutor

import grpc
from callers import CALLERS, COMMANDS, PACKAGED, Caller, Clients
from lab import PLANES, PORTOLAN


class Packages(Clients):
    def test_a_silent_connection_to_the_control_plane_is_left_within_6_s(self):
        self.publish([self.backend("old")])
        callers = self.start(PACKAGED)
        time.sleep(3)
        sockets = self.output("ss", "-Htn", "state", "established", "dport", "=", ":7444").splitlines()
        ports = ",".join(line.split()[2].rpartition(":")[2] for line in sockets)
        rules = f"tcp sport {{{ports}}} tcp dport 7444 drop; tcp sport 7444 tcp dport {{{ports}}} drop;"
        self.output("nft", f"table inet fault {{ chain input {{ type filter hook input priority 0; {rules} }}; }}")
        self.addCleanup(self.output, "nft", "delete table inet fault")
        since = time.monotonic()
        self.publish([self.backend("new")])
        for caller in callers:
            with self.subTest(client=caller.kind):
                self.until(lambda caller=caller: self.assertTrue("new" in caller.answers(since)))
                took = min(call.sent for call in caller.calls if call.backend == "new") - since
                print(f"{caller.kind}: {took:.1f} s")
                self.assertTrue(2 < took < 6, took)
        self.assert_no_failure(callers)

    def test_the_injected_ca_and_token_are_used(self):
        claims = base64.urlsafe_b64encode(json.dumps({"exp": int(time.time()) + 3600}).encode()).decode().rstrip("=")
        (self.folder / "token").write_text(f"e30.{claims}.c2ln")
        shutil.copy(self.folder / "certs/ca.pem", self.folder / "ca.crt")
        address, sent = self.relay()
        # A manifest with such a character is printed as JSON.
        self.write("pod.json", {"kind": "Pod", "spec": {"containers": [{"name": "app", "args": ["\u202b"]}]}})
        pod = json.loads(self.output(PORTOLAN, "inject", "--ca=ca.crt", f"--server={address}", "--filename=pod.json"))
        bootstrap = pod["spec"]["containers"][0]["env"][-1]["value"]
        self.publish([self.backend("pod")])
        self.start(PACKAGED, bootstrap=bootstrap.replace("/var/run/secrets/portolan.dev", str(self.folder)))
        self.assertEqual(sent, {f"Bearer e30.{claims}.c2ln"})

    def test_keys_in_the_formats_of_cert_manager_are_read(self):
        self.publish([self.backend("pod")])
        extensions = "-addext subjectAltName=URI:spiffe://lab/client/dev -addext basicConstraints=CA:FALSE"
        for algorithm, option in (("EC", "ec_paramgen_curve:P-256"), ("RSA", "rsa_keygen_bits:2048")):
            for line in (
                f"genpkey -algorithm {algorithm} -pkeyopt {option} -out key.pem",
                "pkey -in key.pem -traditional -out certs/client-key.pem",
                f"req -key key.pem -subj /CN=client -CA certs/ca.pem -CAkey certs/ca-key.pem -out certs/client.pem {extensions}",
            ):
                self.output("openssl", *line.split())
            self.assertIn(f"BEGIN {algorithm} PRIVATE KEY", (self.folder / "certs/client-key.pem").read_text())
            with self.subTest(algorithm):
                self.start(PACKAGED)

    def test_a_certificate_for_another_address_is_refused(self):
        self.publish([self.backend("pod")])
        address, sent = self.relay(certificate="west")
        line = f"bootstrap grpc --topology topology.json --zone east-a --server {address} --tls-ca {self.folder}/certs/ca.pem"
        bootstrap = self.output(PORTOLAN, *line.split())
        for kind in PACKAGED:
            self.addCleanup(Caller(kind, COMMANDS[kind], "cart.shop", bootstrap).stop)
        # These start later, so the others have had time to connect.
        self.start(PACKAGED)
        self.assertEqual(sent, set())

    def relay(self, certificate="east"):
        """A TLS server in front of the control plane, which takes tokens only on Kubernetes, and the tokens sent to it."""
        upstream, address, sent = self.dial(f"{PLANES['east']}:7445"), f"{PLANES['east']}:7446", set()

        class Relay(grpc.GenericRpcHandler):
            def service(self, call):
                sent.add(dict(call.invocation_metadata).get("authorization"))
                forward = upstream.stream_stream(call.method)
                return grpc.stream_stream_rpc_method_handler(lambda requests, _: forward(requests))

        server = grpc.server(ThreadPoolExecutor(16), [Relay()])
        identity = [(self.folder / f"certs/{name}.pem").read_bytes() for name in (f"{certificate}-key", certificate)]
        server.add_secure_port(address, grpc.ssl_server_credentials([identity]))
        server.start()
        self.addCleanup(server.stop, 0)
        return address, sent

    def test_node_refuses_an_unsupported_library(self):
        script = "require('@grpc/grpc-js-xds/package.json').version = '2.0.0'; require('@portolan/grpc').register()"
        error = self.output("node", "--eval", script, check=False, NODE_PATH=f"{CALLERS}/node/node_modules")
        self.assertIn("needs @grpc/grpc-js-xds 1.14.x, but found 2.0.0", error)
