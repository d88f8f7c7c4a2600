{{- $r := include "registry.release" . | fromYaml -}}
apiVersion: v1
kind: Service
{{ include "registry.metadata" (list . "") }}
  {{- with .Values.service.annotations }}
  annotations: {{ toJson . }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  selector:
    {{- include "registry.servingLabels" . | nindent 4 }}
  ports:
    - {name: http, port: 8100, targetPort: http, appProtocol: {{ $r.scheme }}}
    {{- if .Values.xds.enabled }}
    - {name: grpc-xds, port: 18000, targetPort: grpc-xds, appProtocol: {{ ternary "tls" "grpc" $r.tls }}}
    {{- end }}
---
apiVersion: v1
kind: Service
{{- /* The label is for the ServiceMonitor. Argo CD may overwrite app.kubernetes.io/instance here. */}}
{{ include "registry.metadata" (list . "-headless" (dict "service-registry/replicas-of" $r.name)) }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    {{- include "registry.replicaLabels" . | nindent 4 }}
  ports:
    - {name: http, port: 8100, targetPort: http, appProtocol: {{ $r.scheme }}}
    - {name: raft, port: 8101, targetPort: raft}
{{- if .Values.dns.enabled }}
---
apiVersion: v1
kind: Service
{{ include "registry.metadata" (list . "-dns") }}
spec:
  {{- with .Values.dns.clusterIP }}
  clusterIP: {{ quote . }}
  {{- end }}
  selector:
    {{- include "registry.servingLabels" . | nindent 4 }}
  ports:
    - {name: dns, port: 53, targetPort: 8600, protocol: UDP}
    - {name: dns-tcp, port: 53, targetPort: 8600, protocol: TCP}
{{- end }}
