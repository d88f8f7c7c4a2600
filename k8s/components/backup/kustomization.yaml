# Saves the whole catalog in a file each hour, on a volume of its own, and keeps the last 48.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources:
  - volume.yaml
  - cronjob.yaml
# The job runs as the replicas' user, also if components/openshift comes before this component.
replacements:
  - source:
      kind: StatefulSet
      name: service-registry
      fieldPath: spec.template.spec.securityContext
    targets:
      - select: {kind: CronJob, name: service-registry-backup}
        fieldPaths: [spec.jobTemplate.spec.template.spec.securityContext]
