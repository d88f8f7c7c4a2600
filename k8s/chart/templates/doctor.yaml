{{- $r := include "registry.release" . | fromYaml -}}
{{- $hook := dict "helm.sh/hook" "test" -}}
{{- $args := list "doctor" "--url" $r.url -}}
{{- $pod := include "registry.jobPod" (dict "root" . "component" "doctor" "args" $args "tokenSecret" $r.adminSecret "annotations" $hook) | fromYaml -}}
apiVersion: v1
kind: Pod
{{ merge $pod (include "registry.metadata" (list . "-doctor") | fromYaml) | toYaml }}
