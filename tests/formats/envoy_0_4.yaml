# The blocks of Envoy's guide in 0.4.0, which users have copied. Never change them.
---
node:
  id: gateway-1  # its name in the registry's log
  cluster: gateway
  metadata: {registry_stable_names: true}  # no call reaches a wrong version while routes change
  locality: {zone: eu-1}  # optional: instances of this zone come first
admin:
  address: {socket_address: {address: 127.0.0.1, port_value: 9901}}
dynamic_resources:
  ads_config:
    api_type: GRPC
    set_node_on_first_message_only: true
    grpc_services:
      - envoy_grpc: {cluster_name: service-registry}
  cds_config: {ads: {}}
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
                rds: {route_config_name: registry/all, config_source: {ads: {}}}
                http_filters:
                  - name: router
                    typed_config:
                      "@type": type.googleapis.com/envoy.extensions.filters.http.router.v3.Router
  clusters:
    - name: service-registry  # no service may have this name
      type: STRICT_DNS
      dns_lookup_family: V4_PREFERRED
      connect_timeout: 1s
      load_assignment:
        cluster_name: service-registry
        endpoints:
          - lb_endpoints:
              - endpoint: {address: {socket_address: {address: host1, port_value: 18000}}}
              - endpoint: {address: {socket_address: {address: host2, port_value: 18000}}}
              - endpoint: {address: {socket_address: {address: host3, port_value: 18000}}}
      typed_extension_protocol_options:
        envoy.extensions.upstreams.http.v3.HttpProtocolOptions:
          "@type": type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions
          explicit_http_config:
            http2_protocol_options:
              connection_keepalive: {interval: 10s, timeout: 5s}  # notices a replica whose machine is gone
---
initial_metadata: [{key: authorization, value: Bearer TOKEN}]
---
transport_socket:
  name: tls
  typed_config:
    "@type": type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.UpstreamTlsContext
    sni: registry.example.com
    auto_sni_san_validation: true
    common_tls_context:
      alpn_protocols: [h2, http/1.1]
      validation_context:
        trusted_ca: {filename: ca.pem}
---
route_config:
  validate_clusters: false  # the clusters come later
  virtual_hosts:
    - name: site
      domains: ["*"]
      routes:
        - match: {prefix: /}
          route: {cluster: web}
---
api_type: DELTA_GRPC
---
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
---
typed_extension_protocol_options:
  envoy.extensions.upstreams.http.v3.HttpProtocolOptions:
    "@type": type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions
    explicit_http_config: {http_protocol_options: {}}
    http_filters:
      - name: token
        typed_config:
          "@type": type.googleapis.com/envoy.extensions.filters.http.header_mutation.v3.HeaderMutation
          mutations:
            request_mutations:
              - append: {header: {key: authorization, value: Bearer TOKEN}}
      - name: codec
        typed_config:
          "@type": type.googleapis.com/envoy.extensions.filters.http.upstream_codec.v3.UpstreamCodec
