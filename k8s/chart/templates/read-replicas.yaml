{{- $r := include "registry.release" . | fromYaml -}}
{{- if $r.readReplicas }}
{{- $selector := include "registry.readReplicaLabels" . | fromYaml }}
{{- $most := .Values.readReplicas.maxReplicas }}
apiVersion: apps/v1
kind: Deployment
{{ include "registry.metadata" (list . "-read") }}
spec:
  {{- if not $most }}
  replicas: {{ $r.readReplicas }}
  {{- end }}
  minReadySeconds: 5
  strategy:
    type: RollingUpdate
    rollingUpdate: {maxUnavailable: 0, maxSurge: 25%}
  selector:
    matchLabels: {{ toJson $selector }}
  template:
    {{- include "registry.readReplicaPod" . | nindent 4 }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
{{ include "registry.metadata" (list . "-read") }}
spec:
  {{- /* A drain must not evict the only pod that serves clients. */}}
  {{ ternary "minAvailable" "maxUnavailable" (eq (int $r.readReplicas) 1) }}: 1
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: {{ toJson $selector }}
---
# For Prometheus. Clients use the Service {{ $r.name }}.
apiVersion: v1
kind: Service
{{ include "registry.metadata" (list . "-read" (dict "service-registry/read-replicas-of" $r.name)) }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{ toJson $selector }}
  ports:
    - {name: http, port: 8100, targetPort: http, appProtocol: {{ $r.scheme }}}
{{- if $most }}
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
{{ include "registry.metadata" (list . "-read") }}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: {{ $r.name }}-read}
  minReplicas: {{ $r.readReplicas }}
  maxReplicas: {{ $most }}
  metrics:
    # A read replica can use one core, whatever it requests.
    - type: ContainerResource
      containerResource:
        container: service-registry
        name: cpu
        target: {type: AverageValue, averageValue: 600m}
  behavior:
    # All clients of a pod that goes connect again at once.
    scaleDown:
      policies: [{type: Pods, value: 1, periodSeconds: 60}]
{{- end }}
{{- end }}
