{{- /* Refuses values that do not fit together, or do not fit the running release. It renders nothing. */ -}}
{{- $r := include "registry.release" . | fromYaml -}}
{{- $replicas := len $r.pods -}}

{{- if regexMatch "[:@][^/]*$" .Values.image.repository -}}
{{- fail "image.repository must not hold a tag or a digest: put that into image.tag or image.digest" -}}
{{- end -}}

{{- range $part := list "tokens" "tls" "networkPolicy" -}}
{{- $values := get $.Values $part -}}
{{- range $field, $value := omit $values "enabled" "checked" -}}
{{- if and $value (not (get $r $part)) (not (kindIs "bool" $values.enabled)) -}}
{{- fail (printf "%s.%s has no effect: set secure=true or %s.enabled=true" $part $field $part) -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{- if and .Values.certManager.issuerRef (not .Values.certManager.enabled) -}}
{{- fail "certManager.issuerRef has no effect: set certManager.enabled=true" -}}
{{- end -}}

{{- if and .Values.certManager.enabled (not $r.certificates) -}}
{{- fail "certManager.enabled has no certificate to make: set secure, tls.enabled or raft.certificates, without existing secrets" -}}
{{- end -}}

{{- if and .Values.backup.existingClaim (not .Values.backup.enabled) -}}
{{- fail "backup.existingClaim has no effect: set backup.enabled=true" -}}
{{- end -}}

{{- with .Values.raft.existingCertificates -}}
{{- if or (lt (len .) $replicas) (not $.Values.raft.certificates) -}}
{{- fail (printf "raft.existingCertificates needs raft.certificates=true, and a secret for each of the %d replicas" $replicas) -}}
{{- end -}}
{{- end -}}

{{- $read := .Values.readReplicas | default dict -}}
{{- if $r.readReplicas -}}
{{- $own := first (include "registry.readReplicaPod" . | fromYaml).spec.containers -}}
{{- $ofMembers := include "registry.memoryLimit" .Values.resources | float64 -}}
{{- $ofReaders := include "registry.memoryLimit" $own.resources | float64 -}}
{{- if and $read.maxReplicas (lt (int $read.maxReplicas) (int $r.readReplicas)) -}}
{{- fail "readReplicas.maxReplicas must not be less than readReplicas.replicas" -}}
{{- else if and $ofReaders (or (not $ofMembers) (lt $ofReaders $ofMembers)) -}}
{{- fail "a read replica holds all that a member holds: raise the memory limit in readReplicas.resources to that in resources" -}}
{{- else if and .Values.raft.existingCertificates (not $read.existingSecret) -}}
{{- fail "with raft.existingCertificates, set readReplicas.existingSecret: a certificate for the DNS name read-replica.service-registry" -}}
{{- else if or (eq $r.readSecret $r.raftSecret) (has $r.readSecret .Values.raft.existingCertificates) (regexMatch (printf "^%s-raft-([0-6]|authority)$" $r.name) $r.readSecret) -}}
{{- fail "readReplicas.existingSecret names a secret of the members, with which a read replica could vote: give it one of its own" -}}
{{- end -}}
{{- else if and (not (kindIs "bool" $read.enabled)) (values $read | compact) -}}
{{- fail "the value readReplicas has no effect: set readReplicas.enabled=true" -}}
{{- end -}}

{{- range $part := list "ingress" "gateway" -}}
{{- with get $.Values $part -}}
{{- if and .enabled (not .host) -}}
{{- fail (printf "the %s needs %s.host" $part $part) -}}
{{- else if and .enabled (not $r.tokens) (not .withoutTokens) -}}
{{- fail (printf "every client that reaches the %s could register services: set secure=true, or %s.withoutTokens=true" $part $part) -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{- if and (.Values.gateway).enabled (not .Values.gateway.parentRefs) -}}
{{- fail "the gateway needs gateway.parentRefs, such as [{name: public, namespace: gateways, sectionName: https}]" -}}
{{- end -}}

{{- with .Values.monitoring -}}
{{- if and (or .alerts .dashboard) (not .serviceMonitor) (not .job) -}}
{{- fail "the alerts and the dashboard would find no metrics: set monitoring.serviceMonitor=true, or name your own scrape job in monitoring.job" -}}
{{- else if and .serviceMonitor $r.tokens (hasKey $.Values.settings "SERVICE_REGISTRY_OPEN_METRICS") -}}
{{- fail "the ServiceMonitor sends no token: remove SERVICE_REGISTRY_OPEN_METRICS from settings, or scrape with a job of your own" -}}
{{- end -}}
{{- end -}}

{{- $sync := include "registry.sync" . | fromYaml -}}
{{- if $sync.enabled -}}
{{- if not $sync.cluster -}}
{{- fail "the sync needs sync.cluster: your name for this Kubernetes cluster, such as prod" -}}
{{- else if and $sync.allNamespaces .Values.sync.namespaces -}}
{{- fail "set either sync.namespaces or sync.allNamespaces" -}}
{{- end -}}
{{- range $sync.writeSlices -}}
{{- if not (or $sync.allNamespaces (has . $sync.namespaces)) -}}
{{- fail (printf "sync.writeSlices has %s: add it to sync.namespaces, too" .) -}}
{{- end -}}
{{- end -}}
{{- else if and $sync.cluster (not (kindIs "bool" $sync.enabled)) -}}
{{- fail "sync.cluster has no effect: set sync.enabled=true" -}}
{{- end -}}

{{- $config := .Values.config | default dict -}}
{{- $set := .Values.settings | default dict -}}
{{- $hana := .Values.hana | default dict -}}
{{- if $hana.url -}}
{{- include "registry.hanaPort" $hana.url | trunc 0 -}}
{{- if not $hana.loginSecret -}}
{{- fail "hana.url needs hana.loginSecret: the secret with the service key, or with username and password" -}}
{{- else if and $hana.egress (not $r.networkPolicy) (not (kindIs "bool" .Values.networkPolicy.enabled)) -}}
{{- fail "hana.egress has no effect: set secure=true or networkPolicy.enabled=true" -}}
{{- end -}}
{{- /* With each of these, the replicas would not start, or would ignore a value. */ -}}
{{- range $name := list "ODATA_URL" "USERNAME" "PASSWORD" "PASSWORD_FILE" "SERVICE_KEY_FILE" "TLS_CA_FILE" -}}
{{- if or (get $set (print "HANA_" $name)) (get ($config.hana | default dict) (lower $name)) -}}
{{- fail (printf "the value hana sets the URL, the login and the CA: remove HANA_%s from settings and config" $name) -}}
{{- end -}}
{{- end -}}
{{- if and (hasPrefix "http://" $hana.url) (not (or $set.HANA_ALLOW_PLAINTEXT ($config.hana).allow_plaintext)) -}}
{{- fail "hana.url begins with http://, so the login would be sent unencrypted: use https://, or set settings.HANA_ALLOW_PLAINTEXT=1" -}}
{{- end -}}
{{- else if or $hana.loginSecret $hana.caSecret $hana.egress -}}
{{- fail "the value hana has no effect without hana.url" -}}
{{- end -}}
{{- $own := list .Values.datacenter $set.SERVICE_REGISTRY_DATACENTER $set.SERVICE_REGISTRY_CONSUL_DATACENTER $config.datacenter ($config.consul).datacenter | compact -}}
{{- if and .Values.datacenter (gt (len $own) 1) -}}
{{- fail "the value datacenter names this datacenter: remove its name from settings and config" -}}
{{- end -}}
{{- /* envFrom may hold the name. */ -}}
{{- $own = first $own | default (ternary "dc1" "" (empty .Values.envFrom)) | toString -}}
{{- $linked := list -}}
{{- range .Values.links -}}
{{- if eq .datacenter $own -}}
{{- fail (printf "links has %s, which is the name of this datacenter: give the link, or the value datacenter, another name" $own) -}}
{{- else if has .datacenter $linked -}}
{{- fail (printf "links has %s twice: a datacenter has one link, with all its services" .datacenter) -}}
{{- else if and (hasKey . "order") (not (hasKey . "failover")) -}}
{{- fail (printf "the order of the link to %s has no effect: set its failover" .datacenter) -}}
{{- else if and .caSecret (not (contains "https://" (join "," .from))) -}}
{{- fail (printf "the caSecret of the link to %s has no effect: its URLs must begin with https://" .datacenter) -}}
{{- else if and .egress (not $r.networkPolicy) (not (kindIs "bool" $.Values.networkPolicy.enabled)) -}}
{{- fail (printf "the egress of the link to %s has no effect: set secure=true or networkPolicy.enabled=true" .datacenter) -}}
{{- end -}}
{{- $linked = append $linked .datacenter -}}
{{- end -}}

{{- $started := sub $replicas .Values.stoppedReplicas -}}
{{- if lt $started 3 -}}
{{- fail "stoppedReplicas is only for five or seven replicas: set stoppedReplicas=0" -}}
{{- end -}}

{{- /* `helm template`, and so Argo CD, finds nothing from here on. */ -}}
{{- if and .Release.IsInstall (not $r.tokens) (not (kindIs "bool" .Values.tokens.enabled)) (lookup "v1" "Secret" .Release.Namespace $r.adminSecret) -}}
{{- fail "a former release of this name had tokens, and these values would serve its catalog without. Pass its values, or set tokens.enabled=false if you mean it" -}}
{{- end -}}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace $r.name -}}
{{- /* The set-up job removes members, or fails if its image is too old for that. */ -}}
{{- $removes := and $.Values.replicas (not $.Values.stoppedReplicas) -}}
{{- if and (gt (int64 .spec.replicas) (min $replicas (add1 $started))) (not $removes) -}}
{{- fail (printf "%v replicas run, and these values leave %d. To keep them set replicas=%d; to remove some see docs/operations/kubernetes.md#from-three-replicas-to-five-and-back" .spec.replicas $started (ternary 7 5 (gt (int .spec.replicas) 5))) -}}
{{- end -}}
{{- /* See _history.tpl. Going back from a growth is fine while its pods are not ready. */ -}}
{{- $override := print "undo" (dig "annotations" "service-registry/changed-by-revision" "" .metadata) -}}
{{- $hasGrown := and (gt (int .spec.replicas) $replicas) (eq (int (.status).readyReplicas) (int .spec.replicas)) -}}
{{- $undoes := eq (include "registry.stateBeforeFailure" $) (include "registry.state" $) -}}
{{- if and $undoes (or $hasGrown (eq (int .spec.replicas) $replicas)) (ne (toString $.Values.upgradeAnyway) $override) -}}
{{- fail (printf "Helm calls an upgrade failed, but its `replicas` or token entries have taken effect, and these values would undo that. Repeat that upgrade, or pass its values with --values. To undo it, set upgradeAnyway=%s" $override) -}}
{{- end -}}
{{- $settings := dict "SERVICE_REGISTRY_TOKENS_FILE" "tokens" "SERVICE_REGISTRY_TLS_CERT_FILE" "tls" -}}
{{- range (first .spec.template.spec.containers).env -}}
{{- with get $settings .name -}}
{{- if not (or (get $r .) (kindIs "bool" (get $.Values .).enabled)) -}}
{{- fail (printf "these values would turn %s off. Pass the release's values (--values, or --reset-then-reuse-values), or set %s.enabled=false if you mean it" . .) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}
