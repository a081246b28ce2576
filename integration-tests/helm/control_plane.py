"""The real etcd, API server, controller manager and scheduler of Kubernetes."""

import http.client
import json
import os
import secrets
import ssl
import threading
from pathlib import Path
from typing import Any

from programs import Failure, attempt, check, run, start, wait_for

# An object of the Kubernetes API.
Object = dict[str, Any]

NAMESPACE = "kafka"
CORE = f"/api/v1/namespaces/{NAMESPACE}"
CONTROLLERS = (
    "statefulset,deployment,replicaset,job,endpointslice,disruption,serviceaccount,garbagecollector,"
    "persistentvolume-binder,pvc-protection"
)


def definition(group: str, version: str, kind: str) -> Object:
    """Makes a kind known. Its fields are not checked, because its real schema is not at hand."""
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    plural = kind.lower() + "s"
    return {
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {"name": f"{plural}.{group}", "annotations": {"api-approved.kubernetes.io": "unapproved"}},
        "spec": {
            "group": group,
            "scope": "Namespaced",
            "names": {"kind": kind, "plural": plural},
            "versions": [{"name": version, "served": True, "storage": True, "schema": schema}],
        },
    }


class ControlPlane:
    """Starts the API server, and points kubectl and Helm to it. Its namespace `kafka` admits only `restricted` pods."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.certificate, self.key = folder / "api.crt", folder / "api.key"
        self._token = secrets.token_hex()
        self._connections = threading.local()
        run(
            "openssl",
            "req",
            "-x509",
            "-newkey",
            "rsa:2048",
            "-nodes",
            "-subj",
            "/CN=api",
            "-addext",
            "subjectAltName=IP:127.0.0.1",
            "-keyout",
            self.key,
            "-out",
            self.certificate,
        )
        (folder / "tokens.csv").write_text(f"{self._token},admin,admin,system:masters\n")
        self._write_configuration()
        start(folder / "etcd.log", "etcd", "--data-dir", folder / "etcd")
        # From 1.35 on, pods learn their zone without a gate. Untranslated, `kubectl exec` reaches the kubelet
        # as a WebSocket.
        gates = "PodTopologyLabelsAdmission=true,TranslateStreamCloseWebsocketRequests=false"
        self._server = start(
            folder / "kube-apiserver.log",
            "kube-apiserver",
            "--etcd-servers=http://127.0.0.1:2379",
            "--bind-address=127.0.0.1",
            "--advertise-address=198.18.0.1",
            "--endpoint-reconciler-type=none",
            f"--tls-cert-file={self.certificate}",
            f"--tls-private-key-file={self.key}",
            f"--token-auth-file={folder}/tokens.csv",
            "--service-account-issuer=https://kubernetes.default.svc",
            f"--service-account-key-file={self.key}",
            f"--service-account-signing-key-file={self.key}",
            "--service-cluster-ip-range=198.19.0.0/24",
            "--disable-admission-plugins=TaintNodesByCondition",
            f"--feature-gates={gates}",
        )
        wait_for("the API server", self._is_ready)
        labels = {f"pod-security.kubernetes.io/{mode}": "restricted" for mode in ("enforce", "warn")}
        self.call("POST", "/api/v1/namespaces", {"metadata": {"name": NAMESPACE, "labels": labels}})
        self.call("POST", f"{CORE}/serviceaccounts", {"metadata": {"name": "default"}})

    def start_controllers(self) -> None:
        common = [f"--kubeconfig={os.environ['KUBECONFIG']}", "--leader-elect=false", "--secure-port=0"]
        start(
            self.folder / "kube-controller-manager.log",
            "kube-controller-manager",
            *common,
            f"--controllers={CONTROLLERS}",
            "--pvclaimbinder-sync-period=1s",
        )
        # The scheduler now and then misses that a claim has been bound, and would look again only after five minutes.
        start(
            self.folder / "kube-scheduler.log", "kube-scheduler", *common, "--pod-max-in-unschedulable-pods-duration=1s"
        )

    def request(self, method: str, path: str, body: Object | None = None) -> tuple[int, Object]:
        if not hasattr(self._connections, "own"):
            context = ssl.create_default_context(cafile=self.certificate)
            self._connections.own = http.client.HTTPSConnection("127.0.0.1", 6443, context=context, timeout=60)
        connection = self._connections.own
        kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"Authorization": f"Bearer {self._token}", "Content-Type": kind}
        try:
            connection.request(method, path, None if body is None else json.dumps(body), headers)
            response = connection.getresponse()
        except (ConnectionError, ssl.SSLEOFError):
            # The server closes idle connections.
            connection.close()
            connection.request(method, path, None if body is None else json.dumps(body), headers)
            response = connection.getresponse()
        return response.status, json.load(response)

    def call(self, method: str, path: str, body: Object | None = None) -> Object:
        status, answer = self.request(method, path, body)
        if status >= 300:
            raise Failure(f"{method} {path}: {answer.get('message')}")
        return answer

    def items(self, path: str) -> list[Object]:
        return list(self.call("GET", path)["items"])

    def _is_ready(self) -> bool:
        if self._server.poll() is not None:
            check(False, "the API server has ended:\n" + (self.folder / "kube-apiserver.log").read_text()[-2000:])
        return attempt("kubectl", "get", "--raw", "/readyz").returncode == 0

    def _write_configuration(self) -> None:
        cluster = {"server": "https://127.0.0.1:6443", "certificate-authority": str(self.certificate)}
        file = self.folder / "kubeconfig"
        file.touch(0o600)
        file.write_text(
            json.dumps(
                {
                    "apiVersion": "v1",
                    "kind": "Config",
                    "current-context": "test",
                    "clusters": [{"name": "test", "cluster": cluster}],
                    "users": [{"name": "test", "user": {"token": self._token}}],
                    "contexts": [
                        {"name": "test", "context": {"cluster": "test", "user": "test", "namespace": NAMESPACE}}
                    ],
                }
            )
        )
        os.environ["KUBECONFIG"] = str(file)
        for name in ("KUBECACHEDIR", "HELM_CACHE_HOME", "HELM_CONFIG_HOME", "HELM_DATA_HOME"):
            os.environ[name] = str(self.folder / name.lower())
