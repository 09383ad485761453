"""A leader is paused after it has read the pods, and its patch arrives after it was deposed."""

import base64
import json
import ssl
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from ...process import check
from .. import network
from ..control_plane import NAMESPACE
from ..release import NAME, members
from ..tools import must, rejected
from .cluster import NodeRelease
from .traffic import Traffic

ACCOUNT = f"system:serviceaccount:{NAMESPACE}:{NAME}-a"


class Gate:
    """An admission webhook that holds the withdrawal of one pod back."""

    def __init__(self, release: NodeRelease, pod: str):
        self.reached, self.opened = reached, opened = threading.Event(), threading.Event()

        class Handler(BaseHTTPRequestHandler):
            def do_POST(self) -> None:
                review = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
                request = review.pop("request")
                is_withdrawal = "RaftMQMemberSilent" in str(request["object"]["status"])
                if is_withdrawal and request["name"] == pod and not reached.is_set():
                    reached.set()
                    opened.wait()
                review["response"] = {"uid": request["uid"], "allowed": True}
                self.send_response_only(200)
                self.send_header("Content-Type", "application/json")
                self.end_headers()
                self.wfile.write(json.dumps(review).encode())

        certificate = release.work / "api.crt"
        tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
        tls.load_cert_chain(certificate, release.work / "api.key")
        server = ThreadingHTTPServer((network.NODE, 8443), Handler)
        server.socket = tls.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        trusted = base64.b64encode(certificate.read_bytes()).decode()
        rule = {"apiGroups": [""], "apiVersions": ["v1"], "resources": ["pods/status"]}
        webhook = {
            "name": "gate.raftmq.test",
            "clientConfig": {"url": f"https://{network.NODE}:8443/", "caBundle": trusted},
            "rules": [{**rule, "operations": ["UPDATE"]}],
            "admissionReviewVersions": ["v1"],
            "sideEffects": "None",
            "timeoutSeconds": 30,
        }
        path = "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations"
        release.api.call("POST", path, {"metadata": {"name": "gate"}, "webhooks": [webhook]})


def paused_leader(release: NodeRelease) -> None:
    release.values["withdrawal"] = {"enabled": True}
    release.apply()
    patch = [*release.tools.kubectl, f"--as={ACCOUNT}", "patch", "--patch={}", "pod"]
    must(*patch, members("a")[0], "--subresource=status")
    rejected("forbidden", *patch, members("a")[0])
    rejected("forbidden", *patch, members("namesrv")[0], "--subresource=status")
    traffic = Traffic(release, "Paused")
    leader = release.leader()
    others = [pod for pod in members("a") if pod != leader]
    gate = Gate(release, others[0])
    traffic.wait_for_all()

    # Running kubelets would correct the pods' status, and so hide what the leaders do.
    for node in release.nodes.values():
        node.signal_kubelet("STOP")
    release.kill(others[0], "STOP")
    release.wait(gate.reached.is_set, "the leader's patch")
    release.kill(leader, "STOP")
    release.kill(others[0], "CONT")
    release.wait(lambda: leader not in release.ready(), "the next leader to withdraw the first")
    gate.opened.set()
    for _ in range(30):
        check(release.ready().issuperset(others), "the late patch has withdrawn a second pod")
        time.sleep(0.1)
    addresses = [release.pod(pod)["status"]["podIP"] for pod in others]
    lines = "".join(network.get(it, 5557, "/metrics", 30) for it in addresses).splitlines()
    counts = sorted(line.split()[-1] for line in lines if line.startswith("raftmq_pods_withdrawn"))
    check(counts == ["0", "1"], f"raftmq_pods_withdrawn is {counts}")
    release.kill(leader, "CONT")
    release.wait(lambda: release.ready().issuperset(members("a")), "the leader to restore the pod")
    for node in release.nodes.values():
        node.signal_kubelet("CONT")
    traffic.wait_for_all()
    traffic.read_back()
