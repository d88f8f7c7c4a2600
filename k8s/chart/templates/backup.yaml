{{- $r := include "registry.release" . | fromYaml -}}
{{- if .Values.backup.enabled }}
{{- $claims := dict "backups" $r.backupClaim }}
apiVersion: batch/v1
kind: CronJob
{{ include "registry.metadata" (list . "-backup") }}
spec:
  schedule: {{ quote .Values.backup.schedule }}
  concurrencyPolicy: Forbid
  startingDeadlineSeconds: 600
  successfulJobsHistoryLimit: 1
  jobTemplate:
    spec:
      backoffLimit: 3
      activeDeadlineSeconds: 1800
      template:
        {{- /* Backups come from the members: the alerts about backups look only at them. */}}
        {{- $urls := list }}
        {{- range $r.pods }}{{ $urls = append $urls (printf "%s://%s.%s-headless.%s.svc:8100" $r.scheme . $r.name $.Release.Namespace) }}{{ end }}
        {{- $url := ternary $r.url (join "," $urls) (empty $r.readReplicas) }}
        {{- $args := list "snapshot" "save" "/backups" "--keep" (toJson .Values.backup.keep) "--url" $url }}
        {{- include "registry.jobPod" (dict "root" . "component" "backup" "args" $args "claims" $claims "tokenSecret" $r.backupSecret) | nindent 8 }}
{{- if not .Values.backup.existingClaim }}
---
apiVersion: v1
kind: PersistentVolumeClaim
{{ include "registry.metadata" (list . "-backup") }}
  annotations:
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
spec:
  {{- include "registry.claim" .Values.backup | nindent 2 }}
---
# Most storage classes bind a volume when a pod first uses it. Without this job, `helm install --wait`, Flux and Argo CD
# would wait for the first backup. A job cannot be changed, so its name follows its content.
{{- $pod := include "registry.jobPod" (dict "root" . "component" "bind" "command" (list "test") "args" (list "-w" "/backups") "claims" $claims) }}
{{- /* A claim that replaces a lost one needs a new job: the former job has completed. */}}
{{- $phase := dig "status" "phase" "" (lookup "v1" "PersistentVolumeClaim" .Release.Namespace $r.backupClaim) }}
{{- /* `helm diff` finds no object at all, and must see no change. */}}
{{- $seesRelease := and .Release.IsUpgrade (lookup "v1" "ServiceAccount" .Release.Namespace $r.name) | empty | not }}
{{- $again := ternary (toString .Release.Revision) "" (and $seesRelease (ne $phase "Bound")) }}
apiVersion: batch/v1
kind: Job
{{ include "registry.metadata" (list . (print "-bind-" (print $pod $again | sha256sum | trunc 8))) }}
spec:
  activeDeadlineSeconds: 1800
  template:
    {{- $pod | nindent 4 }}
{{- end }}
{{- end }}
