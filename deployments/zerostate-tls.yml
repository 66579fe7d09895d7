# Lets other machines reach the stack, encrypted and with tokens. TLS_DIRECTORY holds cert.pem
# and key.pem, which user 10001 must be able to read.
#   docker compose -f zerostate.yml -f zerostate-tls.yml up -d
services:
  zerostate:
    # Compose merges `environment` across files, but replaces `command`.
    environment:
      ZEROSTATE_HOST: 0.0.0.0
      ZEROSTATE_TLS_CERT: /tls/cert.pem
      ZEROSTATE_TLS_KEY: /tls/key.pem
    volumes:
      - ${TLS_DIRECTORY:?names the directory with cert.pem and key.pem}:/tls:ro
