{{- $r := include "registry.release" . | fromYaml -}}
{{- if .Values.ingress.enabled }}
{{- with .Values.ingress }}
apiVersion: networking.k8s.io/v1
kind: Ingress
{{ include "registry.metadata" (list $ "") }}
  {{- /* Blocking queries are silent for up to ten minutes. */}}
  {{- $nginx := dict "nginx.ingress.kubernetes.io/backend-protocol" (upper $r.scheme) "nginx.ingress.kubernetes.io/proxy-read-timeout" "660" }}
  annotations: {{ merge dict .annotations $nginx | toJson }}
spec:
  {{- with .className }}
  ingressClassName: {{ quote . }}
  {{- end }}
  {{- if .tlsSecret }}
  tls:
    - hosts: [{{ quote .host }}]
      secretName: {{ quote .tlsSecret }}
  {{- end }}
  rules:
    - host: {{ quote .host }}
      http:
        paths:
          - path: /
            pathType: Prefix
            backend:
              service:
                name: {{ quote $r.name }}
                port: {name: http}
{{- end }}
{{- end }}
