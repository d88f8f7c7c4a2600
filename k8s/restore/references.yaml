# Fields that contain names, beyond those that kustomize knows.
nameReference:
  - kind: Installed
    fieldSpecs:
      - {kind: Job, path: spec/template/spec/volumes/persistentVolumeClaim/claimName}
varReference:
  - {kind: Job, path: spec/template/spec/volumes/persistentVolumeClaim/claimName}
  - {kind: PersistentVolumeClaim, path: metadata/name}
