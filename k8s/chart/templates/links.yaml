{{- /* `registry sync datacenter`. Each link has a ServiceAccount of its own, so it can write only its own copies. */ -}}
{{- range $link := (include "registry.links" . | fromYaml).all }}
{{- $args := list "datacenter" .datacenter (print "--from=" (join "," .from)) }}
{{- range .services }}{{ $args = append $args (print "--service=" .) }}{{ end }}
{{- if kindIs "slice" .failover }}
{{- range .failover }}{{ $args = append $args (print "--failover-for=" .) }}{{ end }}
{{- else if .failover }}
{{- $args = append $args "--failover" }}
{{- end }}
{{- if and .failover (hasKey . "order") }}{{ $args = append $args (print "--order=" (int .order)) }}{{ end }}
{{- $files := list }}
{{- range list (list .tokenSecret "token" "--from-token-file") (list .caSecret "ca.crt" "--from-ca-file") }}
{{- if first . }}
{{- $path := print "source/" (index . 1) }}
{{- $args = append $args (print (last .) "=/run/registry/" $path) }}
{{- $files = append $files (dict "secret" (dict "name" (first .) "items" (list (dict "key" (index . 1) "path" $path)))) }}
{{- end }}
{{- end }}
---
apiVersion: v1
kind: ServiceAccount
{{ include "registry.metadata" (list $ .suffix) }}
automountServiceAccountToken: false
---
{{ include "registry.syncDeployment" (merge (dict "root" $ "args" $args "files" $files) $link) }}
{{- end }}
