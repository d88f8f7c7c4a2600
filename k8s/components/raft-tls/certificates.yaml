# The DNS name in a certificate is the replica's id.
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: service-registry-raft-0
  namespace: service-registry
spec:
  secretName: service-registry-raft-0
  dnsNames: [service-registry-0]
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
  name: service-registry-raft-1
  namespace: service-registry
spec:
  secretName: service-registry-raft-1
  dnsNames: [service-registry-1]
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
  name: service-registry-raft-2
  namespace: service-registry
spec:
  secretName: service-registry-raft-2
  dnsNames: [service-registry-2]
  usages: [server auth, client auth]
  privateKey:
    algorithm: ECDSA
    rotationPolicy: Always
  issuerRef:
    name: service-registry-raft
