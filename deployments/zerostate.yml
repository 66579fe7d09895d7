# `zerostate up` in a container, without tokens, for this machine and the other services.
#   docker compose -f zerostate.yml up -d
name: zerostate-up

services:
  zerostate:
    build: &build
      context: ..
      dockerfile: deployments/Dockerfile
    image: zerostate:0.9.0
    container_name: zs-zerostate
    environment:
      ZEROSTATE_KEEP:
      ZEROSTATE_MAX_DISK:
      # Remove this before you publish a port on another address.
      ZEROSTATE_OPEN_ALL: "1"
    ports:
      - "127.0.0.1:4317:4317"
      - "127.0.0.1:4318:4318"
      - "127.0.0.1:16686:16686"
    volumes:
      - zerostate-data:/data
    restart: unless-stopped

  # Runs one task on three peers, with a development chain and a separate stack.
  peers:
    build: *build
    image: zerostate:0.9.0
    container_name: zs-peers
    profiles: [peers]
    # The demo's stack listens only on loopback, so its web UI needs the host's network.
    network_mode: host
    command: [demo, --settle]

volumes:
  zerostate-data:
