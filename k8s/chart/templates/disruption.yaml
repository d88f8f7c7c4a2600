apiVersion: policy/v1
kind: PodDisruptionBudget
{{ include "registry.metadata" (list . "") }}
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      {{- include "registry.replicaLabels" . | nindent 6 }}
