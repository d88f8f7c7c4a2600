# OpenShift assigns user and group ids to each namespace, and refuses pods that ask for others.
# It must come after backup. Add it to your overlays of ../../restore and ../../recover as well.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
  - target:
      kind: StatefulSet|Job
      name: service-registry(-restore|-recover)?
    patch: |-
      apiVersion: apps/v1
      kind: StatefulSet
      metadata:
        name: each-target
      spec:
        template:
          spec:
            securityContext:
              runAsUser: null
              runAsGroup: null
              fsGroup: null
  - target:
      kind: CronJob
      name: service-registry-backup
    patch: |-
      apiVersion: batch/v1
      kind: CronJob
      metadata:
        name: service-registry-backup
      spec:
        jobTemplate:
          spec:
            template:
              spec:
                securityContext:
                  runAsUser: null
                  runAsGroup: null
                  fsGroup: null
  # OpenShift's DNS pods listen on 5353, and a policy sees the pod's port, not the Service's.
  - target:
      kind: NetworkPolicy
      name: service-registry
    patch: |-
      - op: add
        path: /spec/egress/-
        value:
          ports:
            - port: 5353
              protocol: UDP
            - port: 5353
              protocol: TCP
