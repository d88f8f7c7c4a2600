# The components mark what they have changed with labels, by which these select.
apiVersion: builtin
kind: PatchTransformer
metadata:
  name: three-peers
target: {kind: StatefulSet, name: service-registry}
patch: |-
  apiVersion: apps/v1
  kind: StatefulSet
  metadata:
    name: service-registry
  spec:
    template:
      spec:
        containers:
          - name: service-registry
            env:
              - {name: REGISTRY_NAME, value: replaced below}
              - {name: REGISTRY_HEADLESS, value: replaced below}
              - name: SERVICE_REGISTRY_PEERS
                value: $(REGISTRY_NAME)-0=$(REGISTRY_NAME)-0.$(REGISTRY_HEADLESS):8101,$(REGISTRY_NAME)-1=$(REGISTRY_NAME)-1.$(REGISTRY_HEADLESS):8101,$(REGISTRY_NAME)-2=$(REGISTRY_NAME)-2.$(REGISTRY_HEADLESS):8101
---
apiVersion: builtin
kind: PatchTransformer
metadata:
  name: five-peers
target: {kind: StatefulSet, name: service-registry, labelSelector: service-registry/five}
patch: |-
  apiVersion: apps/v1
  kind: StatefulSet
  metadata:
    name: service-registry
  spec:
    template:
      spec:
        containers:
          - name: service-registry
            env:
              - {name: REGISTRY_NAME, value: replaced below}
              - {name: REGISTRY_HEADLESS, value: replaced below}
              - name: SERVICE_REGISTRY_PEERS
                value: $(REGISTRY_NAME)-0=$(REGISTRY_NAME)-0.$(REGISTRY_HEADLESS):8101,$(REGISTRY_NAME)-1=$(REGISTRY_NAME)-1.$(REGISTRY_HEADLESS):8101,$(REGISTRY_NAME)-2=$(REGISTRY_NAME)-2.$(REGISTRY_HEADLESS):8101,$(REGISTRY_NAME)-3=$(REGISTRY_NAME)-3.$(REGISTRY_HEADLESS):8101,$(REGISTRY_NAME)-4=$(REGISTRY_NAME)-4.$(REGISTRY_HEADLESS):8101
---
apiVersion: builtin
kind: ReplacementTransformer
metadata:
  name: names
replacements:
  - source: {kind: StatefulSet, name: service-registry}
    targets:
      - select: {kind: StatefulSet, name: service-registry}
        fieldPaths: ["spec.template.spec.containers.[name=service-registry].env.[name=REGISTRY_NAME].value"]
      - select: {kind: Certificate, name: service-registry-raft-0}
        fieldPaths: [spec.dnsNames.0]
        options: {delimiter: "-0", index: 0}
      - select: {kind: StatefulSet, labelSelector: service-registry/raft-tls}
        fieldPaths: ["spec.template.spec.volumes.[name=raft-key].projected.sources.0.secret.items.*.path"]
        options: {delimiter: "-0", index: 0}
      - select: {kind: Certificate, name: service-registry-raft-1}
        fieldPaths: [spec.dnsNames.0]
        options: {delimiter: "-1", index: 0}
      - select: {kind: StatefulSet, labelSelector: service-registry/raft-tls}
        fieldPaths: ["spec.template.spec.volumes.[name=raft-key].projected.sources.1.secret.items.*.path"]
        options: {delimiter: "-1", index: 0}
      - select: {kind: Certificate, name: service-registry-raft-2}
        fieldPaths: [spec.dnsNames.0]
        options: {delimiter: "-2", index: 0}
      - select: {kind: StatefulSet, labelSelector: service-registry/raft-tls}
        fieldPaths: ["spec.template.spec.volumes.[name=raft-key].projected.sources.2.secret.items.*.path"]
        options: {delimiter: "-2", index: 0}
      - select: {kind: Certificate, name: service-registry-raft-3}
        fieldPaths: [spec.dnsNames.0]
        options: {delimiter: "-3", index: 0}
      - select: {kind: StatefulSet, labelSelector: service-registry/raft-tls-five}
        fieldPaths: ["spec.template.spec.volumes.[name=raft-key].projected.sources.4.secret.items.*.path"]
        options: {delimiter: "-3", index: 0}
      - select: {kind: Certificate, name: service-registry-raft-4}
        fieldPaths: [spec.dnsNames.0]
        options: {delimiter: "-4", index: 0}
      - select: {kind: StatefulSet, labelSelector: service-registry/raft-tls-five}
        fieldPaths: ["spec.template.spec.volumes.[name=raft-key].projected.sources.5.secret.items.*.path"]
        options: {delimiter: "-4", index: 0}
  - source: {kind: Service, name: service-registry}
    targets:
      - select: {kind: Certificate, name: service-registry-tls}
        fieldPaths: [spec.dnsNames.1, spec.dnsNames.2, spec.dnsNames.3, spec.dnsNames.4]
        options: {delimiter: ".", index: 0}
      - select: {kind: ServiceMonitor, labelSelector: service-registry/tls}
        fieldPaths: [spec.endpoints.0.tlsConfig.serverName]
      # This drops the URL's port, and the next replacement appends it again.
      - select: {kind: CronJob, name: service-registry-backup}
        fieldPaths: [spec.jobTemplate.spec.template.spec.containers.0.args.6]
        options: {delimiter: "/", index: 2}
  - source: {kind: Service, name: service-registry, fieldPath: "spec.ports.[name=http].port"}
    targets:
      - select: {kind: CronJob, name: service-registry-backup}
        fieldPaths: [spec.jobTemplate.spec.template.spec.containers.0.args.6]
        options: {delimiter: ":", index: 2}
  - source: {kind: Service, name: service-registry-headless}
    targets:
      - select: {kind: StatefulSet, name: service-registry}
        fieldPaths: ["spec.template.spec.containers.[name=service-registry].env.[name=REGISTRY_HEADLESS].value"]
      - select: {kind: StatefulSet, name: service-registry}
        fieldPaths: ["spec.template.spec.containers.[name=service-registry].env.[name=SERVICE_REGISTRY_ADVERTISE].value"]
        options: {delimiter: ".", index: 1}
      - select: {kind: Certificate, name: service-registry-tls}
        fieldPaths: [spec.dnsNames.5]
        options: {delimiter: ".", index: 1}
  - source: {kind: StatefulSet, name: service-registry, fieldPath: metadata.namespace}
    targets:
      - select: {kind: Certificate, name: service-registry-tls}
        fieldPaths: [spec.dnsNames.2, spec.dnsNames.3, spec.dnsNames.4]
        options: {delimiter: ".", index: 1}
      - select: {kind: Certificate, name: service-registry-tls}
        fieldPaths: [spec.dnsNames.5]
        options: {delimiter: ".", index: 2}
