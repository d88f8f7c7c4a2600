{{- /* The jobs that rebuild a cluster, ready for `kubectl create`. docs/operations/recovery.md has the steps. */ -}}
{{- $r := include "registry.release" . | fromYaml -}}

{{- define "registry.rebuildJob" -}}
apiVersion: batch/v1
kind: Job
{{ include "registry.metadata" (list .root "-rebuild") }}
spec:
  backoffLimit: 0
  activeDeadlineSeconds: 1800
  template:
    {{- include "registry.jobPod" (set . "component" "rebuild") | nindent 4 }}
{{- end -}}

apiVersion: v1
kind: ConfigMap
{{ include "registry.metadata" (list . "-rebuild") }}
data:
  {{- range $number, $pod := $r.pods }}
  recover-{{ $number }}: |
    {{- $args := list "recover" "--data-dir" "/data" "--yes" }}
    {{- include "registry.rebuildJob" (dict "root" $ "args" $args "claims" (dict "data" (print "data-" $pod))) | nindent 4 }}
  {{- end }}
  {{- if .Values.backup.enabled }}
  {{- $first := print "data-" (first $r.pods) }}
  {{- /* To choose a snapshot, the steps put its name behind "/backups/". */}}
  check-backup: |
    {{- $check := list "sh" "-c" "if test -d $0; then ls $0; registry snapshot newest $0; else registry snapshot inspect $0; fi" }}
    {{- include "registry.rebuildJob" (dict "root" . "command" $check "args" (list "/backups/") "claims" (dict "backups" $r.backupClaim)) | nindent 4 }}
  restore: |
    apiVersion: v1
    kind: PersistentVolumeClaim
    metadata:
      name: {{ $first }}
      namespace: {{ quote .Release.Namespace }}
      labels:
        {{- include "registry.replicaLabels" . | nindent 8 }}
      annotations:
        argocd.argoproj.io/sync-options: Prune=false,Delete=false
        argocd.argoproj.io/compare-options: IgnoreExtraneous
    spec:
      {{- include "registry.claim" .Values.storage | nindent 6 }}
    ---
    {{- $args := list "snapshot" "restore" "/backups/" "--data-dir" "/data" }}
    {{- include "registry.rebuildJob" (dict "root" . "args" $args "claims" (dict "data" $first "backups" $r.backupClaim)) | nindent 4 }}
  {{- end }}
