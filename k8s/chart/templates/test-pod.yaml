{{- /* A pod that only waits, for `kubectl exec`. The load of a test must not share a replica's CPU and memory. */ -}}
{{- if (.Values.testPod).enabled }}
{{- $r := include "registry.release" . | fromYaml }}
{{- $pod := include "registry.jobPod" (dict "root" . "component" "test" "command" (list "sleep") "args" (list "infinity") "tokenSecret" $r.adminSecret) | fromYaml }}
{{- $container := first $pod.spec.containers }}
{{- $_ := set $container "resources" (.Values.testPod.resources | default dict) }}
{{- $_ = set $container "env" (append ($container.env | default list) (dict "name" "SERVICE_REGISTRY_URL" "value" $r.url)) }}
{{- $_ = set $container "volumeMounts" (append ($container.volumeMounts | default list) (dict "name" "tmp" "mountPath" "/tmp")) }}
{{- $_ = set $pod.spec "volumes" (append ($pod.spec.volumes | default list) (dict "name" "tmp" "emptyDir" (dict "sizeLimit" "64Mi"))) }}
{{- $replicas := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" (dict "matchLabels" (include "registry.replicaLabels" . | fromYaml)) }}
{{- $apart := dict "preferredDuringSchedulingIgnoredDuringExecution" (list (dict "weight" 100 "podAffinityTerm" $replicas)) }}
{{- $_ = mergeOverwrite $pod.spec (dict "restartPolicy" "Always" "terminationGracePeriodSeconds" 1 "affinity" (dict "podAntiAffinity" $apart)) }}
apiVersion: apps/v1
kind: Deployment
{{ include "registry.metadata" (list . "-test") }}
spec:
  selector:
    matchLabels: {{ set (include "registry.labels" . | fromYaml) "app.kubernetes.io/component" "test" | toJson }}
  template:
    {{- toYaml $pod | nindent 4 }}
{{- end }}
