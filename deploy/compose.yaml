# Three durable replicas on one machine, for tests and small installations:
#
#   docker compose -f deploy/compose.yaml up --build --detach --wait
#   curl http://localhost:8100/cluster
#
# HTTP is on ports 8100, 8110 and 8120, open to this machine only (see `ports`). Services with a health check must be on the
# network `service-registry_clients`, or reachable from it.
#
# The profile `sync` lists containers by their labels (docs/guides/sync-docker.md), and `example` adds such a container:
#
#   docker compose -f deploy/compose.yaml --profile example up --build --detach --wait
#   curl http://localhost:8100/services/hello
name: service-registry

x-replica: &replica
  image: ${SERVICE_REGISTRY_IMAGE:-service-registry}
  restart: unless-stopped
  stop_grace_period: 30s
  read_only: true
  tmpfs:
    - /tmp:size=64m
  cap_drop:
    - ALL
  security_opt:
    - no-new-privileges:true
  mem_limit: 512m
  pids_limit: 256
  # So `up --wait` ends when the replicas answer, and not when they only run. (The check of the image asks if a restart
  # would help, as some orchestrators restart an unhealthy container.)
  healthcheck:
    test: curl --fail --silent --insecure --output /dev/null http$${SERVICE_REGISTRY_TLS_CERT_FILE:+s}://127.0.0.1:8100/ready
  depends_on:
    key:
      condition: service_completed_successfully
  logging:
    driver: json-file
    options:
      max-size: 10m
      max-file: "3"

x-settings: &settings
  SERVICE_REGISTRY_PEERS: a=replica-a:8101,b=replica-b:8101,c=replica-c:8101
  SERVICE_REGISTRY_RAFT_KEY_FILE: /run/secrets/raft/raft.key
  SERVICE_REGISTRY_LOG_FORMAT: json
  HANA_ODATA_URL: ${HANA_ODATA_URL:-}
  HANA_USERNAME: ${HANA_USERNAME:-}
  HANA_PASSWORD: ${HANA_PASSWORD:-}

services:
  # At the first start this makes the key that the replicas share; then it ends. Only this
  # service builds the image.
  key:
    image: ${SERVICE_REGISTRY_IMAGE:-service-registry}
    build:
      context: ..
      dockerfile: deploy/Dockerfile
    entrypoint: [sh, -c, "test -s /data/raft.key || registry keygen /data/raft.key"]
    command: []
    network_mode: none
    read_only: true
    cap_drop:
      - ALL
    healthcheck:
      disable: true
    volumes:
      - key:/data
  a:
    <<: *replica
    environment:
      <<: *settings
      SERVICE_REGISTRY_NODE_ID: a
      SERVICE_REGISTRY_ADVERTISE: http://localhost:8100
    ports:
      - 127.0.0.1:8100:8100
    networks:
      clients:
      raft:
        aliases: [replica-a]
    volumes:
      - data-a:/data
      - key:/run/secrets/raft:ro
  b:
    <<: *replica
    environment:
      <<: *settings
      SERVICE_REGISTRY_NODE_ID: b
      SERVICE_REGISTRY_ADVERTISE: http://localhost:8110
    ports:
      - 127.0.0.1:8110:8100
    networks:
      clients:
      raft:
        aliases: [replica-b]
    volumes:
      - data-b:/data
      - key:/run/secrets/raft:ro
  c:
    <<: *replica
    environment:
      <<: *settings
      SERVICE_REGISTRY_NODE_ID: c
      SERVICE_REGISTRY_ADVERTISE: http://localhost:8120
    ports:
      - 127.0.0.1:8120:8100
    networks:
      clients:
      raft:
        aliases: [replica-c]
    volumes:
      - data-c:/data
      - key:/run/secrets/raft:ro
  # This runs only if you ask for it, since docker's socket gives control of the machine, even when mounted read-only.
  sync:
    <<: *replica
    profiles: [sync, example]
    command:
      - sync
      - docker
      - --network=${COMPOSE_PROJECT_NAME:-service-registry}_clients
      - --listen=127.0.0.1:8100 # for the health check
    # Root owns the socket, while its group differs between machines.
    user: "0:0"
    environment:
      SERVICE_REGISTRY_URL: http://a:8100,http://b:8100,http://c:8100
    networks: [clients]
    volumes:
      - ${SERVICE_REGISTRY_DOCKER_SOCKET:-/var/run/docker.sock}:/var/run/docker.sock:ro
  # A web server that knows nothing of the registry. It uses our image only to save a download.
  hello:
    <<: *replica
    profiles: [example]
    labels:
      service-registry.name: hello
      service-registry.port: "8000"
    entrypoint: [python, -m, http.server, "8000"]
    init: true
    healthcheck:
      test: curl --fail --silent --output /dev/null http://127.0.0.1:8000/
    networks: [clients]

networks:
  clients: {}
  raft:
    internal: true

volumes:
  key: {}
  data-a: {}
  data-b: {}
  data-c: {}
