{{- $r := include "registry.release" . | fromYaml -}}
{{- if .Values.certManager.enabled }}
{{- range $issuer, $certificates := $r.certificates }}
{{- $suffix := trimPrefix $r.name $issuer }}
{{- /* The replicas have a CA of their own: each of its certificates can act as a member. */}}
{{- $isForClients := eq $suffix "-tls" }}
{{- $foreign := and $isForClients $.Values.certManager.issuerRef }}
{{- if not $foreign }}
---
apiVersion: cert-manager.io/v1
kind: Issuer
{{ include "registry.metadata" (list $ (print $suffix "-root")) }}
spec:
  selfSigned: {}
---
apiVersion: cert-manager.io/v1
kind: Certificate
{{ include "registry.metadata" (list $ (print $suffix "-authority")) }}
spec:
  isCA: true
  commonName: {{ $issuer }}-authority
  secretName: {{ $issuer }}-authority
  secretTemplate:
    labels: {service-registry/secret-of: {{ quote $r.name }}}
  duration: 87600h0m0s
  # With the same private key, copies of ca.crt stay valid when the CA is renewed.
  privateKey: {algorithm: ECDSA, rotationPolicy: Never}
  issuerRef: {name: {{ $issuer }}-root}
---
apiVersion: cert-manager.io/v1
kind: Issuer
{{ include "registry.metadata" (list $ $suffix) }}
spec:
  ca: {secretName: {{ $issuer }}-authority}
{{- end }}
{{- range $secret, $hosts := $certificates }}
{{- $names := dict }}
{{- range $hosts }}
{{- $kind := ternary "ipAddresses" "dnsNames" (regexMatch "^[0-9.]+$|:" .) }}
{{- $_ := set $names $kind (append (get $names $kind | default list) .) }}
{{- end }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
{{ include "registry.metadata" (list $ (trimPrefix $r.name $secret)) }}
spec:
  secretName: {{ $secret }}
  secretTemplate:
    labels: {service-registry/secret-of: {{ quote $r.name }}}
  {{- toYaml $names | nindent 2 }}
  usages: [server auth{{ if not $isForClients }}, client auth{{ end }}]
  privateKey: {algorithm: ECDSA, rotationPolicy: Always}
  issuerRef: {{ $foreign | default (dict "name" $issuer) | toJson }}
{{- end }}
{{- end }}
{{- end }}
