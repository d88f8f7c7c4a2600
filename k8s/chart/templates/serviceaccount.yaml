apiVersion: v1
kind: ServiceAccount
{{ include "registry.metadata" (list . "") }}
automountServiceAccountToken: false
