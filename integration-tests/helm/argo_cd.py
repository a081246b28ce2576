"""The real repository server and application controller of Argo CD, which follow a Git repository with the chart."""

import json
import os
import shutil
from pathlib import Path

from control_plane import NAMESPACE, Object, definition
from programs import CACHE, CHART, check, run, shell, start, wait_for

# Argo CD needs Helm 3, so its programs are not on the PATH of the other tests.
PROGRAMS = CACHE / "argo-cd/bin"
APPLICATION = ["--namespace=argocd", "application/dohle"]


def create(kind: str, name: str, **content: object) -> None:
    version = "argoproj.io/v1alpha1" if kind.startswith("App") else "v1"
    metadata = {"name": name, "namespace": "argocd", "labels": {"app.kubernetes.io/part-of": "argocd"}}
    run(
        "kubectl",
        "create",
        "--filename=-",
        stdin=json.dumps({"apiVersion": version, "kind": kind, "metadata": metadata, **content}),
    )


class ArgoCd:
    """Syncs the application `dohle` by itself, with pruning and self-healing."""

    def __init__(self) -> None:
        self._repository = Path("repository").resolve()
        shutil.copytree(CHART, self._repository / "chart")
        run("git", "init", "--quiet", self._repository)
        for kind in ("Application", "AppProject", "ApplicationSet"):
            run("kubectl", "create", "--filename=-", stdin=json.dumps(definition("argoproj.io", "v1alpha1", kind)))
        run("kubectl", "wait", "--for=condition=Established", "--all", "customresourcedefinitions")
        run("kubectl", "create", "namespace", "argocd")
        create("ConfigMap", "argocd-cm")
        create("Secret", "argocd-secret", stringData={"server.secretkey": "unused"})
        destination = {"server": "https://kubernetes.default.svc", "namespace": NAMESPACE}
        create("AppProject", "default", spec={"sourceRepos": ["*"], "destinations": [destination]})

        own = Path("argo-cd").resolve()
        own.mkdir()
        start(own / "redis.log", PROGRAMS / "redis-server", "--bind", "127.0.0.1", "--save", "")
        variables = [
            f"PATH={PROGRAMS}:{os.environ['PATH']}",
            f"TMPDIR={own}",
            f"ARGOCD_ASK_PASS_SOCK={own}/passwords",
            "ARGOCD_GPG_ENABLED=false",
            # It then takes the cluster in KUBECONFIG for the one that it runs in.
            "ARGOCD_FAKE_IN_CLUSTER=true",
        ]
        for name, options in {
            "repo-server": ["--disable-tls"],
            "application-controller": ["--namespace=argocd", "--repo-server=127.0.0.1:8081", "--repo-server-plaintext"],
        }.items():
            words = [f"ARGOCD_BINARY_NAME=argocd-{name}", "argocd", "--redis=127.0.0.1:6379", *options]
            start(own / f"{name}.log", "env", *variables, *words)
        source = {"repoURL": self._repository.as_uri(), "path": "chart", "helm": {"valueFiles": ["../values/*"]}}
        policy = {"automated": {"prune": True, "selfHeal": True}, "retry": {"limit": 0}}
        spec = {"project": "default", "source": source, "destination": destination, "syncPolicy": policy}
        create("Application", "dohle", spec=spec)

    def commit(self, files: list[str]) -> Object:
        """Commits these files of values, and returns the state of the sync once that has ended."""
        folder = self._repository / "values"
        shutil.rmtree(folder, ignore_errors=True)
        folder.mkdir()
        for number, file in enumerate(files):
            shutil.copy(file, folder / f"{number}.yaml")
        revision = shell(f"""
            cd {self._repository} && git add --all
            git -c user.name=Test -c user.email=test@example.com commit --quiet --no-gpg-sign --message=values
            git rev-parse HEAD""").strip()

        def ended() -> Object | None:
            state: Object = self.status().get("operationState", {})
            if state.get("operation", {}).get("sync", {}).get("revision") != revision:
                self.refresh()
                return None
            return state if state["phase"] != "Running" else None

        return wait_for("the end of the sync", ended, interval=2)

    def sync(self, files: list[str]) -> None:
        """The same for a sync that must succeed, and leave nothing different from the repository."""
        state = self.commit(files)
        check(state["phase"] == "Succeeded", f"the sync fails: {state}")
        self.refresh()
        status = self.status()
        found = status["sync"]["status"], status["health"]["status"]
        check(found == ("Synced", "Healthy"), f"the application is {found}: {status['resources']}")

    def refresh(self) -> None:
        """Waits until Argo CD has compared the repository with the cluster once more."""
        name = "argocd.argoproj.io/refresh"
        run("kubectl", "annotate", "--overwrite", *APPLICATION, f"{name}=normal")
        wait_for("a refresh", lambda: name not in self._application()["metadata"].get("annotations", {}), interval=1)

    def status(self) -> Object:
        return dict(self._application().get("status", {}))

    def _application(self) -> Object:
        return dict(json.loads(run("kubectl", "get", *APPLICATION, "--output=json")))
