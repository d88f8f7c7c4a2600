"""The Helm chart, without a kubelet."""
