"""Runs Helm on the chart."""

import json
import os
import subprocess

import yaml

from tests.clients.running import installed
from tests.k8s.manifests import K8S, RENDER_WITHIN_S, Manifests

CHART = K8S / "chart"
NAME = "service-registry"


def helm(*words, values=None) -> str:
    """Return what Helm prints; an AssertionError has its refusal."""
    done = subprocess.run(
        [installed("conda") / "bin" / "helm", *words, "--values", "-"],
        input=json.dumps(values or {}),
        env={"KUBECONFIG": os.devnull, "HOME": "/nonexistent"},
        capture_output=True,
        text=True,
        timeout=RENDER_WITHIN_S,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def rendered(values=None, release=NAME, namespace=NAME, chart=CHART) -> Manifests:
    """Return all objects of a release, with its hooks."""
    where = ("--namespace", namespace, "--kube-version", "1.27.16-eks-1552ad0")
    return parsed(helm("template", release, chart, *where, values=values))


def parsed(text: str) -> Manifests:
    return Manifests([one for one in yaml.load_all(text, yaml.CSafeLoader) if one])
