{{- if (include "registry.release" . | fromYaml).tokens }}
apiVersion: v1
kind: ConfigMap
{{ include "registry.metadata" (list . "-tokens") }}
data:
  values.toml: |
    {{- include "registry.tokensToml" . | trim | nindent 4 }}
{{- end }}
