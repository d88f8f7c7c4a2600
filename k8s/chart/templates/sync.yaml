{{- /* `registry sync kubernetes`: two pods, of which the registry lets one write. */ -}}
{{- $r := include "registry.release" . | fromYaml -}}
{{- $sync := include "registry.sync" . | fromYaml -}}
{{- if $sync.enabled }}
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

{{- $args := list "kubernetes" (print "--cluster=" $sync.cluster) }}
{{- range $read }}{{ $args = append $args (ternary "--all-namespaces" (print "--namespace=" .) (empty .)) }}{{ end }}
{{- range $sync.writeSlices }}{{ $args = append $args (print "--write-slices=" .) }}{{ end }}
{{- if $sync.readPods }}{{ $args = append $args "--read-pods" }}{{ end }}
{{- $own := dict "root" . "suffix" "-sync" "labels" (dict "app.kubernetes.io/component" "sync") "args" $args "replicas" 2 "callsApiServer" true }}
---
{{ include "registry.syncDeployment" (merge $own $sync) }}
{{- end }}
