# Every request needs a token (docs/operations/security.md). You make the secret that holds the tokens
# and their rights. A changed secret takes effect within minutes, without a restart.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
  - target:
      kind: StatefulSet
      name: service-registry
    patch: |-
      - op: add
        path: /spec/template/spec/containers/0/env/-
        value:
          name: SERVICE_REGISTRY_TOKENS_FILE
          value: /run/secrets/tokens/tokens.toml
      # So that Prometheus needs no token.
      - op: add
        path: /spec/template/spec/containers/0/env/-
        value:
          name: SERVICE_REGISTRY_OPEN_METRICS
          value: "true"
      - op: add
        path: /spec/template/spec/containers/0/volumeMounts/-
        value:
          name: tokens
          mountPath: /run/secrets/tokens
          readOnly: true
      - op: add
        path: /spec/template/spec/volumes/-
        value:
          name: tokens
          secret:
            secretName: service-registry-tokens
            defaultMode: 0440
