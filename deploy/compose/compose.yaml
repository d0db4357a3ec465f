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
  environment:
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
    # For `docker compose exec node-1 polyarch ...`.
    POLYARCH_PROFILE: /etc/polyarch/certs/client.toml

services:
  # Issues the missing certificates, and passes everything but the CA's key to the nodes.
  certs:
    <<: *container
    build:
      context: ../..
      dockerfile: deploy/Dockerfile
    network_mode: none
    environment:
      NODES: "3"
      PLACEMENTS: ${PLACEMENTS:-}
      HOSTS: localhost,127.0.0.1,node-1,node-2,node-3,node-4,node-5${GATEWAY_HOSTS:+,$GATEWAY_HOSTS}
    entrypoint: [sh, -ec]
    command:
      - |
        cd /var/lib/polyarch
        if [ ! -e ca.pem ] && [ -e /etc/polyarch/certs/ca.pem ]; then
          echo "the volume polyarch_ca is empty, so no certificate is issued; the nodes keep theirs" >&2
          exit 0
        fi
        polyarch certs cluster --cluster polyarch --dir . --nodes "$$NODES" --host "$$HOSTS" \
          --address node-1:7400,node-2:7400,node-3:7400 $${PLACEMENTS:+--placement "$$PLACEMENTS"}
        for file in ca.pem node-* gateway.* client-admin.* client.toml admin-password; do
          cmp -s "$$file" "/etc/polyarch/certs/$$file" || cp -p "$$file" /etc/polyarch/certs/
        done
    volumes: ["ca:/var/lib/polyarch", "certs:/etc/polyarch/certs"]

  # /tmp is a volume because backups and restores stage their archive there.
  node-1:
    <<: *node
    hostname: node-1
    ports: ["${PUBLISH_IP:-127.0.0.1}:6381:6379", "${PUBLISH_IP:-127.0.0.1}:7481:7480"]
    volumes: ["node-1:/var/lib/polyarch", "certs:/etc/polyarch/certs:ro", /tmp]
  node-2:
    <<: *node
    hostname: node-2
    ports: ["${PUBLISH_IP:-127.0.0.1}:6382:6379", "${PUBLISH_IP:-127.0.0.1}:7482:7480"]
    volumes: ["node-2:/var/lib/polyarch", "certs:/etc/polyarch/certs:ro", /tmp]
  node-3:
    <<: *node
    hostname: node-3
    ports: ["${PUBLISH_IP:-127.0.0.1}:6383:6379", "${PUBLISH_IP:-127.0.0.1}:7483:7480"]
    volumes: ["node-3:/var/lib/polyarch", "certs:/etc/polyarch/certs:ro", /tmp]

volumes:
  ca:
  certs:
  node-1:
  node-2:
  node-3:
