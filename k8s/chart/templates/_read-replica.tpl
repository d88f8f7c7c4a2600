{{/* The template of the read replicas' pods: that of the members, without a disk, a Raft port and the members' secrets. */}}
{{- define "registry.readReplicaPod" -}}
{{- $r := include "registry.release" . | fromYaml -}}
{{- $pod := include "registry.replicaPod" . | fromYaml -}}
{{- $container := first $pod.spec.containers -}}
{{- $selector := include "registry.readReplicaLabels" . | fromYaml -}}
{{- $_ := mergeOverwrite $pod.metadata.labels $selector (include "registry.servingLabels" . | fromYaml) -}}
{{- /* This annotation would put them into the members' scrape job. */ -}}
{{- $_ = unset $pod.metadata.annotations "prometheus.io/scrape" -}}

{{- /* Spreading is never required: there may be more read replicas than nodes. */ -}}
{{- $spread := list -}}
{{- range list "kubernetes.io/hostname" "topology.kubernetes.io/zone" -}}
{{- $one := dict "topologyKey" . "maxSkew" 1 "whenUnsatisfiable" "ScheduleAnyway" "labelSelector" (dict "matchLabels" $selector) -}}
{{- $spread = append $spread (set $one "matchLabelKeys" (list "pod-template-hash")) -}}
{{- end -}}
{{- $_ = set (unset $pod.spec "affinity") "topologySpreadConstraints" $spread -}}

{{- /* Their pods have no DNS names, and the certificate names no IP address. So they advertise the Service. */ -}}
{{- $own := dict "READ_REPLICA" "true" "ADVERTISE" $r.url -}}
{{- $files := dict "RAFT_KEY_FILE" "raft.key" -}}
{{- if .Values.raft.certificates -}}
{{- $files = dict "RAFT_TLS_CERT_FILE" "tls.crt" "RAFT_TLS_KEY_FILE" "tls.key" "RAFT_TLS_CA_FILE" "ca.crt" -}}
{{- end -}}
{{- $items := list -}}
{{- range $setting, $file := $files -}}
{{- $_ = set $own $setting (print "/run/secrets/raft/" $file) -}}
{{- $items = append $items (dict "key" $file "path" $file) -}}
{{- end -}}
{{- $env := list -}}
{{- range $setting, $value := $own -}}
{{- $env = append $env (dict "name" (print "SERVICE_REGISTRY_" $setting) "value" $value) -}}
{{- end -}}
{{- range $container.env -}}
{{- if not (regexMatch "^SERVICE_REGISTRY_(ADVERTISE|TOKEN_FILE|RAFT_BIND|RAFT_.*_FILE)$" .name) }}{{ $env = append $env . }}{{ end -}}
{{- end -}}
{{- $_ = set $container "env" $env -}}

{{- $ports := list -}}
{{- range $container.ports -}}
{{- if ne .name "raft" }}{{ $ports = append $ports . }}{{ end -}}
{{- end -}}
{{- $_ = set $container "ports" $ports -}}
{{- $_ = mergeOverwrite $container.resources (.Values.readReplicas.resources | default dict) -}}

{{- range $volume := $pod.spec.volumes -}}
{{- if eq .name "raft-key" -}}
{{- $_ = set .projected "sources" (list (dict "secret" (dict "name" $r.readSecret "items" $items))) -}}
{{- else if eq .name "tokens" -}}
{{- /* They check the administrator's token by its digest, and never see the token. */ -}}
{{- $sources := list -}}
{{- range .projected.sources -}}
{{- if not (has (dict "key" "token" "path" "admin.token") (dig "secret" "items" list .)) }}{{ $sources = append $sources . }}{{ end -}}
{{- end -}}
{{- $_ = set .projected "sources" $sources -}}
{{- end -}}
{{- end -}}
{{- /* It holds only the logs that wait for SAP HANA, and a few small files. */ -}}
{{- $data := dict "name" "data" "emptyDir" (dict "sizeLimit" .Values.storage.size) -}}
{{- $_ = set $pod.spec "volumes" (append $pod.spec.volumes $data) -}}
{{ toYaml $pod }}
{{- end }}

{{/* Takes `resources`, and gives the memory limit in bytes; 0 if there is none. */}}
{{- define "registry.memoryLimit" -}}
{{- $text := dig "limits" "memory" 0 . | toString -}}
{{- $unit := regexFind "[kKMGT]i?$" $text -}}
{{- $units := dict "" 1 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "Ki" 1024 "Mi" 1048576 "Gi" 1073741824 "Ti" 1099511627776 -}}
{{ mulf (trimSuffix $unit $text) (get $units $unit) }}
{{- end }}
