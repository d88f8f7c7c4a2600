{{/* The fields that all pods share. */}}
{{- define "registry.pod" -}}
{{- $context := dict "runAsNonRoot" true "fsGroupChangePolicy" "OnRootMismatch" "seccompProfile" (dict "type" "RuntimeDefault") -}}
{{- if not .Values.openshift -}}
{{- $context = merge $context (dict "runAsUser" 10001 "runAsGroup" 10001 "fsGroup" 10001) -}}
{{- end -}}
{{- /* Kubernetes would set SERVICE_REGISTRY_PORT=tcp://... for our Service, which looks like a setting. */ -}}
enableServiceLinks: false
securityContext: {{ mergeOverwrite $context .Values.podSecurityContext | toJson }}
{{- range $field := list "imagePullSecrets" "priorityClassName" "nodeSelector" "tolerations" }}
{{- with get $.Values $field }}
{{ $field }}: {{ toJson . }}
{{- end }}
{{- end }}
{{- end }}

{{/* The fields that all containers share. */}}
{{- define "registry.container" -}}
{{- $image := .Values.image -}}
{{- $tag := $image.tag | default .Chart.AppVersion | toJson | trimAll "\"" -}}
image: {{ print $image.repository (ternary (print ":" $tag) (print "@" $image.digest) (empty $image.digest)) | quote }}
imagePullPolicy: {{ $image.pullPolicy }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: [ALL]
{{- end }}

{{- define "registry.jobContainer" -}}
{{ include "registry.container" . }}
resources: {{ toJson .Values.jobs.resources }}
terminationMessagePolicy: FallbackToLogsOnError
{{- end }}

{{/* The labels and annotations of a job's pod. Takes: list $ COMPONENT ANNOTATIONS. */}}
{{- define "registry.jobMetadata" -}}
{{- $ := first . -}}
labels: {{ merge (include "registry.labels" $ | fromYaml) (dict "app.kubernetes.io/component" (index . 1)) $.Values.jobs.podLabels | toJson }}
{{- with merge (last .) $.Values.jobs.podAnnotations }}
annotations: {{ toJson . }}
{{- end }}
{{- end }}

{{/*
A pod that runs one command. Takes a dict:
  root, component, args, and optionally command and annotations
  claims: volumes to mount, by their folder's name
  tokenSecret: for a command that asks the replicas
*/}}
{{- define "registry.jobPod" -}}
{{- $ := .root -}}
{{- $r := include "registry.release" $ | fromYaml -}}
{{- $hasToken := and .tokenSecret $r.tokens -}}
{{- $hasTls := and .tokenSecret $r.tls -}}
metadata:
  {{- include "registry.jobMetadata" (list $ .component (.annotations | default dict)) | nindent 2 }}
spec:
  restartPolicy: Never
  serviceAccountName: {{ quote $r.name }}
  automountServiceAccountToken: false
  {{- include "registry.pod" $ | nindent 2 }}
  containers:
    - name: {{ .component }}
      {{- include "registry.jobContainer" $ | nindent 6 }}
      {{- with .command }}
      command: {{ toJson . }}
      {{- end }}
      args: {{ toJson .args }}
      {{- if or $hasToken $hasTls }}
      env:
        {{- if $hasToken }}
        - name: SERVICE_REGISTRY_TOKEN
          valueFrom:
            secretKeyRef: {name: {{ quote .tokenSecret }}, key: token}
        {{- end }}
        {{- if $hasTls }}
        - name: SERVICE_REGISTRY_CA_FILE
          value: /run/secrets/tls/ca.crt
        {{- end }}
      {{- end }}
  {{- if or .claims $hasTls }}
      volumeMounts:
        {{- range $folder, $_ := .claims }}
        - {name: {{ $folder }}, mountPath: /{{ $folder }}}
        {{- end }}
        {{- if $hasTls }}
        - {name: tls, mountPath: /run/secrets/tls, readOnly: true}
        {{- end }}
  volumes:
    {{- range $folder, $claim := .claims }}
    - name: {{ $folder }}
      persistentVolumeClaim: {claimName: {{ quote $claim }}}
    {{- end }}
    {{- if $hasTls }}
    - name: tls
      secret:
        secretName: {{ quote $r.tlsSecret }}
        items: [{key: ca.crt, path: ca.crt}]
    {{- end }}
  {{- end }}
{{- end }}

{{/* Takes the values `storage` or `backup`. */}}
{{- define "registry.claim" -}}
accessModes: [ReadWriteOnce]
{{- with .storageClass }}
storageClassName: {{ quote . }}
{{- end }}
resources:
  requests:
    storage: {{ .size }}
{{- end }}
