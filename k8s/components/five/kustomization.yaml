# Five replicas instead of three. On a running cluster docs/kustomize.md has the steps: the
# cluster must admit the new replicas.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
  - patch: |-
      apiVersion: apps/v1
      kind: StatefulSet
      metadata:
        name: service-registry
        namespace: service-registry
      spec:
        replicas: 5
        template:
          spec:
            containers:
              - name: service-registry
                env:
                  - name: SERVICE_REGISTRY_PEERS
                    value: >-
                      $(REGISTRY_NAME)-0=$(REGISTRY_NAME)-0.$(REGISTRY_HEADLESS):8101,$(REGISTRY_NAME)-1=$(REGISTRY_NAME)-1.$(REGISTRY_HEADLESS):8101,$(REGISTRY_NAME)-2=$(REGISTRY_NAME)-2.$(REGISTRY_HEADLESS):8101,$(REGISTRY_NAME)-3=$(REGISTRY_NAME)-3.$(REGISTRY_HEADLESS):8101,$(REGISTRY_NAME)-4=$(REGISTRY_NAME)-4.$(REGISTRY_HEADLESS):8101
