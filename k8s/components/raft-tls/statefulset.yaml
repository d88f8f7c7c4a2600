# The replicas keep the Raft key as well, so that this can be added to a running cluster: they prefer
# certificates, and accept the key until its secret is deleted (docs/operations/kustomize.md). The paths
# count positions in base/statefulset.yaml. The tests fail if they have moved. The key's setting
# moves to the end, so that positions in your own patches stay right.
- op: test
  path: /spec/template/spec/containers/0/env/5/name
  value: SERVICE_REGISTRY_RAFT_KEY_FILE
- op: test
  path: /spec/template/spec/volumes/1/name
  value: raft-key
- op: replace
  path: /spec/template/spec/containers/0/env/5
  value:
    name: SERVICE_REGISTRY_RAFT_TLS_CERT_FILE
    value: /run/secrets/raft/$(SERVICE_REGISTRY_NODE_ID)/tls.crt
- op: add
  path: /spec/template/spec/containers/0/env/-
  value:
    name: SERVICE_REGISTRY_RAFT_TLS_KEY_FILE
    value: /run/secrets/raft/$(SERVICE_REGISTRY_NODE_ID)/tls.key
- op: add
  path: /spec/template/spec/containers/0/env/-
  value:
    name: SERVICE_REGISTRY_RAFT_TLS_CA_FILE
    value: /run/secrets/raft/$(SERVICE_REGISTRY_NODE_ID)/ca.crt
- op: add
  path: /spec/template/spec/containers/0/env/-
  value:
    name: SERVICE_REGISTRY_RAFT_KEY_FILE
    value: /run/secrets/raft/raft.key
- op: replace
  path: /spec/template/spec/volumes/1
  value:
    name: raft-key
    projected:
      defaultMode: 0440
      sources:
        - secret:
            name: service-registry-raft-0
            items:
              - key: tls.crt
                path: service-registry-0/tls.crt
              - key: tls.key
                path: service-registry-0/tls.key
              - key: ca.crt
                path: service-registry-0/ca.crt
        - secret:
            name: service-registry-raft-1
            items:
              - key: tls.crt
                path: service-registry-1/tls.crt
              - key: tls.key
                path: service-registry-1/tls.key
              - key: ca.crt
                path: service-registry-1/ca.crt
        - secret:
            name: service-registry-raft-2
            items:
              - key: tls.crt
                path: service-registry-2/tls.crt
              - key: tls.key
                path: service-registry-2/tls.key
              - key: ca.crt
                path: service-registry-2/ca.crt
        - secret:
            name: service-registry-raft
            optional: true
