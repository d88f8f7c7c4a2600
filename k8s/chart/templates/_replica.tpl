{{/* The template of the replicas' pods. k8s/base/statefulset.yaml gives the reasons for the fields. A test compares the two. */}}
{{- define "registry.replicaPod" -}}
{{- $r := include "registry.release" . | fromYaml -}}
{{- $selector := include "registry.replicaLabels" . | fromYaml -}}
{{- $everywhere := ternary "[::]" "0.0.0.0" .Values.ipv6 -}}
{{- /* `helm upgrade --reuse-values` leaves out the defaults of newer values. */ -}}
{{- $hana := .Values.hana | default dict -}}
{{- $hanaSecrets := dict "hana" $hana.loginSecret "hana-ca" $hana.caSecret -}}
{{- $peers := list -}}
{{- range $r.pods -}}
{{- $peers = append $peers (printf "%s=%s.%s-headless:8101" . . $r.name) -}}
{{- end -}}

{{- $annotations := dict "prometheus.io/scrape" "true" "prometheus.io/port" "8100" "prometheus.io/path" "/metrics" -}}
{{- if $r.tls }}{{ $_ := set $annotations "prometheus.io/scheme" "https" }}{{ end -}}
{{- /* The replicas authenticate each other, and a sidecar would hide the addresses of clients. */ -}}
{{- $mesh := dict "traffic.sidecar.istio.io/excludeInboundPorts" (list 8101) "traffic.sidecar.istio.io/excludeOutboundPorts" (list 8101) -}}
{{- $meshLabels := dict -}}
{{- if (.Values.mesh).excludeClientPorts -}}
{{- $_ := set $mesh "traffic.sidecar.istio.io/excludeInboundPorts" (list 8100 8101 8600 18000) -}}
{{- /* Otherwise the sidecars of clients would wrap their requests in Istio's TLS, which no sidecar unwraps here. */ -}}
{{- $_ = set $meshLabels "security.istio.io/tlsMode" "disabled" -}}
{{- end -}}
{{- range $key, $ours := $mesh -}}
{{- $theirs := get $.Values.podAnnotations $key | nospace | splitList "," | compact -}}
{{- $_ := set $mesh $key (concat $theirs (toStrings $ours) | uniq | join ",") -}}
{{- end -}}
{{- /* The settings file is part of the pod, so a wrong one reaches only the first replaced replica. */ -}}
{{- with .Values.config }}{{ $_ := set $annotations "service-registry/config" (toJson .) }}{{ end -}}

metadata:
  labels: {{ merge dict $selector .Values.podLabels $meshLabels | toJson }}
  annotations: {{ merge $mesh .Values.podAnnotations $annotations | toJson }}
spec:
  serviceAccountName: {{ quote $r.name }}
  {{- /* With its token a replica fetches the keys that sign the tokens of ServiceAccounts. */}}
  automountServiceAccountToken: {{ $r.tokens }}
  terminationGracePeriodSeconds: {{ .Values.terminationGracePeriodSeconds }}
  {{- include "registry.pod" . | nindent 2 }}
  {{- $sameNode := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" (dict "matchLabels" $selector) }}
  affinity:
    podAntiAffinity:
      {{- if eq .Values.spread.nodes "required" }}
      requiredDuringSchedulingIgnoredDuringExecution:
        - {{ toJson $sameNode }}
      {{- else }}
      preferredDuringSchedulingIgnoredDuringExecution:
        - weight: 100
          podAffinityTerm: {{ toJson $sameNode }}
      {{- end }}
  topologySpreadConstraints:
    - topologyKey: topology.kubernetes.io/zone
      maxSkew: 1
      whenUnsatisfiable: {{ ternary "DoNotSchedule" "ScheduleAnyway" (eq .Values.spread.zones "required") }}
      labelSelector:
        matchLabels: {{ toJson $selector }}
  containers:
    - name: service-registry
      {{- include "registry.container" . | nindent 6 }}
      env:
        - name: SERVICE_REGISTRY_NODE_ID
          valueFrom:
            fieldRef: {fieldPath: metadata.name}
        - name: SERVICE_REGISTRY_PEERS
          value: {{ join "," $peers }}
        - name: SERVICE_REGISTRY_ADVERTISE
          value: {{ $r.scheme }}://$(SERVICE_REGISTRY_NODE_ID).{{ $r.name }}-headless.{{ .Release.Namespace }}.svc:8100
        - {name: SERVICE_REGISTRY_DATA_DIR, value: /data}
        - {name: SERVICE_REGISTRY_RAFT_KEY_FILE, value: /run/secrets/raft/raft.key}
        {{- if .Values.raft.certificates }}
        - {name: SERVICE_REGISTRY_RAFT_TLS_CERT_FILE, value: /run/secrets/raft/$(SERVICE_REGISTRY_NODE_ID)/tls.crt}
        - {name: SERVICE_REGISTRY_RAFT_TLS_KEY_FILE, value: /run/secrets/raft/$(SERVICE_REGISTRY_NODE_ID)/tls.key}
        - {name: SERVICE_REGISTRY_RAFT_TLS_CA_FILE, value: /run/secrets/raft/$(SERVICE_REGISTRY_NODE_ID)/ca.crt}
        {{- end }}
        {{- if $r.tokens }}
        - {name: SERVICE_REGISTRY_TOKENS_FILE, value: /run/secrets/tokens}
        {{- /* For commands by `kubectl exec` that ask the other replicas, such as the doctor. */}}
        - {name: SERVICE_REGISTRY_TOKEN_FILE, value: /run/secrets/tokens/admin.token}
        {{- if not (hasKey .Values.settings "SERVICE_REGISTRY_OPEN_METRICS") }}
        - {name: SERVICE_REGISTRY_OPEN_METRICS, value: "true"}
        {{- end }}
        {{- end }}
        {{- if $r.tls }}
        - {name: SERVICE_REGISTRY_TLS_CERT_FILE, value: /run/secrets/tls/tls.crt}
        - {name: SERVICE_REGISTRY_TLS_KEY_FILE, value: /run/secrets/tls/tls.key}
        {{- end }}
        {{- if .Values.ipv6 }}
        - {name: SERVICE_REGISTRY_BIND, value: "[::]:8100"}
        - {name: SERVICE_REGISTRY_RAFT_BIND, value: "[::]:8101"}
        {{- end }}
        {{- if .Values.dns.enabled }}
        - {name: SERVICE_REGISTRY_DNS_BIND, value: "{{ $everywhere }}:8600"}
        {{- end }}
        {{- if .Values.xds.enabled }}
        - {name: SERVICE_REGISTRY_XDS_BIND, value: "{{ $everywhere }}:18000"}
        {{- end }}
        {{- with .Values.datacenter }}
        {{- /* Images of 0.3.0 know only this name of the setting. */}}
        - {name: SERVICE_REGISTRY_CONSUL_DATACENTER, value: {{ quote . }}}
        {{- end }}
        {{- if $hana.url }}
        - {name: HANA_ODATA_URL, value: {{ $hana.url | replace "$" "$$" | quote }}}
        - {name: HANA_SERVICE_KEY_FILE, value: /run/secrets/hana}
        {{- end }}
        {{- if $hana.caSecret }}
        - {name: HANA_TLS_CA_FILE, value: /run/secrets/hana-ca/ca.crt}
        {{- end }}
        {{- range $name, $value := .Values.settings }}
        {{- if regexMatch "^SERVICE_REGISTRY_(NODE_ID|READ_REPLICA|PEERS|ADVERTISE|DATA_DIR|.*BIND|(RAFT_.*|TOKENS?|TLS_CERT|TLS_KEY)_FILE)$" $name }}
        {{- fail (printf "the chart sets %s itself: remove it from settings, and see the values dns, xds, ipv6, raft, readReplicas, tls and tokens" $name) }}
        {{- else if not (kindIs "invalid" $value) }}
        - name: {{ quote $name }}
          {{- /* Kubernetes would replace $(NAME) and $$. */}}
          value: {{ ternary $value (toJson $value) (kindIs "string" $value) | replace "$" "$$" | quote }}
        {{- end }}
        {{- end }}
      {{- with .Values.envFrom }}
      envFrom: {{ toJson . }}
      {{- end }}
      ports:
        - {name: http, containerPort: 8100}
        - {name: raft, containerPort: 8101}
        {{- if .Values.dns.enabled }}
        {{- /* TCP works without an entry. Helm 3 would mix up two entries with one number. */}}
        - {name: dns, containerPort: 8600, protocol: UDP}
        {{- end }}
        {{- if .Values.xds.enabled }}
        - {name: grpc-xds, containerPort: 18000}
        {{- end }}
      startupProbe:
        httpGet: {path: /health, port: http, scheme: {{ upper $r.scheme }}}
        periodSeconds: 2
        failureThreshold: 150
      livenessProbe:
        httpGet: {path: /health, port: http, scheme: {{ upper $r.scheme }}}
        periodSeconds: 10
        timeoutSeconds: 3
        failureThreshold: 6
      readinessProbe:
        httpGet: {path: /ready, port: http, scheme: {{ upper $r.scheme }}}
        periodSeconds: 3
        timeoutSeconds: 2
        failureThreshold: 2
      lifecycle:
        preStop:
          exec:
            command: [python, -c, "import time; time.sleep(2)"]
      resources: {{ toJson .Values.resources }}
      volumeMounts:
        - {name: data, mountPath: /data}
        - {name: tmp, mountPath: /tmp}
        - {name: raft-key, mountPath: /run/secrets/raft, readOnly: true}
        {{- if $r.tokens }}
        - {name: tokens, mountPath: /run/secrets/tokens, readOnly: true}
        {{- end }}
        {{- if $r.tls }}
        - {name: tls, mountPath: /run/secrets/tls, readOnly: true}
        {{- end }}
        {{- if .Values.config }}
        - {name: config, mountPath: /app/config, readOnly: true}
        {{- end }}
        {{- range $volume, $secret := $hanaSecrets }}
        {{- if $secret }}
        - {name: {{ $volume }}, mountPath: /run/secrets/{{ $volume }}, readOnly: true}
        {{- end }}
        {{- end }}
        {{- range .Values.extraVolumeMounts }}
        - {{ toJson . }}
        {{- end }}
  volumes:
    - name: tmp
      emptyDir: {sizeLimit: 64Mi}
    - name: raft-key
      projected:
        defaultMode: 0440
        sources:
          {{- if .Values.raft.certificates }}
          {{- range $number, $pod := $r.pods }}
          - secret:
              {{- if lt $number (len $.Values.raft.existingCertificates) }}
              name: {{ index $.Values.raft.existingCertificates $number | quote }}
              {{- else }}
              name: {{ $r.name }}-raft-{{ $number }}
              {{- end }}
              items:
                {{- range list "tls.crt" "tls.key" "ca.crt" }}
                - {key: {{ . }}, path: {{ $pod }}/{{ . }}}
                {{- end }}
          {{- end }}
          {{- end }}
          {{- /* With certificates, the replicas accept the Raft key until its secret is deleted. */}}
          - secret:
              name: {{ quote $r.raftSecret }}
              optional: {{ .Values.raft.certificates }}
    {{- if $r.tokens }}
    - name: tokens
      projected:
        defaultMode: 0440
        sources:
          - configMap:
              name: {{ $r.name }}-tokens
          - secret:
              name: {{ quote $r.adminSecret }}
              items: [{key: token, path: admin.token}]
          - secret:
              name: {{ quote $r.adminSecret }}
              items: [{key: tokens.toml, path: admin.toml}]
              optional: true
          {{- if and .Values.backup.enabled (ne $r.backupSecret $r.adminSecret) }}
          - secret:
              name: {{ quote $r.backupSecret }}
              items: [{key: tokens.toml, path: backup.toml}]
              optional: true
          {{- end }}
          {{- with .Values.tokens.existingSecret }}
          {{- if not (or (eq . $r.adminSecret) (and $.Values.backup.enabled (eq . $r.backupSecret))) }}
          - secret:
              name: {{ quote . }}
              items: [{key: tokens.toml, path: tokens.toml}]
          {{- end }}
          {{- end }}
    {{- end }}
    {{- if $r.tls }}
    - name: tls
      secret:
        secretName: {{ quote $r.tlsSecret }}
        defaultMode: 0440
    {{- end }}
    {{- if .Values.config }}
    - name: config
      downwardAPI:
        items:
          - path: service_registry.json
            fieldRef: {fieldPath: "metadata.annotations['service-registry/config']"}
    {{- end }}
    {{- range $volume, $secret := $hanaSecrets }}
    {{- if $secret }}
    - name: {{ $volume }}
      {{- /* A replica must start without its logs' secrets. The lines wait meanwhile. */}}
      secret: {secretName: {{ quote $secret }}, defaultMode: 0440, optional: true}
    {{- end }}
    {{- end }}
    {{- range .Values.extraVolumes }}
    - {{ toJson . }}
    {{- end }}
{{- end }}

{{/* A hash of that template. It begins with a letter, so that YAML never takes it for a number. */}}
{{- define "registry.revision" -}}
r{{ include "registry.replicaPod" . | fromYaml | toJson | sha256sum | trunc 12 }}
{{- end }}
