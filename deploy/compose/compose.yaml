# Three nodes with TLS gateways on one Docker host. docs/deployment/compose.md is the manual.
name: polyarch

x-container: &container
  image: polyarch:local
  pull_policy: never
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

x-node: &node
  <<: *container
  restart: unless-stopped
  stop_grace_period: 60s
  ulimits:
    nofile: 65536
  logging: &logging
    driver: json-file
    options: {max-size: 20m, max-file: "5"}
  depends_on:
    certs:
      condition: service_completed_successfully
  healthcheck:
    test: [CMD, polyarch, probe, ready]
    interval: 5s
    timeout: 5s
    start_period: 10m
  # Further settings, for all nodes. `environment` overrides them.
  env_file:
    - path: polyarch.env
      required: false
  environment: &environment
    POLYARCH_ADVERTISE: "{hostname}:7400"
    POLYARCH_PEERS: node-1:7400,node-2:7400,node-3:7400
    POLYARCH_CA: /etc/polyarch/certs/ca.pem
    POLYARCH_CERT: /etc/polyarch/certs/{hostname}.pem
    POLYARCH_KEY: /etc/polyarch/certs/{hostname}.key
    POLYARCH_BOOTSTRAP_FOUNDER: "1"
    POLYARCH_BOOTSTRAP_VOTERS: 1,2,3
    POLYARCH_BOOTSTRAP_ADMIN_PASSWORD_FILE: /etc/polyarch/certs/admin-password
    POLYARCH_REDIS_LISTEN: 0.0.0.0:6379
    POLYARCH_REDIS_TLS: "true"
    POLYARCH_REDIS_CERT: /etc/polyarch/certs/gateway.pem
    POLYARCH_REDIS_KEY: /etc/polyarch/certs/gateway.key
    POLYARCH_HTTP_LISTEN: 0.0.0.0:7480
    POLYARCH_HTTP_TLS: "true"
    POLYARCH_HTTP_CERT: /etc/polyarch/certs/gateway.pem
    POLYARCH_HTTP_KEY: /etc/polyarch/certs/gateway.key

services:
  # Issues the missing certificates, and gives each node its own files. With the argument `renew`, it replaces them.
  certs:
    <<: *container
    build:
      context: ../..
      dockerfile: deploy/Dockerfile
    network_mode: none
    environment:
      NODES: "3"
      PLACEMENTS: ${PLACEMENTS:-}
      # Without the inner `:-`, Compose 2.26 warns if the variable is not set.
      HOSTS: localhost,127.0.0.1,node-1,node-2,node-3,node-4,node-5${GATEWAY_HOSTS:+,${GATEWAY_HOSTS:-}}
    entrypoint:
      - sh
      - -ec
      - |
        copy() {
          target=$$1
          shift
          for file in "$$@"; do
            if ! cmp -s "$$file" "$$target/$$file"; then
              cp -p "$$file" "$$target/.partial"
              mv "$$target/.partial" "$$target/$$file"
            fi
          done
        }
        if [ $$# -gt 0 ] && [ "$$*" != renew ]; then
          echo "the only argument of the service certs is renew" >&2
          exit 2
        fi
        cd /var/lib/polyarch
        if [ ! -e ca.pem ] && [ -e /etc/polyarch/certs/ca.pem ]; then
          echo "the volume polyarch_ca is empty, so no certificate is issued; the nodes keep theirs" >&2
          [ $$# -eq 0 ] || exit 1
        else
          placements=$$(echo "$$PLACEMENTS" | tr -d ' ')
          if [ $$# -gt 0 ]; then
            for file in node-*.pem; do
              polyarch certs node --dir . --overwrite --server-id "$$(echo "$$file" | tr -dc 0-9)" \
                $${placements:+--placement "$$placements"}
            done
            polyarch certs client --dir . --overwrite --name admin
            polyarch certs gateway --dir . --overwrite --host "$$HOSTS"
          fi
          polyarch certs cluster --cluster polyarch --dir . --nodes "$$NODES" --host "$$HOSTS" \
            --address node-1:7400,node-2:7400,node-3:7400 $${placements:+--placement "$$placements"}
          copy /etc/polyarch/certs ca.pem node-* gateway.* client-admin.* client.toml admin-password
        fi
        cd /etc/polyarch/certs
        for id in $$(seq "$$NODES"); do
          if [ ! -w "../issued/node-$$id" ]; then
            echo "node-$$id has no volume for its certificates; copy five-nodes.yaml to compose.override.yaml again" >&2
            exit 1
          fi
          copy "../issued/node-$$id" ca.pem "node-$$id".* gateway.*
        done
        copy ../issued/node-1 admin-password
      - certs
    volumes:
      - ca:/var/lib/polyarch
      - certs:/etc/polyarch/certs
      - certs-1:/etc/polyarch/issued/node-1
      - certs-2:/etc/polyarch/issued/node-2
      - certs-3:/etc/polyarch/issued/node-3

  # The administrator's command line: `docker compose run --rm admin status --all`. The profile keeps `up` from running it.
  admin:
    <<: *container
    profiles: [admin]
    command: [status, --all]
    environment:
      POLYARCH_PROFILE: /etc/polyarch/certs/client.toml
    volumes: ["certs:/etc/polyarch/certs:ro", /tmp]

  # Keeps tables in PostgreSQL current: `docker compose up --detach mirror`. docs/data/postgresql.md is the manual.
  mirror:
    <<: *container
    profiles: [mirror]
    restart: unless-stopped
    stop_grace_period: 10s
    logging: *logging
    command: mirror run ${MIRROR_ARGUMENTS:-} --metrics 0.0.0.0:7410
    # libpq's variables.
    env_file:
      - path: mirror.env
        required: false
    environment:
      POLYARCH_PROFILE: /etc/polyarch/certs/client.toml
    volumes: ["certs:/etc/polyarch/certs:ro"]

  # /tmp is a volume because backups and restores stage their archive there. `down` would orphan an anonymous one.
  node-1:
    <<: *node
    hostname: node-1
    environment:
      <<: *environment
      POLYARCH_REDIS_ANNOUNCE: ${ANNOUNCE_HOST:+${ANNOUNCE_HOST:-}:6381}
    ports: ["${PUBLISH_IP:-127.0.0.1}:6381:6379", "${PUBLISH_IP:-127.0.0.1}:7481:7480"]
    volumes: ["node-1:/var/lib/polyarch", "certs-1:/etc/polyarch/certs:ro", "tmp-1:/tmp"]
  node-2:
    <<: *node
    hostname: node-2
    environment:
      <<: *environment
      POLYARCH_REDIS_ANNOUNCE: ${ANNOUNCE_HOST:+${ANNOUNCE_HOST:-}:6382}
    ports: ["${PUBLISH_IP:-127.0.0.1}:6382:6379", "${PUBLISH_IP:-127.0.0.1}:7482:7480"]
    volumes: ["node-2:/var/lib/polyarch", "certs-2:/etc/polyarch/certs:ro", "tmp-2:/tmp"]
  node-3:
    <<: *node
    hostname: node-3
    environment:
      <<: *environment
      POLYARCH_REDIS_ANNOUNCE: ${ANNOUNCE_HOST:+${ANNOUNCE_HOST:-}:6383}
    ports: ["${PUBLISH_IP:-127.0.0.1}:6383:6379", "${PUBLISH_IP:-127.0.0.1}:7483:7480"]
    volumes: ["node-3:/var/lib/polyarch", "certs-3:/etc/polyarch/certs:ro", "tmp-3:/tmp"]

volumes:
  ca:
  certs:
  certs-1:
  certs-2:
  certs-3:
  node-1:
  node-2:
  node-3:
  tmp-1:
  tmp-2:
  tmp-3:
