node:
  id: gateway-1
  cluster: gateway
  metadata: {registry_stable_names: true}  # no call reaches a wrong version while routes change
  locality: {zone: eu-1}
admin:
  address: {socket_address: {address: 127.0.0.1, port_value: 9901}}
dynamic_resources:
  cds_config: &registry
    api_config_source:
      api_type: REST
      cluster_names: [service-registry]
      refresh_delay: 0.05s
      request_timeout: 30s
static_resources:
  listeners:
    - address: {socket_address: {address: 0.0.0.0, port_value: 8080}}
      filter_chains:
        - filters:
            - name: http
              typed_config:
                "@type": type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager
                stat_prefix: gateway
                http2_protocol_options: {max_concurrent_streams: 2147483647}  # else 1,024 calls per connection
                rds: {route_config_name: registry/all, config_source: *registry}
                http_filters:
                  - name: router
                    typed_config:
                      "@type": type.googleapis.com/envoy.extensions.filters.http.router.v3.Router
  clusters:
    - name: service-registry
      type: STRICT_DNS
      dns_lookup_family: V4_PREFERRED
      connect_timeout: 1s
      load_assignment:
        cluster_name: service-registry
        endpoints:
          - lb_endpoints:
              - endpoint: {address: {socket_address: {address: host1, port_value: 8100}}}
              - endpoint: {address: {socket_address: {address: host2, port_value: 8100}}}
              - endpoint: {address: {socket_address: {address: host3, port_value: 8100}}}
      health_checks:
        - http_health_check: {path: /ready}
          interval: 2s
          no_traffic_interval: 2s
          timeout: 2s
          unhealthy_threshold: 2
          healthy_threshold: 1
