# For the loss of all volumes: fills the volume of replica 0 with the newest snapshot from
# components/backup. docs/kubernetes.md has the steps. Set your image here.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: service-registry
resources:
  - volume.yaml
  - job.yaml
images:
  - name: service-registry
    newTag: 0.3.0
