"""The part of an API server that elects a cluster's publisher: one Lease."""

import json
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        self.answer(self.server.lease, 404, "NotFound")

    def do_PUT(self):
        sent = json.loads(self.rfile.read(int(self.headers["content-length"])))
        current = self.server.lease and self.server.lease["metadata"]["resourceVersion"]
        is_current = sent["metadata"].get("resourceVersion") == current
        if is_current:
            sent["metadata"]["resourceVersion"] = str(int(current or 0) + 1)
            self.server.lease = sent
        self.answer(is_current and sent, 409, "Conflict")

    do_POST = do_PUT

    def answer(self, lease, code, reason):
        self.send_response(200 if lease else code)
        self.end_headers()
        self.wfile.write(json.dumps(lease or {"status": "Failure", "code": code, "reason": reason, "message": reason}).encode())

    def log_message(self, *_):
        pass


class LeaseServer(HTTPServer):
    lease = None

    def __init__(self, host):
        super().__init__((host, 0), Handler)
        threading.Thread(target=self.serve_forever, args=[0.05], daemon=True).start()

    def kubeconfig(self):
        clusters = [{"name": "lab", "cluster": {"server": "http://{}:{}".format(*self.server_address)}}]
        contexts = [{"name": "lab", "context": {"cluster": "lab", "namespace": "shop"}}]
        return {"apiVersion": "v1", "kind": "Config", "current-context": "lab", "clusters": clusters, "contexts": contexts}

    def stop(self):
        self.shutdown()
        self.server_close()
