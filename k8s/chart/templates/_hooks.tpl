{{/* Takes the dict of registry.hookJob. */}}
{{- define "registry.hookMetadata" -}}
{{ include "registry.metadata" (list .root (print "-" .component)) }}
  annotations:
    helm.sh/hook: {{ .hooks }}
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
{{- end }}

{{/*
The job NAME-COMPONENT with its permissions, which are deleted when it succeeds. The caller adds the pod's containers. Takes a dict:
  root, component, hooks, annotations
  rules: those of a Role; `apiGroups` is optional
*/}}
{{- define "registry.hookJob" -}}
{{- $ := .root -}}
{{- $r := include "registry.release" $ | fromYaml -}}
{{- $name := print $r.name "-" .component -}}
{{- if .rules }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
{{ include "registry.hookMetadata" . }}
rules:
  {{- range .rules }}
  - {{ merge dict . (dict "apiGroups" (list "")) | toJson }}
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
{{ include "registry.hookMetadata" . }}
    helm.sh/hook-weight: "1"
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}, namespace: {{ quote $.Release.Namespace }}}
{{- end }}
{{- if $r.networkPolicy }}
---
# Lets the job reach the replicas and the API server, whatever its port, in a namespace that denies all other traffic.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
{{ include "registry.hookMetadata" . }}
spec:
  podSelector:
    matchLabels:
      {{- include "registry.labels" $ | nindent 6 }}
      app.kubernetes.io/component: {{ .component }}
  policyTypes: [Egress]
  egress: [{}]
{{- end }}
---
apiVersion: v1
kind: ServiceAccount
{{ include "registry.hookMetadata" . }}
---
apiVersion: batch/v1
kind: Job
{{ include "registry.hookMetadata" . }}
    helm.sh/hook-weight: "2"
    helm.sh/hook-output-log-policy: hook-failed
spec:
  # The command retries by itself. The deadline is longer than Helm's, so that a pod that does not start stays to be seen.
  backoffLimit: 0
  activeDeadlineSeconds: 1800
  template:
    metadata:
      {{- $metadata := include "registry.jobMetadata" (list $ .component .annotations) | fromYaml }}
      {{- /* A job with a sidecar may never finish. */}}
      {{- $noSidecar := dict "labels" (dict "sidecar.istio.io/inject" "false") "annotations" (dict "linkerd.io/inject" "disabled") }}
      {{- merge $metadata $noSidecar | toYaml | nindent 6 }}
    spec:
      restartPolicy: Never
      serviceAccountName: {{ $name }}
      automountServiceAccountToken: {{ not (empty .rules) }}
      {{- include "registry.pod" $ | nindent 6 }}
{{- end }}
