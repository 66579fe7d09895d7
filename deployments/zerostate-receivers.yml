# Adds three stacks that only receive. Services of the project export to http://receiver:4318,
# and Docker's DNS spreads their connections. The stack `zerostate` evaluates all spans.
#   docker compose -f zerostate.yml -f zerostate-clickhouse.yml -f zerostate-receivers.yml up -d
services:
  receiver:
    build:
      context: ..
      dockerfile: deployments/Dockerfile
    image: zerostate:0.9.0
    deploy:
      replicas: 3
    environment:
      ZEROSTATE_RECEIVE_ONLY: "1"
      ZEROSTATE_STORE: clickhouse://clickhouse:8123/default
      CLICKHOUSE_USER: zerostate
      CLICKHOUSE_PASSWORD: ${CLICKHOUSE_PASSWORD:?choose one}
      # The first log record or data point creates its table, with this retention.
      ZEROSTATE_KEEP:
      # Remove this before you publish a port.
      ZEROSTATE_OPEN_ALL: "1"
    depends_on:
      clickhouse:
        condition: service_healthy
    restart: unless-stopped
