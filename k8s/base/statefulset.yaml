# Not a Deployment: each replica needs a name and a disk that stay its own. A voter that came
# back under its old name with an empty disk could vote twice in one election.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: service-registry
spec:
  serviceName: service-registry-headless
  # Never scale this by hand or by an autoscaler alone: docs/operations/kustomize.md.
  replicas: 3
  # Started one by one, the first would wait for ever: it is ready only with a quorum.
  podManagementPolicy: Parallel
  # An update waits until a new replica has been ready for this long.
  minReadySeconds: 5
  updateStrategy:
    type: RollingUpdate
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: Retain
  selector:
    matchLabels:
      app.kubernetes.io/name: service-registry
      app.kubernetes.io/component: replica
  template:
    metadata:
      labels:
        app.kubernetes.io/name: service-registry
        app.kubernetes.io/component: replica
      annotations:
        prometheus.io/scrape: "true"
        prometheus.io/port: "8100"
        prometheus.io/path: /metrics
    spec:
      serviceAccountName: service-registry
      automountServiceAccountToken: false
      # Else Kubernetes sets SERVICE_REGISTRY_PORT=tcp://... for our Service, which looks like a setting.
      enableServiceLinks: false
      # A replica hands over the leadership, and lets clients send a last request on each connection.
      # That takes up to 6 seconds. If you raise SERVICE_REGISTRY_CONNECTION_DRAIN, raise this, too.
      terminationGracePeriodSeconds: 30
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  app.kubernetes.io/name: service-registry
                  app.kubernetes.io/component: replica
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: service-registry
              app.kubernetes.io/component: replica
      containers:
        - name: service-registry
          image: service-registry
          # Users' patches count positions in this list.
          env:
            - name: SERVICE_REGISTRY_NODE_ID
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: POD_NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            - name: SERVICE_REGISTRY_PEERS
              value: >-
                service-registry-0=service-registry-0.service-registry-headless:8101,service-registry-1=service-registry-1.service-registry-headless:8101,service-registry-2=service-registry-2.service-registry-headless:8101
            # The full name, so that clients in other namespaces can use it.
            - name: SERVICE_REGISTRY_ADVERTISE
              value: http://$(SERVICE_REGISTRY_NODE_ID).service-registry-headless.$(POD_NAMESPACE).svc:8100
            - name: SERVICE_REGISTRY_DATA_DIR
              value: /data
            - name: SERVICE_REGISTRY_RAFT_KEY_FILE
              value: /run/secrets/raft/raft.key
          envFrom:
            - configMapRef:
                name: service-registry
          ports:
            - name: http
              containerPort: 8100
            - name: raft
              containerPort: 8101
          # Reading a long log may take minutes.
          startupProbe:
            httpGet:
              path: /health
              port: http
            periodSeconds: 2
            failureThreshold: 150
          # This asks if the process answers, not if there is a quorum. Else the loss of one pod
          # would restart the others.
          livenessProbe:
            httpGet:
              path: /health
              port: http
            periodSeconds: 10
            timeoutSeconds: 3
            failureThreshold: 6
          # This asks if the replica knows the catalog.
          readinessProbe:
            httpGet:
              path: /ready
              port: http
            periodSeconds: 3
            timeoutSeconds: 2
            failureThreshold: 2
          lifecycle:
            # Wait until the proxies have stopped sending new connections to this pod.
            preStop:
              exec:
                command: [python, -c, "import time; time.sleep(2)"]
          # No CPU limit: a throttled replica looks like a dead one. Memory: docs/operations/kubernetes.md.
          resources:
            requests:
              cpu: 100m
              memory: 256Mi
            limits:
              memory: 512Mi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - name: data
              mountPath: /data
            - name: tmp
              mountPath: /tmp
            - name: raft-key
              mountPath: /run/secrets/raft
              readOnly: true
      volumes:
        - name: tmp
          emptyDir:
            sizeLimit: 64Mi
        - name: raft-key
          secret:
            secretName: service-registry-raft
            defaultMode: 0440
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 2Gi
