apiVersion: builtin
kind: PatchTransformer
metadata:
  name: claim-name
target:
  kind: PersistentVolumeClaim
  name: data-service-registry-0
patch: |-
  - op: replace
    path: /metadata/name
    value: data-$(REGISTRY_NAME)-0
