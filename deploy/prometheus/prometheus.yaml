# Prometheus for the replicas of deploy/compose.yaml. For other installations change the addresses.
global:
  scrape_interval: 15s
  evaluation_interval: 15s
rule_files:
  - alerts.yaml
# Prometheus only finds out which alerts fire. An Alertmanager sends them to people (alertmanager.yaml); name yours here:
# alerting:
#   alertmanagers:
#     - static_configs:
#         - targets: [alertmanager:9093]
# If the cluster uses tokens and https (docs/operations/security.md), add these lines to the first job. Add them also below `url` in the second
# job's http_sd_configs, but without `scheme`; that url then begins with https.
# Make the token with `registry token create tokens.toml --name prometheus --discover '*'`.
#   scheme: https
#   authorization: {type: Bearer, credentials_file: prometheus.token}
#   tls_config: {ca_file: ca.pem}
scrape_configs:
  - job_name: service-registry
    static_configs:
      - targets: [a:8100, b:8100, c:8100]
  # All registered services, found through the registry. Add `?tag=metrics` to the URL to get only services with that tag.
  # A service whose metrics are not at /metrics of its port sets `metrics_path` and `metrics_port` in its metadata.
  - job_name: registered-services
    http_sd_configs:
      - url: http://registry:8100/sd/prometheus
        refresh_interval: 15s
    relabel_configs:
      # The instances of `registry bench` and `registry drill` serve no metrics.
      - source_labels: [__meta_registry_metadata_registry_test]
        regex: "true"
        action: drop
      - source_labels: [__meta_registry_service]
        target_label: service
      - source_labels: [__meta_registry_zone]
        target_label: zone
      - source_labels: [__meta_registry_version]
        target_label: version
      - source_labels: [__meta_registry_metadata_metrics_path]
        regex: (.+)
        target_label: __metrics_path__
      - source_labels: [__address__, __meta_registry_metadata_metrics_port]
        regex: (.+):\d+;(\d+)
        replacement: $1:$2
        target_label: __address__
