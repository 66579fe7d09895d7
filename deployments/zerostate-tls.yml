# Allows remote access with TLS and tokens. TLS_DIRECTORY must contain cert.pem and
# key.pem, readable by user 10001. Requires Compose 2.24.4 or later.
#   docker compose -f zerostate.yml -f zerostate-tls.yml up -d
services:
  zerostate:
    # Compose merges `environment` across files, but replaces `command`.
    environment:
      ZEROSTATE_HOST: 0.0.0.0
      ZEROSTATE_OPEN_ALL: "0"
      ZEROSTATE_TLS_CERT: /tls/cert.pem
      ZEROSTATE_TLS_KEY: /tls/key.pem
    # Without the tag, Compose would add these to the ports on loopback.
    ports: !override
      - "4317:4317"
      - "4318:4318"
      - "16686:16686"
    volumes:
      - ${TLS_DIRECTORY:?names the directory with cert.pem and key.pem}:/tls:ro
