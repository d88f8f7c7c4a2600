apiVersion: batch/v1
kind: CronJob
metadata:
  name: service-registry-backup
  namespace: service-registry
spec:
  schedule: "17 * * * *"
  concurrencyPolicy: Forbid
  startingDeadlineSeconds: 600
  successfulJobsHistoryLimit: 1
  jobTemplate:
    spec:
      backoffLimit: 3
      activeDeadlineSeconds: 1800
      template:
        metadata:
          labels:
            app.kubernetes.io/name: service-registry
            # Not `replica`: the services must send no requests to this pod.
            app.kubernetes.io/component: backup
        spec:
          restartPolicy: Never
          serviceAccountName: service-registry
          automountServiceAccountToken: false
          enableServiceLinks: false
          securityContext:
            runAsNonRoot: true
            runAsUser: 10001
            runAsGroup: 10001
            fsGroup: 10001
            fsGroupChangePolicy: OnRootMismatch
            seccompProfile:
              type: RuntimeDefault
          containers:
            - name: backup
              image: service-registry
              # A file gets its name once it is synced to disk and was read back. Then the
              # oldest files are deleted. If a step fails, the job fails.
              args: [snapshot, save, /backups, --keep, "48", --url, "http://service-registry:8100"]
              # Only with components/tokens: a token from `registry token create --backup`.
              env:
                - name: SERVICE_REGISTRY_TOKEN
                  valueFrom:
                    secretKeyRef:
                      name: service-registry-backup
                      key: token
                      optional: true
              # It reads the whole catalog, so it needs as much memory as a replica.
              resources:
                requests:
                  cpu: 50m
                  memory: 128Mi
                limits:
                  memory: 1Gi
              securityContext:
                allowPrivilegeEscalation: false
                readOnlyRootFilesystem: true
                capabilities:
                  drop: [ALL]
              volumeMounts:
                - name: backups
                  mountPath: /backups
          volumes:
            - name: backups
              persistentVolumeClaim:
                claimName: service-registry-backup
