apiVersion: builtin
kind: ReplacementTransformer
metadata:
  name: claim-name
replacements:
  # The first two fill in data-NAME-NUMBER of ../installed.yaml.
  - source:
      kind: Job
      fieldPath: spec.template.spec.volumes.[name=data].persistentVolumeClaim.claimName
      options: {delimiter: "-", index: 3}
    targets:
      - select: {kind: Installed, name: service-registry}
        fieldPaths: [claim]
        options: {delimiter: "-", index: 2}
  - source: {kind: Installed, name: service-registry}
    targets:
      - select: {kind: Installed, name: service-registry}
        fieldPaths: [claim]
        options: {delimiter: "-", index: 1}
  - source: {kind: Installed, name: service-registry, fieldPath: claim}
    targets:
      - select: {kind: Job}
        fieldPaths: ["spec.template.spec.volumes.[name=data].persistentVolumeClaim.claimName"]
      - select: {kind: PersistentVolumeClaim}
        fieldPaths: [metadata.name]
  - source: {kind: Installed, name: service-registry-backup}
    targets:
      - select: {kind: Job}
        reject: [{name: service-registry-recover}]
        fieldPaths: ["spec.template.spec.volumes.[name=backups].persistentVolumeClaim.claimName"]
