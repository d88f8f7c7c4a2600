{{- /* `registry sync kubernetes`: two pods, of which the registry lets one write. */ -}}
{{- $r := include "registry.release" . | fromYaml -}}
{{- $sync := include "registry.sync" . | fromYaml -}}
{{- if $sync.enabled }}
{{- $selector := set (include "registry.labels" . | fromYaml) "app.kubernetes.io/component" "sync" }}
apiVersion: v1
kind: ServiceAccount
{{ include "registry.metadata" (list . "-sync") }}
automountServiceAccountToken: false

{{- /* The empty namespace stands for the whole cluster. */}}
{{- $read := ternary (list "") $sync.namespaces $sync.allNamespaces }}
{{- range $namespace := concat $read $sync.writeSlices | uniq }}
{{- $kind := ternary "ClusterRole" "Role" (empty $namespace) }}
{{- /* Releases of one name in two namespaces must not share a role. */}}
{{- $role := printf "%s-sync-%s" $r.name (sha256sum $.Release.Namespace | trunc 8) }}
{{- $metadata := dict "name" $role "labels" (include "registry.labels" $ | fromYaml) }}
{{- if $namespace }}{{ $_ := set $metadata "namespace" $namespace }}{{ end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ $kind }}
metadata: {{ toJson $metadata }}
rules:
  {{- if has $namespace $read }}
  - {apiGroups: [""], resources: [services], verbs: [list, watch]}
  - {apiGroups: [discovery.k8s.io], resources: [endpointslices], verbs: [list, watch]}
  {{- if $sync.readPods }}
  - {apiGroups: [""], resources: [pods], verbs: [list, watch]}
  {{- end }}
  {{- end }}
  {{- if has $namespace $sync.writeSlices }}
  - {apiGroups: [discovery.k8s.io], resources: [endpointslices], verbs: [create, update, delete]}
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ $kind }}Binding
metadata: {{ toJson $metadata }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: {{ $kind }}, name: {{ $role }}}
subjects:
  - {kind: ServiceAccount, name: {{ $r.name }}-sync, namespace: {{ quote $.Release.Namespace }}}
{{- end }}
---
apiVersion: apps/v1
kind: Deployment
{{ include "registry.metadata" (list . "-sync") }}
spec:
  replicas: 2
  minReadySeconds: 5
  selector:
    matchLabels: {{ toJson $selector }}
  template:
    metadata:
      labels: {{ merge dict $selector $sync.podLabels | toJson }}
      {{- with $sync.podAnnotations }}
      annotations: {{ toJson . }}
      {{- end }}
    spec:
      serviceAccountName: {{ $r.name }}-sync
      automountServiceAccountToken: true
      {{- include "registry.pod" . | nindent 6 }}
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
          {{- include "registry.container" . | nindent 10 }}
          args:
            - sync
            - kubernetes
            - --cluster={{ $sync.cluster }}
            {{- range $read }}
            - {{ ternary "--all-namespaces" (print "--namespace=" .) (empty .) }}
            {{- end }}
            {{- range $sync.writeSlices }}
            - --write-slices={{ . }}
            {{- end }}
            {{- if $sync.readPods }}
            - --read-pods
            {{- end }}
            - --ttl={{ $sync.ttl }}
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
          resources: {{ toJson $sync.resources }}
          terminationMessagePolicy: FallbackToLogsOnError
      {{- if or $r.tokens $r.tls }}
          env:
            {{- if $r.tokens }}
            - {name: SERVICE_REGISTRY_TOKEN_FILE, value: /run/registry/token}
            {{- end }}
            {{- if $r.tls }}
            - {name: SERVICE_REGISTRY_CA_FILE, value: /run/registry/ca.crt}
            {{- end }}
          volumeMounts:
            - {name: registry, mountPath: /run/registry, readOnly: true}
      volumes:
        - name: registry
          projected:
            sources:
              {{- if $r.tokens }}
              {{- $audience := "service-registry" }}
              {{- range .Values.tokens.issuers }}
              {{- if eq (.name | default "kubernetes") "kubernetes" }}{{ $audience = .audience | default $audience }}{{ end }}
              {{- end }}
              - serviceAccountToken: {audience: {{ quote $audience }}, expirationSeconds: 1800, path: token}
              {{- end }}
              {{- if $r.tls }}
              - secret:
                  name: {{ quote $r.tlsSecret }}
                  items: [{key: ca.crt, path: ca.crt}]
              {{- end }}
      {{- end }}
{{- end }}
