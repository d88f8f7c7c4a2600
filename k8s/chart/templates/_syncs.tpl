{{/*
The pods of a `registry sync`, of which the registry lets one write. Their ServiceAccount has the same name. Takes a dict:
  root, suffix, labels, args, replicas, ttl, resources, podLabels, podAnnotations
  callsApiServer: optional
  files: optional sources of a projected volume, for /run/registry
*/}}
{{- define "registry.syncDeployment" -}}
{{- $ := .root -}}
{{- $r := include "registry.release" $ | fromYaml -}}
{{- $selector := merge (include "registry.labels" $ | fromYaml) .labels -}}
apiVersion: apps/v1
kind: Deployment
{{ include "registry.metadata" (list $ .suffix) }}
spec:
  replicas: {{ .replicas }}
  minReadySeconds: 5
  selector:
    matchLabels: {{ toJson $selector }}
  template:
    metadata:
      labels: {{ merge dict $selector .podLabels | toJson }}
      {{- with .podAnnotations }}
      annotations: {{ toJson . }}
      {{- end }}
    spec:
      serviceAccountName: {{ $r.name }}{{ .suffix }}
      automountServiceAccountToken: {{ not (empty .callsApiServer) }}
      {{- include "registry.pod" $ | nindent 6 }}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {{ toJson $selector }}
      containers:
        - name: sync
          {{- include "registry.container" $ | nindent 10 }}
          args:
            - sync
            {{- range .args }}
            - {{ quote . }}
            {{- end }}
            - --ttl={{ .ttl }}
            - --listen=:8102
            - --url={{ $r.url }}
          ports:
            - {name: status, containerPort: 8102}
          {{- /*
          Not /ready: the registry refuses a sync until `upgrade finalize` has run, and until it has seen the new token
          entry. `helm upgrade --wait` would wait for both.
          */}}
          startupProbe:
            httpGet: {path: /health, port: status}
            periodSeconds: 2
            failureThreshold: 60
          livenessProbe:
            httpGet: {path: /health, port: status}
            periodSeconds: 10
            timeoutSeconds: 3
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /health, port: status}
            timeoutSeconds: 3
          resources: {{ toJson .resources }}
          terminationMessagePolicy: FallbackToLogsOnError
          {{- if or $r.tokens $r.tls }}
          env:
            {{- if $r.tokens }}
            - {name: SERVICE_REGISTRY_TOKEN_FILE, value: /run/registry/token}
            {{- end }}
            {{- if $r.tls }}
            - {name: SERVICE_REGISTRY_CA_FILE, value: /run/registry/ca.crt}
            {{- end }}
          {{- end }}
      {{- if or $r.tokens $r.tls .files }}
          volumeMounts:
            - {name: registry, mountPath: /run/registry, readOnly: true}
      volumes:
        - name: registry
          projected:
            sources:
              {{- if $r.tokens }}
              {{- $audience := "service-registry" }}
              {{- range $.Values.tokens.issuers }}
              {{- if eq (.name | default "kubernetes") "kubernetes" }}{{ $audience = .audience | default $audience }}{{ end }}
              {{- end }}
              - serviceAccountToken: {audience: {{ quote $audience }}, expirationSeconds: 1800, path: token}
              {{- end }}
              {{- if $r.tls }}
              - secret:
                  name: {{ quote $r.tlsSecret }}
                  items: [{key: ca.crt, path: ca.crt}]
              {{- end }}
              {{- range .files }}
              - {{ toJson . }}
              {{- end }}
      {{- end }}
{{- end }}

{{/* The values `links` with their defaults, under the key `all`. Each also gets `suffix` and `labels` for its objects. */}}
{{- define "registry.links" -}}
{{- $name := include "registry.name" . -}}
{{- $all := list -}}
{{- range .Values.links -}}
{{- $link := dict "ttl" "1h" "replicas" 2 "podLabels" dict -}}
{{- $_ := set $link "resources" (fromYaml "{requests: {cpu: 50m, memory: 128Mi}, limits: {memory: 512Mi}}") -}}
{{- range $key, $value := . }}{{ $_ := set $link $key $value }}{{ end -}}
{{- /* A datacenter's name may be too long for an object or a label, or have a `_`. Then a hash keeps it unique. */ -}}
{{- $room := sub 57 (len $name) | int -}}
{{- $id := .datacenter -}}
{{- if or (gt (len $id) $room) (not (regexMatch "^[a-z0-9]([-a-z0-9]*[a-z0-9])?$" $id)) -}}
{{- $id = print (regexReplaceAll "[-_]" $id "" | trunc (sub $room 8 | int)) (sha256sum $id | trunc 8) -}}
{{- end -}}
{{- $_ := set $link "suffix" (print "-link-" $id) -}}
{{- $_ := set $link "labels" (dict "app.kubernetes.io/component" "link" "service-registry/link" $id) -}}
{{- $all = append $all $link -}}
{{- end -}}
{{ toYaml (dict "all" $all) }}
{{- end }}
