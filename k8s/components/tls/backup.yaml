- op: test
  path: /spec/jobTemplate/spec/template/spec/containers/0/args/5
  value: --url
- op: replace
  path: /spec/jobTemplate/spec/template/spec/containers/0/args/6
  value: https://service-registry:8100
# For an overlay that names an image before 0.3.0, which does not know the next setting.
- op: add
  path: /spec/jobTemplate/spec/template/spec/containers/0/env/-
  value:
    name: SSL_CERT_FILE
    value: /run/secrets/tls/ca.crt
- op: add
  path: /spec/jobTemplate/spec/template/spec/containers/0/env/-
  value:
    name: SERVICE_REGISTRY_CA_FILE
    value: /run/secrets/tls/ca.crt
- op: add
  path: /spec/jobTemplate/spec/template/spec/containers/0/volumeMounts/-
  value:
    name: tls
    mountPath: /run/secrets/tls
    readOnly: true
- op: add
  path: /spec/jobTemplate/spec/template/spec/volumes/-
  value:
    name: tls
    secret:
      secretName: service-registry-tls
      items:
        - key: ca.crt
          path: ca.crt
