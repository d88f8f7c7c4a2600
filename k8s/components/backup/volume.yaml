# Use a storage class that does not fail together with the replicas' disks.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: service-registry-backup
  namespace: service-registry
  # Argo CD and Flux must keep the backups when the component or the application is removed.
  annotations:
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
    kustomize.toolkit.fluxcd.io/prune: disabled
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests:
      storage: 2Gi
