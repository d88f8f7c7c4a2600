{{- /*
A job that runs before each install and upgrade, and never before a rollback. It checks the token entries, the settings and
the running replicas. Then it creates the missing secrets, and adds or removes members. A template cannot do that: Argo CD
lets it see nothing of the cluster, and would render new secrets at each sync. The job's rights are deleted when it succeeds.
*/ -}}
{{- $r := include "registry.release" . | fromYaml -}}
{{- $secrets := dict -}}
{{- if not (or .Values.raft.existingSecret .Values.raft.certificates) }}{{ $_ := set $secrets $r.raftSecret "--raft-key" }}{{ end -}}
{{- if and $r.tokens (not .Values.tokens.existingAdminSecret) }}{{ $_ := set $secrets $r.adminSecret "--admin-token" }}{{ end -}}
{{- if and $r.tokens .Values.backup.enabled (not .Values.tokens.existingBackupSecret) }}{{ $_ := set $secrets $r.backupSecret "--backup-token" }}{{ end -}}
{{- $args := list -}}
{{- $names := list -}}
{{- range $secret, $option := $secrets -}}
{{- $args = concat $args (list $option $secret) -}}
{{- $names = append $names $secret -}}
{{- end -}}
{{- if and $r.readReplicas (not .Values.raft.certificates) (not .Values.readReplicas.existingSecret) -}}
{{- $args = concat $args (list "--read-key" $r.readSecret $r.raftSecret) -}}
{{- $names = concat $names (list $r.readSecret $r.raftSecret) | uniq -}}
{{- end -}}
{{- if not .Values.certManager.enabled -}}
{{- range $issuer, $certificates := $r.certificates -}}
{{- $names = append $names (print $issuer "-authority") -}}
{{- range $secret, $hosts := $certificates -}}
{{- $args = concat $args (list "--certificate" $secret (print $issuer "-authority") (join "," $hosts)) -}}
{{- $names = append $names $secret -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- $hasEntries := and $r.tokens (or .Values.tokens.entries .Values.tokens.issuers (.Values.sync).enabled .Values.links) -}}

{{- /*
Only an explicit `replicas` changes the members, and not during the manual steps with `stoppedReplicas`. Changing them
needs strong rights, so we go without if Helm sees that the number is right. A further claim shows that it was once higher.
*/ -}}
{{- $count := len $r.pods -}}
{{- $set := lookup "apps/v1" "StatefulSet" .Release.Namespace $r.name | default dict -}}
{{- $setsMembers := and .Values.replicas (not .Values.stoppedReplicas) | empty | not -}}
{{- if and $setsMembers (eq (int ($set.spec).replicas) $count) (or (eq $count 3) (eq (int ($set.status).readyReplicas) $count)) -}}
{{- $setsMembers = lookup "v1" "PersistentVolumeClaim" .Release.Namespace (printf "data-%s-%d" $r.name $count) | empty | not -}}
{{- else if and $setsMembers (not $set) (lookup "v1" "ServiceAccount" .Release.Namespace "default") -}}
{{- /* An install or a recovery, unless the StatefulSet has left further pods behind. Argo CD finds no object at all. */ -}}
{{- $setsMembers = and .Release.IsUpgrade (lookup "v1" "Pod" .Release.Namespace (printf "%s-%d" $r.name $count)) | empty | not -}}
{{- end -}}
{{- $revision := include "registry.revision" . -}}
{{- $change := dict "name" $r.name "pods" (sub $count .Values.stoppedReplicas) "isCountGiven" (not (empty .Values.replicas)) -}}
{{- $change = merge $change (dict "setsMembers" $setsMembers "revision" $revision "isForced" (eq (toString .Values.upgradeAnyway) $revision)) -}}
{{- $_ := set $change "hasOtherSettings" (not (empty (or .Values.envFrom .Values.extraVolumes))) -}}
{{- $movesClients := or $r.readReplicas (lookup "apps/v1" "Deployment" .Release.Namespace (print $r.name "-read")) | empty | not -}}
{{- if $movesClients }}{{ $_ = set $change "readReplicas" $r.readReplicas }}{{ end -}}
{{- $replica := include "registry.replicaPod" . | fromYaml -}}

{{- $rules := list -}}
{{- if $args -}}
{{- /* Kubernetes cannot limit `create` to names. */ -}}
{{- $rules = append $rules (dict "resources" (list "secrets") "verbs" (list "create")) -}}
{{- $rules = append $rules (dict "resources" (list "secrets") "verbs" (list "get") "resourceNames" $names) -}}
{{- end -}}
{{- if $setsMembers -}}
{{- $rules = append $rules (dict "resources" (list "pods/exec") "verbs" (list "get" "create") "resourceNames" $r.pods) -}}
{{- range untilStep $count 7 1 -}}
{{- $rules = append $rules (dict "resources" (list "pods") "verbs" (list "get" "delete") "resourceNames" (list (printf "%s-%d" $r.name .))) -}}
{{- end -}}
{{- end -}}
{{- $moving := list (dict "resources" (list "pods") "verbs" (list "get" "patch") "resourceNames" $r.pods) -}}
{{- $moving = append $moving (dict "apiGroups" (list "apps") "resources" (list "deployments") "verbs" (list "get") "resourceNames" (list (print $r.name "-read"))) -}}
{{- if $movesClients }}{{ $rules = concat $rules $moving }}{{ end -}}
{{- $files := pick $replica.metadata.annotations "service-registry/config" -}}
{{- if $hasEntries }}{{ $_ = set $files "service-registry/tokens" (include "registry.tokensToml" .) }}{{ end -}}

{{ include "registry.hookJob" (dict "root" . "component" "setup" "hooks" "pre-install,pre-upgrade" "rules" $rules "annotations" $files) }}
      containers:
        - name: setup
          {{- include "registry.jobContainer" . | nindent 10 }}
          args:
            - chart-setup
            - {{ quote $r.name }}
            {{- range $args }}
            - {{ quote . }}
            {{- end }}
            {{- if $hasEntries }}
            - --check-tokens=/values/tokens.entries
            {{- end }}
            {{- if $r.readReplicas }}
            - --read-replicas
            {{- end }}
            {{- if and $setsMembers (gt (int ($set.spec).replicas) $count) }}
            - --remove-members
            {{- end }}
          # The settings of the first replica, to check them.
          env:
            - {name: CHART_CHANGE, value: {{ toJson $change | quote }}}
            - {name: SERVICE_REGISTRY_NODE_ID, value: {{ first $r.pods }}}
            {{- range rest (first $replica.spec.containers).env }}
            - {{ toJson . }}
            {{- end }}
          {{- with .Values.envFrom }}
          {{- /* This install may be the one that creates the source. */}}
          envFrom:
            {{- range . }}
            {{- $source := deepCopy . }}
            {{- range omit $source "prefix" }}{{ $_ = set . "optional" true }}{{ end }}
            - {{ toJson $source }}
            {{- end }}
          {{- end }}
      {{- if or $hasEntries .Values.config }}
          volumeMounts:
            {{- if $hasEntries }}
            - {name: values, mountPath: /values}
            {{- end }}
            {{- if .Values.config }}
            - {name: config, mountPath: /app/config}
            {{- end }}
      volumes:
        {{- if $hasEntries }}
        - name: values
          downwardAPI:
            items:
              - path: tokens.entries
                fieldRef: {fieldPath: "metadata.annotations['service-registry/tokens']"}
        {{- end }}
        {{- range $replica.spec.volumes }}
        {{- if and $.Values.config (eq .name "config") }}
        - {{ toJson . }}
        {{- end }}
        {{- end }}
      {{- end }}

{{- if $r.readReplicas }}
{{- /* registry/commands/operate/chart/read_replicas.py explains this second job. */}}
{{ include "registry.hookJob" (dict "root" . "component" "hand-over" "hooks" "post-upgrade" "rules" $moving "annotations" dict) }}
      containers:
        - name: hand-over
          {{- include "registry.jobContainer" . | nindent 10 }}
          args: [chart-setup, {{ quote $r.name }}, --hand-over]
          env:
            - {name: CHART_CHANGE, value: {{ toJson $change | quote }}}
{{- end }}
