# `zerostate up` in a container on the host network, listening on loopback only.
#   docker compose -f zerostate.yml up -d
name: zerostate-up

services:
  zerostate:
    build: &build
      context: ..
      dockerfile: deployments/Dockerfile
    image: zerostate:0.4.0
    container_name: zs-zerostate
    network_mode: host
    environment: [ZEROSTATE_KEEP, ZEROSTATE_MAX_DISK]
    volumes:
      - zerostate-data:/data
    restart: unless-stopped

  # Runs one task on three peers, with a development chain and a separate stack.
  peers:
    build: *build
    image: zerostate:0.4.0
    container_name: zs-peers
    profiles: [peers]
    network_mode: host
    command: [demo, --settle]

volumes:
  zerostate-data:
