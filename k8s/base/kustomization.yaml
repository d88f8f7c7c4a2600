# Three voting replicas, their services, disruption budget and network policy. Apply an
# overlay instead of this folder: ../overlays/dev or ../overlays/prod. See docs/operations/kustomize.md.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: service-registry
labels:
  - pairs:
      app.kubernetes.io/name: service-registry
      app.kubernetes.io/part-of: service-registry
    includeTemplates: true
resources:
  - namespace.yaml
  - serviceaccount.yaml
  - services.yaml
  - statefulset.yaml
  - disruption.yaml
  - network.yaml
configMapGenerator:
  # Any setting of docs/reference/configuration.md. A change renames the map, so the pods restart.
  - name: service-registry
    literals:
      - SERVICE_REGISTRY_LOG_LEVEL=info
      - SERVICE_REGISTRY_LOG_FORMAT=json
      # Pod addresses are used again. A new pod replaces the entry that still claims its address.
      - SERVICE_REGISTRY_EXCLUSIVE_ADDRESS=replace
configurations:
  - references.yaml
