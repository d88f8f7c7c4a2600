{{/*
The name of the StatefulSet, and the beginning of all other names. A release's name may have dots, begin with a digit,
or leave no room for "-backup" in a CronJob's 52 characters. Such a name is changed, and a hash keeps it unique.
*/}}
{{- define "registry.name" -}}
{{- $name := .Values.fullnameOverride | default (ternary .Release.Name (printf "%s-%s" .Release.Name .Chart.Name) .Chart.IsRoot) -}}
{{- if regexMatch "^[a-z][-a-z0-9]{0,44}$" $name -}}
{{ $name }}
{{- else -}}
{{ printf "registry-%s" $name | lower | replace "." "-" | trunc 36 | trimSuffix "-" }}-{{ sha256sum $name | trunc 8 }}
{{- end -}}
{{- end }}

{{/* What follows from the values. Each template begins with: $r := include "registry.release" . | fromYaml */}}
{{- define "registry.release" -}}
{{- $name := include "registry.name" . -}}
{{- $on := dict -}}
{{- range list "tokens" "tls" "networkPolicy" -}}
{{- $enabled := (get $.Values .).enabled -}}
{{- $_ := set $on . (ternary $enabled $.Values.secure (kindIs "bool" $enabled)) -}}
{{- end -}}
{{- $scheme := ternary "https" "http" $on.tls -}}
{{- $host := printf "%s.%s.svc" $name .Release.Namespace -}}
{{- $replicas := .Values.replicas | default 3 | int -}}
{{ toYaml $on }}
name: {{ quote $name }}
scheme: {{ $scheme }}
host: {{ $host }}
url: {{ $scheme }}://{{ $host }}:8100
job: {{ .Values.monitoring.job | default (printf "%s/%s" .Release.Namespace $name) | quote }}
raftSecret: {{ .Values.raft.existingSecret | default (print $name "-raft") | quote }}
{{- /* `--reuse-values` of an older release lacks the defaults of `readReplicas`. */}}
{{- $read := .Values.readReplicas | default dict }}
readReplicas: {{ ternary ($read.replicas | default 2) 0 (not (empty $read.enabled)) }}
readSecret: {{ $read.existingSecret | default (print $name (ternary "-raft-read" "-read-key" .Values.raft.certificates)) | quote }}
tlsSecret: {{ .Values.tls.existingSecret | default (print $name "-tls") | quote }}
adminSecret: {{ .Values.tokens.existingAdminSecret | default (print $name "-admin") | quote }}
backupSecret: {{ .Values.tokens.existingBackupSecret | default (print $name "-backup") | quote }}
gatewayCa: {{ (.Values.gateway).caConfigMap | default (print $name "-ca") | quote }}
backupClaim: {{ .Values.backup.existingClaim | default (print $name "-backup") | quote }}
pods:
{{- range until $replicas }}
  - {{ $name }}-{{ . }}
{{- end }}
# The certificates to make: for each authority its secrets, and for each secret its names.
certificates:
{{- if and $on.tls (not .Values.tls.existingSecret) }}
  {{ $name }}-tls:
    {{- $names := list "localhost" $name (print $name "." .Release.Namespace) $host (print $host "." .Values.clusterDomain) }}
    {{- $names = append $names (printf "*.%s-headless.%s.svc" $name .Release.Namespace) }}
    {{ $name }}-tls: {{ concat $names .Values.tls.extraNames | uniq | toJson }}
{{- end }}
{{- if and .Values.raft.certificates (not .Values.raft.existingCertificates) }}
  {{ $name }}-raft:
  {{- range until $replicas }}
    {{ $name }}-raft-{{ . }}: [{{ $name }}-{{ . }}]
  {{- end }}
  {{- if and $read.enabled (not $read.existingSecret) }}
    {{ $name }}-raft-read: [read-replica.service-registry]
  {{- end }}
{{- end }}
{{- end }}

{{/* These labels stand in selectors, which cannot be changed. So they hold no version. */}}
{{- define "registry.labels" -}}
app.kubernetes.io/name: service-registry
app.kubernetes.io/instance: {{ include "registry.name" . | quote }}
{{- end }}

{{- define "registry.replicaLabels" -}}
{{ include "registry.labels" . }}
app.kubernetes.io/component: replica
{{- end }}

{{- define "registry.readReplicaLabels" -}}
{{ include "registry.labels" . }}
app.kubernetes.io/component: read-replica
{{- end }}

{{/* The pods that clients reach. While read replicas start, the job of setup.yaml gives their label to the members, too. */}}
{{- define "registry.servingLabels" -}}
{{- if (.Values.readReplicas).enabled -}}
{{ include "registry.labels" . }}
service-registry/serves-clients: "true"
{{- else -}}
{{ include "registry.replicaLabels" . }}
{{- end -}}
{{- end }}

{{/* Takes: list $ SUFFIX, and optionally a dict with more labels. */}}
{{- define "registry.metadata" -}}
{{- $ := first . -}}
{{- $labels := set (include "registry.labels" $ | fromYaml) "app.kubernetes.io/managed-by" $.Release.Service -}}
metadata:
  name: {{ print (include "registry.name" $) (index . 1) | quote }}
  namespace: {{ quote $.Release.Namespace }}
  labels:
    {{- mergeOverwrite $labels (index (append . dict) 2) | toYaml | nindent 4 }}
{{- end }}

{{/* The values `sync`. It repeats their defaults, which `--reuse-values` of a release from before the sync lacks. */}}
{{- define "registry.sync" -}}
{{- $sync := dict "allNamespaces" false "readPods" false "writeSlices" list "register" (list "*") "discover" (list "*") "ttl" "1h" "podLabels" dict -}}
{{- $_ := set $sync "resources" (fromYaml "{requests: {cpu: 50m, memory: 128Mi}, limits: {memory: 256Mi}}") -}}
{{- range $key, $value := .Values.sync -}}
{{- $_ := set $sync $key $value -}}
{{- end -}}
{{- set $sync "namespaces" ($sync.namespaces | default (list .Release.Namespace)) | toYaml -}}
{{- end }}

{{- define "registry.tokensToml" -}}
{{- $entries := .Values.tokens.entries | default list -}}
{{- $sync := include "registry.sync" . | fromYaml -}}
{{- if $sync.enabled -}}
{{- $account := printf "%s/%s-sync" .Release.Namespace (include "registry.name" .) -}}
{{- $entry := dict "name" "chart-sync" "service_account" $account "register" $sync.register -}}
{{- if $sync.writeSlices }}{{ $entry = merge $entry (dict "discover" $sync.discover "report" list) }}{{ end -}}
{{- $entries = append $entries $entry -}}
{{- end -}}
{{- range (include "registry.links" . | fromYaml).all -}}
{{- $account := printf "%s/%s%s" $.Release.Namespace (include "registry.name" $) .suffix -}}
{{- $entries = append $entries (dict "name" (print "chart" .suffix) "service_account" $account "link" (list .datacenter)) -}}
{{- end -}}
# From tokens.entries and tokens.issuers of the release's values.
{{ with .Values.tokens.issuers }}{{ toToml (dict "issuer" .) }}{{ end }}
{{ with $entries }}{{ toToml (dict "token" .) }}{{ end }}
{{- end }}

{{- /* The port of hana.url. It refuses a URL with which the replicas would not start. */ -}}
{{- define "registry.hanaPort" -}}
{{- $place := `([-\w.]+|\[[0-9A-Fa-f:]+\])(:[1-9]\d*)?` -}}
{{- $table := `(/(\w[\w#$]*(\.\w[\w#$]*)?)?)?(\?\S*)?` -}}
{{- $forms := printf `^(https?://%s/[^@\s]+|https://[-\w.]+\.hanacloud\.ondemand\.com(:443)?|(hdbsql|hana)://%s%s)$` $place $place $table -}}
{{- $port := regexFind `^\w+://[^/?]*` . | regexFind `:\d+$` | trimPrefix ":" | atoi -}}
{{- if or (not (regexMatch $forms .)) (gt $port 65535) -}}
{{- fail "hana.url must look like https://HOST/odata/v4/logs/LogEvents, or hdbsql://HOST:443/SCHEMA.TABLE, without a login" -}}
{{- end -}}
{{- $port | default (ternary 80 443 (hasPrefix "http://" .)) -}}
{{- end -}}
