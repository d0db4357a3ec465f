# Adds two nodes to compose.yaml. Copy this file to compose.override.yaml, which Compose reads by default.

x-peers: &peers
  environment:
    POLYARCH_PEERS: node-1:7400,node-2:7400,node-3:7400,node-4:7400,node-5:7400

services:
  certs:
    environment:
      NODES: "5"
  node-1: *peers
  node-2: *peers
  node-3: *peers
  node-4:
    <<: *peers
    extends: {file: compose.yaml, service: node-1}
    hostname: node-4
    ports: !override ["${PUBLISH_IP:-127.0.0.1}:6384:6379", "${PUBLISH_IP:-127.0.0.1}:7484:7480"]
    volumes: ["node-4:/var/lib/polyarch"]
  node-5:
    <<: *peers
    extends: {file: compose.yaml, service: node-1}
    hostname: node-5
    ports: !override ["${PUBLISH_IP:-127.0.0.1}:6385:6379", "${PUBLISH_IP:-127.0.0.1}:7485:7480"]
    volumes: ["node-5:/var/lib/polyarch"]

volumes:
  node-4:
  node-5:
