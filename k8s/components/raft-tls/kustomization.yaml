# Certificates between the replicas instead of the Raft key. cert-manager makes and renews
# them. Each replica uses the one with its own name.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources:
  - authority.yaml
  - certificates.yaml
patches:
  - target:
      kind: StatefulSet
      name: service-registry
    path: statefulset.yaml
  # For ../../renamed.
  - target: {kind: StatefulSet, name: service-registry}
    patch: |-
      kind: StatefulSet
      metadata:
        name: service-registry
        labels: {service-registry/raft-tls: used}
