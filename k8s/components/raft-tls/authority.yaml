# A CA for the replicas alone: a process with one of its certificates can act as a member.
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: service-registry-raft-root
  namespace: service-registry
spec:
  selfSigned: {}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: service-registry-raft-authority
  namespace: service-registry
spec:
  isCA: true
  commonName: service-registry replicas
  secretName: service-registry-raft-authority
  duration: 87600h
  privateKey:
    algorithm: ECDSA
    # The replicas' certificates are renewed weeks apart. With another private key, those before and after
    # the renewal of the CA would refuse each other.
    rotationPolicy: Never
  issuerRef:
    name: service-registry-raft-root
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: service-registry-raft
  namespace: service-registry
spec:
  ca:
    secretName: service-registry-raft-authority
