{{- /*
A job that runs before each install and upgrade. It checks the token entries, and creates the missing secrets.
A template cannot create them: Argo CD would render new ones at each sync. The job's rights are deleted when it succeeds.
*/ -}}
{{- $r := include "registry.release" . | fromYaml -}}
{{- $secrets := dict -}}
{{- if not (or .Values.raft.existingSecret .Values.raft.certificates) }}{{ $_ := set $secrets $r.raftSecret "--raft-key" }}{{ end -}}
{{- if and $r.tokens (not .Values.tokens.existingAdminSecret) }}{{ $_ := set $secrets $r.adminSecret "--admin-token" }}{{ end -}}
{{- if and $r.tokens .Values.backup.enabled (not .Values.tokens.existingBackupSecret) }}{{ $_ := set $secrets $r.backupSecret "--backup-token" }}{{ end -}}
{{- $args := list -}}
{{- $names := list -}}
{{- range $secret, $option := $secrets -}}
{{- $args = concat $args (list $option $secret) -}}
{{- $names = append $names $secret -}}
{{- end -}}
{{- if not .Values.certManager.enabled -}}
{{- range $issuer, $certificates := $r.certificates -}}
{{- $names = append $names (print $issuer "-authority") -}}
{{- range $secret, $hosts := $certificates -}}
{{- $args = concat $args (list "--certificate" $secret (print $issuer "-authority") (join "," $hosts)) -}}
{{- $names = append $names $secret -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- $hasEntries := and $r.tokens (or .Values.tokens.entries .Values.tokens.issuers (.Values.sync).enabled .Values.links) -}}

{{- define "registry.setupMetadata" -}}
{{ include "registry.metadata" (list . "-setup") }}
  annotations:
    helm.sh/hook: pre-install,pre-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
{{- end -}}

{{- if $args }}
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
{{ include "registry.setupMetadata" . }}
rules:
  # Kubernetes cannot limit `create` to names.
  - {apiGroups: [""], resources: [secrets], verbs: [create]}
  - {apiGroups: [""], resources: [secrets], verbs: [get], resourceNames: {{ toJson $names }}}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
{{ include "registry.setupMetadata" . }}
    helm.sh/hook-weight: "1"
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $r.name }}-setup}
subjects:
  - {kind: ServiceAccount, name: {{ $r.name }}-setup, namespace: {{ quote .Release.Namespace }}}
{{- if $r.networkPolicy }}
---
# Lets the job reach the API server, whatever its port, in a namespace that denies all other traffic.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
{{ include "registry.setupMetadata" . }}
spec:
  podSelector:
    matchLabels:
      {{- include "registry.labels" . | nindent 6 }}
      app.kubernetes.io/component: setup
  policyTypes: [Egress]
  egress: [{}]
{{- end }}
{{- end }}
{{- if or $args $hasEntries }}
---
apiVersion: v1
kind: ServiceAccount
{{ include "registry.setupMetadata" . }}
---
apiVersion: batch/v1
kind: Job
{{ include "registry.setupMetadata" . }}
    helm.sh/hook-weight: "2"
    helm.sh/hook-output-log-policy: hook-failed
spec:
  # The command retries by itself. The deadline is longer than Helm's, so that a pod that does not start stays to be seen.
  backoffLimit: 0
  activeDeadlineSeconds: 1800
  template:
    metadata:
      {{- $entries := ternary dict (dict "service-registry/tokens" (include "registry.tokensToml" .)) (empty $hasEntries) }}
      {{- include "registry.jobMetadata" (list . "setup" $entries) | nindent 6 }}
    spec:
      restartPolicy: Never
      serviceAccountName: {{ $r.name }}-setup
      automountServiceAccountToken: {{ not (empty $args) }}
      {{- include "registry.pod" . | nindent 6 }}
      containers:
        - name: setup
          {{- include "registry.jobContainer" . | nindent 10 }}
          args:
            - chart-setup
            - {{ quote $r.name }}
            {{- range $args }}
            - {{ quote . }}
            {{- end }}
      {{- if $hasEntries }}
            - --check-tokens=/values/tokens.entries
          volumeMounts:
            - {name: values, mountPath: /values}
      volumes:
        - name: values
          downwardAPI:
            items:
              - path: tokens.entries
                fieldRef: {fieldPath: "metadata.annotations['service-registry/tokens']"}
      {{- end }}
{{- end }}
