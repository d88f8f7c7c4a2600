# With components/five and components/raft-tls: the certificates of the replicas 3 and 4. It must
# come after raft-tls.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources:
  - certificates.yaml
patches:
  - target:
      kind: StatefulSet
      name: service-registry
    patch: |-
      - op: test
        path: /spec/template/spec/volumes/1/name
        value: raft-key
      - op: add
        path: /spec/template/spec/volumes/1/projected/sources/-
        value:
          secret:
            name: service-registry-raft-3
            items:
              - key: tls.crt
                path: service-registry-3/tls.crt
              - key: tls.key
                path: service-registry-3/tls.key
              - key: ca.crt
                path: service-registry-3/ca.crt
      - op: add
        path: /spec/template/spec/volumes/1/projected/sources/-
        value:
          secret:
            name: service-registry-raft-4
            items:
              - key: tls.crt
                path: service-registry-4/tls.crt
              - key: tls.key
                path: service-registry-4/tls.key
              - key: ca.crt
                path: service-registry-4/ca.crt
  # For ../../renamed.
  - target: {kind: StatefulSet, name: service-registry}
    patch: |-
      kind: StatefulSet
      metadata:
        name: service-registry
        labels: {service-registry/raft-tls-five: used}
