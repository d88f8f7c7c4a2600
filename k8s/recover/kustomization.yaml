# For the loss of two of three volumes: the survivor begins a new cluster with what it holds.
# docs/operations/recovery.md has the steps. The job is based on ../restore and uses its image.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - ../restore
patches:
  - patch: |-
      $patch: delete
      apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data-service-registry-0
        namespace: service-registry
  - target:
      kind: Job
    options:
      allowNameChange: true
    patch: |-
      - op: replace
        path: /metadata/name
        value: service-registry-recover
      # The survivor's replica may take some seconds to exit, and locks the directory until then.
      - op: replace
        path: /spec/backoffLimit
        value: 6
      - op: replace
        path: /spec/template/spec/containers/0/args
        value: [recover, --data-dir, /data, --yes]
      - op: replace
        path: /spec/template/spec/containers/0/volumeMounts
        value:
          - name: data
            mountPath: /data
      - op: replace
        path: /spec/template/spec/volumes
        value:
          - name: data
            persistentVolumeClaim:
              # The volume of the survivor.
              claimName: data-service-registry-0
