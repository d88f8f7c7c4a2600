# The certificate that clients see. They must trust its CA: ca.crt of the secret
# service-registry-tls. An overlay may set another issuer and add names.
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: service-registry-tls-root
  namespace: service-registry
spec:
  selfSigned: {}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: service-registry-tls-authority
  namespace: service-registry
spec:
  isCA: true
  commonName: service-registry for its clients
  secretName: service-registry-tls-authority
  duration: 87600h
  privateKey:
    algorithm: ECDSA
    # So the ca.crt that clients have stays valid when the CA is renewed.
    rotationPolicy: Never
  issuerRef:
    name: service-registry-tls-root
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: service-registry-tls
  namespace: service-registry
spec:
  ca:
    secretName: service-registry-tls-authority
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: service-registry-tls
  namespace: service-registry
spec:
  secretName: service-registry-tls
  dnsNames:
    - localhost
    - service-registry
    - service-registry.service-registry
    - service-registry.service-registry.svc
    - service-registry.service-registry.svc.cluster.local
    - "*.service-registry-headless.service-registry.svc"
  usages: [server auth]
  privateKey:
    algorithm: ECDSA
    rotationPolicy: Always
  issuerRef:
    name: service-registry-tls
