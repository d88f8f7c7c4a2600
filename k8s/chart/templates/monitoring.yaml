{{- /* Each release is a scrape job of its own. Otherwise the leader of one would hide that another has none. */ -}}
{{- $r := include "registry.release" . | fromYaml -}}
{{- if .Values.monitoring.serviceMonitor }}
{{- /* Read replicas have their own job: they have no disk, and one that has gone is no fault. */}}
{{- $labels := dict "" "replicas-of" }}
{{- if $r.readReplicas }}{{ $_ := set $labels "-read" "read-replicas-of" }}{{ end }}
{{- range $suffix, $label := $labels }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
{{ include "registry.metadata" (list $ $suffix $.Values.monitoring.labels) }}
spec:
  selector:
    matchLabels:
      service-registry/{{ $label }}: {{ quote $r.name }}
  endpoints:
    - port: http
      path: /metrics
      interval: 15s
      relabelings:
        - {action: replace, targetLabel: job, replacement: {{ print $r.job $suffix | quote }}}
      {{- if $r.tls }}
      scheme: https
      tlsConfig:
        serverName: {{ $r.host }}
        ca:
          secret: {name: {{ quote $r.tlsSecret }}, key: ca.crt}
      {{- end }}
{{- end }}
{{- end }}
{{- if .Values.monitoring.alerts }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
{{ include "registry.metadata" (list . "" .Values.monitoring.labels) }}
spec:
  {{- $rules := .Files.Get "files/alerts.yaml" | replace "job service-registry-backup" (printf "job %s-backup" $r.name) }}
  {{- $rules = $rules | replace "is called service-registry" (print "is called " $r.job) }}
  {{- $rules = $rules | replace `job=~"service-registry` (print `job=~"` $r.job) }}
  {{- $rules | replace `job="service-registry` (print `job="` $r.job) | fromYaml | toYaml | nindent 2 }}
{{- end }}
{{- if .Values.monitoring.dashboard }}
{{- $text := .Files.Get "files/dashboard.json" | replace `job=~\"service-registry` (print `job=~\"` $r.job) }}
{{- $dashboard := $text | replace `job=\"service-registry` (print `job=\"` $r.job) | mustFromJson }}
{{- $uid := print "service-registry-" (sha256sum $r.job | trunc 8) }}
---
apiVersion: v1
kind: ConfigMap
{{ include "registry.metadata" (list . "-dashboard" .Values.monitoring.dashboardLabels) }}
data:
  {{ $uid }}.json: {{ mergeOverwrite $dashboard (dict "uid" $uid "title" (print $dashboard.title " " $r.job)) | toJson | quote }}
{{- end }}
