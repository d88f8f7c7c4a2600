# The registry uses the Kubernetes API only with components/service-accounts.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: service-registry
automountServiceAccountToken: false
