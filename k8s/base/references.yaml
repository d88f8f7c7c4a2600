# Fields of the components that contain names, beyond those that kustomize knows.
nameReference:
  - group: cert-manager.io
    kind: Issuer
    fieldSpecs:
      - {group: cert-manager.io, kind: Certificate, path: spec/issuerRef/name}
varReference:
  - {kind: Certificate, path: spec/dnsNames}
  - {kind: ServiceMonitor, path: spec/endpoints/tlsConfig/serverName}
  - {kind: StatefulSet, path: spec/template/spec/volumes/projected/sources/secret/items/path}
