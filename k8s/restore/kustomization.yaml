# For the loss of all volumes: fills the volume of replica 0 with the newest snapshot from
# components/backup. docs/operations/recovery.md has the steps. Set your image here or in an overlay.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: service-registry
resources:
  - volume.yaml
  - job.yaml
  - installed.yaml
images:
  - name: service-registry
    newTag: 0.7.0
