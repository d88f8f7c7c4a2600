# With components/tokens: services log in with their ServiceAccount (docs/operations/kubernetes.md). The
# replicas fetch the public keys from the API server, which every ServiceAccount may do.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
  - target:
      kind: StatefulSet
      name: service-registry
    patch: |-
      - op: add
        path: /spec/template/spec/automountServiceAccountToken
        value: true
  # The rule names no destination, because the API server's address differs between clusters.
  - target:
      kind: NetworkPolicy
      name: service-registry
    patch: |-
      - op: add
        path: /spec/egress/-
        value:
          ports:
            - port: 443
            - port: 6443
