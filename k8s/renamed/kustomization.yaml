# For the `transformers` of an overlay with namespace, namePrefix or nameSuffix. Kustomize does not
# look into the peer list, URLs and certificates, so this writes the new names there.
#
# The base cannot do it: only `vars` run after an overlay, and they would break overlays that hold
# two installations, or a `$$`.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - transformers.yaml
