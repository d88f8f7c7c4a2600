# These stand for the StatefulSet and the backup volume in your cluster. They get your namePrefix
# and nameSuffix, and claim-name/ takes the names from them. Kustomize leaves them out of its output.
apiVersion: service-registry.local/v1
kind: Installed
metadata:
  name: service-registry
  annotations:
    config.kubernetes.io/local-config: "true"
claim: data-NAME-NUMBER
---
apiVersion: service-registry.local/v1
kind: Installed
metadata:
  name: service-registry-backup
  annotations:
    config.kubernetes.io/local-config: "true"
