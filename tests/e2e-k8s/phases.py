"""The phases of run.sh. Readings are numbered, and each window of four must be output exactly once."""

import json
import os
import signal
import subprocess
import sys
import threading
import time
from pathlib import Path

RATE, WINDOW, FAILOVER_LIMIT_S, TIMEOUT_S = 50, 4, 2.0, 240
CHART, GROUP = "packaging/helm/rarog", "pipelinegroup/sums"
VALUES = (
    "image.repository=localhost/rarog,image.tag=e2e,mqtt.enabled=true,tls.enabled=true,networkPolicy.enabled=true,"
    "ingress.enabled=true,ingress.host=rarog.example,coordinator.minReadySeconds=2,workers.minReadySeconds=2,"
    "workers.resources.limits.memory=400Mi,coordinator.replicas=1,"
    "workers.allowFiles={/history},workers.extraVolumes[0].name=history,workers.extraVolumes[0].configMap.name=history,"
    "workers.extraVolumeMounts[0].name=history,workers.extraVolumeMounts[0].mountPath=/history,"
    "workers.listeners[0].name=in,workers.listeners[0].pipeline=sums/sums,workers.listeners[0].port=8080"
)


def run(*words, stdin=None, check=True):
    done = subprocess.run(words, input=stdin, capture_output=True, text=True)
    assert not (check and done.returncode), f"{words}: {done.stdout}{done.stderr}"
    return done.stdout


def get(*words):
    return json.loads(run("kubectl", "get", *words, "-o", "json"))


def rarog(*words, check=True):
    return run("kubectl", "exec", "rarog-coordinator-0", "--", "rarog", *words, check=check)


def api(path):
    script = f'curl -sf --cacert "$RAROG_CA_CERT" -H "x-api-key: $(head -1 $RAROG_API_KEY_FILE)" "$RAROG_COORDINATOR/api/v1/{path}"'
    return json.loads(run("kubectl", "exec", "rarog-coordinator-0", "--", "sh", "-c", script))


def until(what, condition):
    deadline, error = time.monotonic() + TIMEOUT_S, None
    while time.monotonic() < deadline:
        try:
            if condition():
                return
        except (AssertionError, KeyError) as failure:
            error = failure
        time.sleep(0.3)
    raise AssertionError(f"timed out: {what}: {error}")


def helm(*words):
    run("helm", *words, "--wait", "--timeout", f"{TIMEOUT_S}s")


def upgrade(values):
    helm("upgrade", "rarog", CHART, "--reuse-values", "--set", values)


def home():
    return api("cluster/pipeline-groups/sums")["placements"][0]["worker_id"]


def workers():
    return [worker["status"] for worker in api("cluster/workers")["workers"]]


def ready():
    resource = get(GROUP)
    assert resource["status"]["observedGeneration"] == resource["metadata"]["generation"]
    return resource["status"]["conditions"][0]


def labelled() -> list[str]:
    return [pod["metadata"]["name"] for pod in get("pods", "-l", "listener.rarog.dev/in")["items"]]


def settle():
    count = get("statefulset/rarog-worker")["spec"]["replicas"]
    until("all workers are ready", lambda: workers() == ["ready"] * count)
    run("kubectl", "wait", "--for=condition=Ready", "pods", "--all", f"--timeout={TIMEOUT_S}s")
    until("the group is ready", lambda: ready()["status"] == "True")
    until("status reports no problem", lambda: rarog("status"))
    until("the listener's label is on the pipeline's pod", lambda: labelled() == [home()])


def on_timeline(text):
    until(f"{text} is on the timeline", lambda: text in json.dumps(api("overview/history")["timeline"]))


def descendant(name):
    """Finds a process of this cluster, and of no other."""
    pending = [Path(sys.argv[1], "pid").read_text().strip()]
    for pid in pending:
        try:
            if Path(f"/proc/{pid}/comm").read_text().strip() == name:
                return int(pid)
            pending += Path(f"/proc/{pid}/task/{pid}/children").read_text().split()
        except FileNotFoundError:
            pass
    raise AssertionError(f"{name} does not run")


class Traffic:
    """Speaks MQTT 3.1.1 to the broker's pod with mosquitto's clients, which do not depend on the API server."""

    def __init__(self):
        host = get("pod/rarog-mqtt-0")["status"]["podIP"]
        self.sent, self.outputs, self.times, self.is_on = 0, [], [], True
        run("mosquitto_pub", "-h", host, "-q", "1", "-t", "out", "-r", "-m", "subscribed")
        self.reader = subprocess.Popen(["mosquitto_sub", "-h", host, "-q", "1", "-t", "out"], stdout=subprocess.PIPE, text=True)
        assert self.reader.stdout.readline() == "subscribed\n"
        self.writer = subprocess.Popen(["mosquitto_pub", "-h", host, "-q", "1", "-t", "in", "-l"], stdin=subprocess.PIPE, text=True)
        for job in self.read, self.write:
            threading.Thread(target=job, daemon=True).start()

    def read(self):
        for line in self.reader.stdout:
            self.times.append(time.monotonic())
            self.outputs.append(json.loads(line))

    def write(self):
        while self.is_on:
            self.sent += 1
            print(json.dumps({"n": self.sent}), file=self.writer.stdin, flush=True)
            time.sleep(1 / RATE)

    def check(self):
        due = self.sent // WINDOW + 2
        until("the outputs arrive", lambda: len(self.outputs) >= due)
        for index, output in enumerate(list(self.outputs)):
            numbers = range(index * WINDOW + 1, (index + 1) * WINDOW + 1)
            assert (output["first"], output["last"], output["total"]) == (numbers[0], numbers[-1], sum(numbers)), (index, output)


def apply(edit=lambda manifest: manifest):
    manifest = run(os.environ["RAROG_BIN"], "apply", "-f", "tests/e2e-k8s/sums", "--emit", "k8s")
    run("kubectl", "apply", "-f", "-", stdin=edit(manifest))


def install():
    run("kubectl", "create", "configmap", "history", "--from-literal=a.csv=ts,n\n1767225600,-2\n1767225601,-1\n")
    helm("install", "rarog", CHART, "--set", VALUES)
    apply()
    until("the missing Secret is reported", lambda: "Secret sums: it does not exist" in ready()["message"])
    run("kubectl", "create", "secret", "generic", "sums", "--from-literal=BROKER_HOST=rarog-mqtt")
    run("kubectl", "wait", "--for=condition=Ready", GROUP, f"--timeout={TIMEOUT_S}s")
    assert get(GROUP)["spec"]["pipelines"][0]["source"] == Path("tests/e2e-k8s/sums/sums.vpl").read_text()


def invalid_program(_):
    apply(lambda manifest: manifest.replace("sum(n)", "summ(n)"))
    until("the error is reported", lambda: ready()["reason"] == "NotApplied")
    status = get(GROUP)["status"]
    errors = [(found["code"], found["line"]) for found in status["diagnostics"] if found["severity"] == "error"]
    assert (status["phase"], errors) == ("running", [("E0503", 4)]), status
    apply()


def new_program(traffic):
    apply(lambda manifest: manifest.replace("total: total", "total: total, version: 2"))
    until("the new program runs", lambda: traffic.outputs[-1].get("version") == 2)
    assert "kubernetes" in rarog("audit")


def start_from_history(_: Traffic) -> None:
    manifest = run(os.environ["RAROG_BIN"], "apply", "-f", "tests/e2e-k8s/warm", "--emit", "k8s")
    run("kubectl", "apply", "-f", "-", stdin=manifest)
    host = get("pod/rarog-mqtt-0")["status"]["podIP"]
    output = json.loads(run("mosquitto_sub", "-h", host, "-t", "warm", "-C", "1", "-W", str(TIMEOUT_S)))
    assert output["n"] > 0 and output["historical"] == 2, output
    run("kubectl", "delete", "pipelinegroup/warm", f"--timeout={TIMEOUT_S}s")


def delete_pod(_):
    worker = home()
    run("kubectl", "delete", "pod", worker)
    on_timeline(f"worker {worker}: its pod is terminating")


def force_delete_pod(_):
    run("kubectl", "delete", "pod", home(), "--force", "--grace-period=0")


def delete_two_pods(traffic: Traffic) -> None:
    first = home()
    run("kubectl", "delete", "pod", first, "--wait=false")
    until("the pipeline has moved", lambda: home() != first)
    force_delete_pod(traffic)


def set_coordinators(count: int) -> None:
    upgrade(f"coordinator.replicas={count}")
    until(f"{count} vote", lambda: [node["votes"] for node in api("cluster/raft")["nodes"]] == [True] * count)


def rotate_key(_: Traffic) -> None:
    def pods() -> dict[str, str]:
        listed = get("pods", "-l", "app.kubernetes.io/component!=mqtt")["items"]
        return {pod["metadata"]["name"]: pod["metadata"]["uid"] for pod in listed}

    def has_key(pod: str) -> bool:
        return run("kubectl", "exec", pod, "--", "cat", "/etc/rarog-keys/api-key") == "rotated"

    before = pods()
    upgrade("coordinator.apiKey=rotated")
    until("all pods have the key", lambda: all(map(has_key, before)))
    until("all workers use it", lambda: rarog("status", "--api-key", "rotated").startswith("all is well"))
    assert pods() == before, "a pod has restarted"
    run("kubectl", "delete", "pod", "rarog-coordinator-1", home())


def oom_kill(_):
    # Many small processes, so that the kernel picks the worker.
    hogs = "for n in $(seq 120); do (head -c 4000000 /dev/zero; sleep 60) | tail -c 4000000 > /dev/null & sleep 0.02; done; wait"
    run("kubectl", "exec", home(), "--", "sh", "-c", hogs, check=False)
    on_timeline("OOMKilled")


def evict(_):
    worker = home()
    eviction = json.dumps({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": worker}})
    until("the budget allows it", lambda: run("kubectl", "create", "--raw", f"/api/v1/namespaces/default/pods/{worker}/eviction", "-f", "-", stdin=eviction))
    on_timeline("EvictionByEvictionAPI")
    until("the pod is replaced", lambda: "deletionTimestamp" not in get("pod", worker)["metadata"])


def kill_container(pod):
    container = get("pod", pod)["status"]["containerStatuses"][0]["containerID"].removeprefix("containerd://")
    return lambda: run("ctr", "--address", f"{sys.argv[1]}/run/containerd/containerd.sock", "--namespace", "k8s.io", "tasks", "kill", "--signal", "KILL", container)


def kill_leader(_):
    def holder():
        return get("lease/rarog-coordinator-leader")["spec"]["holderIdentity"]

    leader = holder()
    kill_container(leader)()
    until("the Lease names another leader", lambda: holder() != leader)


def api_server_away(traffic):
    server, kill_worker = descendant("kube-apiserver"), kill_container(home())
    os.kill(server, signal.SIGSTOP)
    try:
        time.sleep(20)
        kill_worker()
        time.sleep(40)
        traffic.check()
    finally:
        os.kill(server, signal.SIGCONT)


def scale_up(_):
    upgrade("workers.replicas=5")
    settle()
    rarog("migrate", "sums", "--to", "rarog-worker-4", "--wait")


def autoscale(_):
    def replicas():
        return get("statefulset/rarog-worker")["spec"]["replicas"]

    upgrade("autoscaling.enabled=true,autoscaling.cooldown=2s,workers.replicas=4")
    until("a worker is added", lambda: replicas() == 4)
    upgrade("workers.replicas=3")
    until("a worker is removed", lambda: replicas() == 3)


def rolled(change):
    """Checks that a change replaces every coordinator and worker."""

    def phase(_):
        def pods():
            return {pod["metadata"]["uid"] for pod in get("pods", "-l", "app.kubernetes.io/component!=mqtt")["items"]}

        before = pods()
        change()
        until("all pods are replaced", lambda: not before & pods())

    return phase


# The third column says whether a worker's pod dies, so that the gap is limited.
PHASES = [
    ("1 to 3 coordinators", lambda _: set_coordinators(3), False),
    ("3 to 5 coordinators", lambda _: set_coordinators(5), False),
    ("5 to 3 coordinators", lambda _: set_coordinators(3), False),
    ("`kubectl apply` of an invalid program", invalid_program, False),
    ("`kubectl apply` of an upgrade", new_program, False),
    ("a pipeline with `history:`", start_from_history, False),
    ("pod deleted", delete_pod, True),
    ("pod deleted with `--force`", force_delete_pod, True),
    ("two pods deleted in a row", delete_two_pods, False),
    ("key rotated, then a coordinator and a worker deleted", rotate_key, False),
    ("OOM kill", oom_kill, True),
    ("eviction", evict, True),
    ("leader killed", kill_leader, False),
    ("API server stopped for a minute, worker killed meanwhile", api_server_away, True),
    ("3 to 5 workers, migration", scale_up, False),
    ("5 to 3 workers", lambda _: upgrade("workers.replicas=3"), False),
    ("`helm upgrade` of all pods", rolled(lambda: upgrade("logLevel=info")), False),
    ("`helm rollback`", rolled(lambda: helm("rollback", "rarog")), False),
    ("the policy scales to 4 workers and back", autoscale, False),
]


def main():
    began = time.monotonic()
    install()
    print(f"| phase | s | gap, ms |\n|---|---|---|\n| `helm install` to a ready pipeline | {time.monotonic() - began:.0f} | |", flush=True)
    traffic, slow = Traffic(), []
    try:
        traffic.check()
        for name, phase, is_failover in (of for of in PHASES if os.environ.get("K8S_PHASE", "") in of[0]):
            began, first = time.monotonic(), len(traffic.times) - 1
            phase(traffic)
            settle()
            traffic.check()
            times = traffic.times[first:]
            gap = max(later - earlier for earlier, later in zip(times, times[1:]))
            print(f"| {name} | {time.monotonic() - began:.0f} | {gap * 1000:.0f} |", flush=True)
            slow += [name] if is_failover and gap > FAILOVER_LIMIT_S else []
    finally:
        traffic.is_on = False
        traffic.reader.kill()
        traffic.writer.kill()
    run("kubectl", "delete", GROUP)
    until("the group is deleted", lambda: api("cluster/pipeline-groups")["total"] == 0)
    apply()
    until("the group is ready again", lambda: ready()["status"] == "True")
    helm("uninstall", "rarog")
    assert ready()["status"] == "Unknown", ready()
    run("kubectl", "delete", GROUP, f"--timeout={TIMEOUT_S}s")
    print(f"\n{len(traffic.outputs)} windows, each exact and output once")
    assert not slow, f"failover took more than {FAILOVER_LIMIT_S} s: {slow}"


try:
    main()
except BaseException:
    print(run("kubectl", "get", "pods,pipelinegroups", check=False), rarog("status", check=False), file=sys.stderr)
    print(run("kubectl", "logs", "--prefix", "--tail=12", "-l", "app.kubernetes.io/name=rarog", check=False), file=sys.stderr)
    raise
