# For the `transformers` of an overlay with namePrefix or nameSuffix. Kustomize would name the new
# claim PREFIX-data-service-registry-0, but the StatefulSet uses data-PREFIX-service-registry-0.
# Without this the job does not start, as it asks for a claim that does not exist.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - transformer.yaml
