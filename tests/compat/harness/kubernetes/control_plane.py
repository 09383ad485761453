"""Real etcd, API server, controllers, scheduler and kube-proxy."""

import contextlib
import http.client
import json
import secrets
import ssl

from ..process import Child, Failure, wait_until
from .network import API_SERVICE, NODE, SERVICES
from .tools import Json, Tools, must

NAMESPACE = "mq"
CORE = f"/api/v1/namespaces/{NAMESPACE}"
ZONES = {"node0": "a", "node1": "a", "node2": "b", "node3": "c"}
CONTROLLERS = (
    "statefulset,endpointslice,disruption,garbagecollector,serviceaccount,"
    "persistentvolume-binder,pvc-protection"
)


class ApiError(Failure):
    """The API server rejected a request."""


class ControlPlane:
    """Runs until the process namespace ends."""

    def __init__(self, tools: Tools, more_controllers: str):
        self._work = work = tools.work
        self._token = secrets.token_hex()
        self._certificate = work / "api.crt"
        key = work / "api.key"
        must(
            *"openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes".split(),
            *("-subj", "/CN=api", "-addext", f"subjectAltName=IP:{NODE},IP:{API_SERVICE}"),
            # rustls accepts no CA's certificate as that of a server.
            *("-addext", "basicConstraints=CA:FALSE"),
            *("-keyout", key, "-out", self._certificate),
        )
        self._tls = ssl.create_default_context(cafile=self._certificate)
        (work / "tokens").write_text(f"{self._token},test,test,system:masters\n")
        tools.kubeconfig.write_text(json.dumps(self._kubeconfig()))
        self._start("etcd", f"--data-dir={work}/etcd")
        self.server = self._start(
            "kube-apiserver",
            "--authorization-mode=RBAC",
            "--kubelet-preferred-address-types=InternalIP",
            "--etcd-servers=http://127.0.0.1:2379",
            f"--advertise-address={NODE}",
            f"--tls-cert-file={self._certificate}",
            f"--tls-private-key-file={key}",
            f"--token-auth-file={work}/tokens",
            f"--service-account-key-file={self._certificate}",
            f"--service-account-signing-key-file={key}",
            "--service-account-issuer=test",
            f"--service-cluster-ip-range={SERVICES}",
            # With stand-ins, no node controller would remove the taint of a new node.
            "--disable-admission-plugins=TaintNodesByCondition",
        )
        wait_until(self._is_up, 120, f"the API server (logs: {work})", every=0.3)
        self._populate()
        config = f"--kubeconfig={tools.kubeconfig}"
        alone = (config, "--leader-elect=false", "--secure-port=0")
        self._start(
            "kube-controller-manager",
            *alone,
            f"--controllers={CONTROLLERS},{more_controllers}".rstrip(","),
            f"--root-ca-file={self._certificate}",
        )
        self._start("kube-scheduler", *alone)
        self._start(
            "kube-proxy",
            config,
            "--proxy-mode=nftables",
            "--hostname-override=control",
            # Leave the machine's settings as they are.
            "--conntrack-max-per-core=0",
            "--oom-score-adj=0",
        )

    def call(self, method: str, path: str, body: Json | None = None) -> Json:
        kind = "merge-patch+json" if method == "PATCH" else "json"
        headers = {"Authorization": f"Bearer {self._token}", "Content-Type": f"application/{kind}"}
        connection = http.client.HTTPSConnection(NODE, 6443, timeout=60, context=self._tls)
        with contextlib.closing(connection):
            connection.request(method, path, json.dumps(body) if body else None, headers)
            response = connection.getresponse()
            text = response.read().decode()
        if response.status >= 300:
            raise ApiError(f"{method} {path}: {response.status} {text}")
        return dict(json.loads(text))

    def items(self, kind: str) -> dict[str, Json]:
        """The namespace's objects of one kind, by name."""
        items = self.call("GET", f"{CORE}/{kind}")["items"]
        return {item["metadata"]["name"]: item for item in items}

    def _start(self, *command: str) -> Child:
        return Child(command[0], list(command), self._work / f"{command[0]}.log")

    def _kubeconfig(self) -> Json:
        api = {"server": f"https://{NODE}:6443", "certificate-authority": str(self._certificate)}
        return {
            "apiVersion": "v1",
            "kind": "Config",
            "clusters": [{"name": "test", "cluster": api}],
            "users": [{"name": "test", "user": {"token": self._token}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
            "current-context": "test",
        }

    def _is_up(self) -> bool:
        try:
            return bool(self.call("GET", "/api/v1/namespaces/default/services/kubernetes"))
        except (OSError, ApiError):
            return False

    def _populate(self) -> None:
        labels = {f"pod-security.kubernetes.io/{to}": "restricted" for to in ("enforce", "warn")}
        self.call("POST", "/api/v1/namespaces", {"metadata": {"name": NAMESPACE, "labels": labels}})
        # Its kube-proxy needs a node. No pod fits there.
        status = {"addresses": [{"type": "InternalIP", "address": NODE}]}
        self.call("POST", "/api/v1/nodes", {"metadata": {"name": "control"}, "status": status})
