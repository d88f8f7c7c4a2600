# The path counts positions in base/statefulset.yaml. The test fails if they have moved.
- op: test
  path: /spec/template/spec/containers/0/env/3/name
  value: SERVICE_REGISTRY_ADVERTISE
- op: replace
  path: /spec/template/spec/containers/0/env/3/value
  value: https://$(SERVICE_REGISTRY_NODE_ID).service-registry-headless.$(POD_NAMESPACE).svc:8100
- op: add
  path: /spec/template/spec/containers/0/env/-
  value:
    name: SERVICE_REGISTRY_TLS_CERT_FILE
    value: /run/secrets/tls/tls.crt
- op: add
  path: /spec/template/spec/containers/0/env/-
  value:
    name: SERVICE_REGISTRY_TLS_KEY_FILE
    value: /run/secrets/tls/tls.key
- op: add
  path: /spec/template/metadata/annotations/prometheus.io~1scheme
  value: https
- op: add
  path: /spec/template/spec/containers/0/startupProbe/httpGet/scheme
  value: HTTPS
- op: add
  path: /spec/template/spec/containers/0/livenessProbe/httpGet/scheme
  value: HTTPS
- op: add
  path: /spec/template/spec/containers/0/readinessProbe/httpGet/scheme
  value: HTTPS
- op: add
  path: /spec/template/spec/containers/0/volumeMounts/-
  value:
    name: tls
    mountPath: /run/secrets/tls
    readOnly: true
- op: add
  path: /spec/template/spec/volumes/-
  value:
    name: tls
    secret:
      secretName: service-registry-tls
      defaultMode: 0440
