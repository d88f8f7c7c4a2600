# Saves the whole catalog in a file each hour, on a volume of its own, and keeps the last 48.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources:
  - volume.yaml
  - cronjob.yaml
