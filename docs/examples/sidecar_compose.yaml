x-registry: &registry
  image: YOUR.REGISTRY/service-registry:0.7.0
  restart: unless-stopped
  read_only: true
  secrets: [token, ca]
  environment:
    SERVICE_REGISTRY_URL: https://host1:8100,https://host2:8100,https://host3:8100
    SERVICE_REGISTRY_TOKEN_FILE: /run/secrets/token
    SERVICE_REGISTRY_CA_FILE: /run/secrets/ca
services:
  proxy:
    <<: *registry
    command: proxy --caller checkout --service shop --listen sidecar:8180 --cache-dir /data/lists
    volumes: ["lists:/data"]   # for a restart while the registry is down
    networks: {clients: {}, private: {aliases: [sidecar]}}
    healthcheck: {test: "curl --fail http://sidecar:8180/-/ready"}
  checkout:
    image: YOUR.REGISTRY/checkout
    environment: {SERVICE_REGISTRY_PROXY: "http://sidecar:8180"}
    networks: [clients, private]
    depends_on: {proxy: {condition: service_healthy}}
  registration:
    <<: *registry
    command: run --name checkout --host checkout --port 8000 --check tcp -- sleep infinity
    networks: [clients]
    healthcheck: {test: "true"}
    depends_on: [checkout]
networks:
  clients: {name: service-registry_clients, external: true}   # reaches replicas and services
  private: {internal: true}
volumes:
  lists: {}
secrets:
  token: {file: ./checkout.token}
  ca: {file: ./ca.pem}
