"""Imitates Spark: a driver replaces its executors, and the application fails with the driver."""

from ...api import Json, is_deleting, is_ready, key
from .base import Operator, is_owned_by

ROLE = "spark-role"


class Spark(Operator):
    LABELS = {"app.kubernetes.io/name": "spark-operator", "app.kubernetes.io/component": "controller"}

    replaced = 0
    # The last new executor. No other is created before the mirror has it.
    awaited = ""

    def sync(self) -> None:
        # A driver does not need the operator for this. The garbage collector deletes the executors of one that is gone.
        for driver in self.pods({ROLE: "driver"}):
            if is_ready(driver):
                self.replace_executor(driver)
        super().sync()

    def reconcile(self) -> None:
        for application in self.manifests.of_kind("SparkApplication"):
            has_driver = any(is_owned_by(pod, application) for pod in self.pods({ROLE: "driver"}))
            self.report(application, {"applicationState": {"state": "RUNNING" if has_driver else "FAILED"}})

    def replace_executor(self, driver: Json) -> None:
        if self.awaited and not self.mirror.get("Pod", self.awaited):
            return
        self.awaited = ""
        published = self.published_pods(driver)
        executors = [pod for pod in self.pods({ROLE: "executor"}) if is_owned_by(pod, driver) and not is_deleting(pod)]
        if len(executors) < len(published):
            self.replaced += 1
            metadata = published[0]["metadata"]
            name = f"{metadata['name'].rpartition('-')[0]}-{len(published) + self.replaced}"
            executor = published[0] | {"metadata": metadata | {"name": name}}
            self.manifests.create(executor)
            self.awaited = key(executor)
