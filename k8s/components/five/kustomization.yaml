# Five replicas instead of three. On a running cluster docs/operations/kustomize.md has the steps: the
# cluster must admit the new replicas.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
  - patch: |-
      apiVersion: apps/v1
      kind: StatefulSet
      metadata:
        name: service-registry
        namespace: service-registry
      spec:
        replicas: 5
        template:
          spec:
            containers:
              - name: service-registry
                env:
                  - name: SERVICE_REGISTRY_PEERS
                    value: >-
                      service-registry-0=service-registry-0.service-registry-headless:8101,service-registry-1=service-registry-1.service-registry-headless:8101,service-registry-2=service-registry-2.service-registry-headless:8101,service-registry-3=service-registry-3.service-registry-headless:8101,service-registry-4=service-registry-4.service-registry-headless:8101
  # For ../../renamed.
  - target: {kind: StatefulSet, name: service-registry}
    patch: |-
      kind: StatefulSet
      metadata:
        name: service-registry
        labels: {service-registry/five: used}
