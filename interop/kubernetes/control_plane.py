"""A real etcd, kube-apiserver and kube-controller-manager. They end with the PID namespace."""

import json
import os
import secrets
import subprocess
from pathlib import Path
from typing import Any
from urllib.request import Request, urlopen

from support import run, wait_for

BRIDGE = "pods"
SUBNET = "10.77.0"
ADDRESS = f"{SUBNET}.1"
PORT = 6443
PROXY_PORT = 8001
CONTROLLERS = "statefulset,job,cronjob,disruption,endpointslice,serviceaccount,garbagecollector"

Object = dict[str, Any]


def start(directory: Path) -> None:
    """Starts the servers, and points kubectl at them."""
    os.environ["KUBECONFIG"] = str(directory / "kubeconfig")
    os.environ["KUBECACHEDIR"] = str(directory / "cache")
    token = secrets.token_hex(16)
    script = f"""
        cd "$0"
        ip link set lo up
        ip link add name {BRIDGE} address 02:00:00:00:00:01 type bridge
        ip address add {ADDRESS}/24 dev {BRIDGE}
        ip link set {BRIDGE} up

        openssl req -x509 -newkey rsa:2048 -nodes -keyout key.pem -out ca.crt -subj /CN=test \
            -addext subjectAltName=IP:{ADDRESS}
        echo {token},admin,1,system:masters >tokens.csv
        kubectl config set-cluster test --server https://{ADDRESS}:{PORT} \
            --certificate-authority ca.crt
        kubectl config set-credentials admin --token {token}
        kubectl config set-context test --cluster test --user admin
        kubectl config use-context test
    """
    run("sh", "-ec", script, directory)

    def spawn(command: str) -> None:
        words = command.split()
        with (directory / f"{words[0]}.log").open("w") as log:
            subprocess.Popen(words, cwd=directory, stdout=log, stderr=log)

    spawn("etcd --data-dir etcd --unsafe-no-fsync")
    spawn(f"""
        kube-apiserver --etcd-servers http://127.0.0.1:2379 --bind-address {ADDRESS}
        --advertise-address {ADDRESS} --secure-port {PORT} --service-cluster-ip-range 10.78.0.0/24
        --tls-cert-file ca.crt --tls-private-key-file key.pem --token-auth-file tokens.csv
        --authorization-mode RBAC --enable-priority-and-fairness=false --service-account-issuer test
        --service-account-key-file key.pem --service-account-signing-key-file key.pem
    """)
    spawn(f"kubectl proxy --port {PROXY_PORT}")
    wait_for(f"the API server, whose log is in {directory}", is_ready)

    spawn(f"""
        kube-controller-manager --kubeconfig kubeconfig --leader-elect=false --secure-port 0
        --controllers {CONTROLLERS},root-ca-cert-publisher --root-ca-file ca.crt
    """)


def is_ready() -> bool:
    try:
        urlopen(f"http://127.0.0.1:{PROXY_PORT}/readyz").close()
    except OSError:
        return False
    return True


def api(path: str, method: str = "GET", body: Object | None = None) -> Object:
    """Sends a request as the administrator. For polling, this is far cheaper than kubectl."""
    kind = "strategic-merge-patch+json" if method == "PATCH" else "json"
    request = Request(
        f"http://127.0.0.1:{PROXY_PORT}{path}",
        data=None if body is None else json.dumps(body).encode(),
        headers={"Content-Type": f"application/{kind}"},
        method=method,
    )

    with urlopen(request) as response:
        result: Object = json.load(response)
    return result
