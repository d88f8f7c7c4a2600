apiVersion: v1
kind: ServiceAccount
metadata: {name: checkout, namespace: shop}
---
apiVersion: v1
kind: Service
metadata: {name: checkout, namespace: shop, labels: {service-registry/sync: "true"}}
spec: {selector: {app: checkout}, ports: [{port: 8000}]}
---
apiVersion: v1
kind: Pod
metadata: {name: checkout, namespace: shop, labels: {app: checkout}}
spec:
  serviceAccountName: checkout
  automountServiceAccountToken: false
  securityContext: {runAsNonRoot: true, runAsUser: 10001, seccompProfile: {type: RuntimeDefault}}
  initContainers:
    - name: proxy
      image: YOUR.REGISTRY/service-registry:0.7.0
      restartPolicy: Always   # makes it a sidecar
      args: [proxy, --caller=checkout, --service=shop, "--status-listen=:8181", --cache-dir=/cache/lists]
      ports: [{name: proxy-status, containerPort: 8181}]
      startupProbe: {httpGet: {path: /-/ready, port: 8181}, periodSeconds: 1, failureThreshold: 3600}
      resources: {requests: {cpu: 50m, memory: 64Mi}, limits: {memory: 384Mi}}
      securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}, readOnlyRootFilesystem: true}
      env:
        - {name: SERVICE_REGISTRY_URL, value: "https://service-registry.service-registry.svc:8100"}
        - {name: SERVICE_REGISTRY_TOKEN_FILE, value: /run/registry/token}
        - {name: SERVICE_REGISTRY_CA_FILE, value: /run/registry/ca.crt}
      volumeMounts: [{name: registry, mountPath: /run/registry}, {name: lists, mountPath: /cache}]
  containers:
    - name: checkout
      image: YOUR.REGISTRY/checkout
      env: [{name: SERVICE_REGISTRY_PROXY, value: "http://127.0.0.1:8180"}]
      securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
      readinessProbe: {tcpSocket: {port: 8000}}
  volumes:
    - {name: lists, emptyDir: {}}   # for a restart while the registry is down
    - name: registry
      projected:
        sources:
          - serviceAccountToken: {audience: service-registry, expirationSeconds: 1800, path: token}
          - configMap: {name: service-registry-ca}
