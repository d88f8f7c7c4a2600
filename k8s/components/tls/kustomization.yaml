# https for clients. cert-manager makes and renews the certificate; no restart is needed.
# This must be the last component: it changes the addresses that the others use.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources:
  - certificate.yaml
patches:
  - target:
      kind: StatefulSet
      name: service-registry
    path: statefulset.yaml
  - target:
      kind: Service
      name: service-registry.*
    patch: |-
      - op: replace
        path: /spec/ports/0/appProtocol
        value: https
  - target:
      kind: ServiceMonitor
      name: service-registry
    patch: |-
      - op: add
        path: /spec/endpoints/0/scheme
        value: https
      - op: add
        path: /spec/endpoints/0/tlsConfig
        value:
          serverName: service-registry
          ca:
            secret:
              name: service-registry-tls
              key: ca.crt
  - target:
      kind: CronJob
      name: service-registry-backup
    path: backup.yaml
  # For ../../renamed.
  - target: {kind: ServiceMonitor, name: service-registry}
    patch: |-
      kind: ServiceMonitor
      metadata:
        name: service-registry
        labels: {service-registry/tls: used}
