{{- $r := include "registry.release" . | fromYaml -}}
{{- if $r.networkPolicy }}
{{- $replicas := dict "podSelector" (dict "matchLabels" (include "registry.replicaLabels" . | fromYaml)) }}
{{- $bySuffix := dict "" $replicas }}
{{- $servers := list $replicas }}
{{- if $r.readReplicas }}
{{- $readers := dict "podSelector" (dict "matchLabels" (include "registry.readReplicaLabels" . | fromYaml)) }}
{{- $_ := set $bySuffix "-read" $readers }}
{{- $servers = append $servers $readers }}
{{- end }}
{{- $ownPods := dict "podSelector" (dict "matchLabels" (include "registry.labels" . | fromYaml)) }}
{{- $dns := list }}
{{- range ternary (list 53 5353) (list 53) .Values.openshift }}
{{- $dns = concat $dns (list (dict "port" . "protocol" "UDP") (dict "port" . "protocol" "TCP")) }}
{{- end }}
{{- /* Read replicas run no checks. But `checked` also opens the way to private issuers of tokens and collectors of traces. */}}
{{- range $suffix, $server := $bySuffix }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
{{ include "registry.metadata" (list $ $suffix) }}
spec:
  podSelector: {{ toJson $server.podSelector }}
  policyTypes: [Ingress, Egress]
  ingress:
    - ports:
        - port: http
        {{- if $.Values.dns.enabled }}
        - {port: 8600, protocol: UDP}
        - {port: 8600, protocol: TCP}
        {{- end }}
        {{- if $.Values.xds.enabled }}
        - port: grpc-xds
        {{- end }}
      {{- with $.Values.networkPolicy.clients }}
      from: {{ append . $ownPods | toJson }}
      {{- end }}
    {{- if not $suffix }}
    - ports: [{port: raft}]
      from: {{ toJson $servers }}
    {{- end }}
  egress:
    - ports: {{ toJson $dns }}
    - ports: [{port: 8100}, {port: 8101}]
      to: {{ toJson $servers }}
    {{- with $.Values.networkPolicy.checked }}
    - to: {{ toJson . }}
    {{- end }}
    # Logs to SAP HANA Cloud.
    {{- $hana := $.Values.hana | default dict }}
    {{- $ports := list (dict "port" 443) }}
    {{- if and $hana.url (not $hana.egress) }}
    {{- $ports = append $ports (dict "port" (include "registry.hanaPort" $hana.url | atoi)) | uniq }}
    {{- end }}
    - ports: {{ toJson $ports }}
      to: [{ipBlock: {cidr: 0.0.0.0/0, except: [169.254.0.0/16]}}]
    {{- range $hana.egress }}
    - {{ toJson . }}
    {{- end }}
    {{- if $r.tokens }}
    # The API server, for its keys. With Cilium no ipBlock matches it.
    - ports: [{port: 443}, {port: 6443}]
    {{- end }}
{{- end }}
---
# Lets the test and the backups reach the replicas in a namespace that denies all other traffic.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
{{ include "registry.metadata" (list . "-jobs") }}
spec:
  podSelector:
    matchLabels: {{ toJson $ownPods.podSelector.matchLabels }}
    matchExpressions:
      - {key: app.kubernetes.io/component, operator: In, values: [backup, doctor{{ if (.Values.testPod).enabled }}, test{{ end }}]}
  policyTypes: [Egress]
  egress:
    - ports: {{ toJson $dns }}
    - ports: [{port: 8100}]
      to: {{ toJson $servers }}
{{- if (.Values.sync).enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
{{ include "registry.metadata" (list . "-sync") }}
spec:
  podSelector:
    matchLabels: {{ merge (dict "app.kubernetes.io/component" "sync") $ownPods.podSelector.matchLabels | toJson }}
  policyTypes: [Ingress, Egress]
  ingress:
    - ports: [{port: status}]
      {{- with .Values.networkPolicy.clients }}
      from: {{ toJson . }}
      {{- end }}
  egress:
    - ports: {{ toJson $dns }}
    - ports: [{port: 8100}]
      to: {{ toJson $servers }}
    # The API server; 8443 is that of minikube, 16443 that of MicroK8s.
    - ports: [{port: 443}, {port: 6443}, {port: 8443}, {port: 16443}]
{{- end }}
{{- range (include "registry.links" . | fromYaml).all }}
{{- $ports := list }}
{{- range .from }}
{{- $url := urlParse . }}
{{- $usual := list 8100 (ternary 443 80 (eq $url.scheme "https")) }}
{{- $port := regexFind ":[0-9]+$" $url.host | trimPrefix ":" | atoi }}
{{- range ternary $usual (list $port) (empty $port) }}{{ $ports = append $ports (dict "port" .) }}{{ end }}
{{- end }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
{{ include "registry.metadata" (list $ .suffix) }}
spec:
  podSelector:
    matchLabels: {{ merge dict .labels $ownPods.podSelector.matchLabels | toJson }}
  policyTypes: [Ingress, Egress]
  ingress:
    - ports: [{port: status}]
      {{- with $.Values.networkPolicy.clients }}
      from: {{ toJson . }}
      {{- end }}
  egress:
    - ports: {{ toJson $dns }}
    - ports: [{port: 8100}]
      to: {{ toJson $servers }}
    # The other datacenter.
    {{- range .egress | default (list (dict "ports" (uniq $ports))) }}
    - {{ toJson . }}
    {{- end }}
{{- end }}
{{- end }}
