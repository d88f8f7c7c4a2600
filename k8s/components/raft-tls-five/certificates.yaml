apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: service-registry-raft-3
  namespace: service-registry
spec:
  secretName: service-registry-raft-3
  dnsNames: [service-registry-3]
  usages: [server auth, client auth]
  privateKey:
    algorithm: ECDSA
    rotationPolicy: Always
  issuerRef:
    name: service-registry-raft
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: service-registry-raft-4
  namespace: service-registry
spec:
  secretName: service-registry-raft-4
  dnsNames: [service-registry-4]
  usages: [server auth, client auth]
  privateKey:
    algorithm: ECDSA
    rotationPolicy: Always
  issuerRef:
    name: service-registry-raft
