apiVersion: v2
name: service-registry
description: Clustered service discovery. Any replica answers, and nothing acknowledged is lost.
type: application
version: 0.7.0
appVersion: 0.7.0
# "-0" admits the versions of providers, such as 1.30.2-eks-1552ad0.
kubeVersion: ">=1.27.0-0"
