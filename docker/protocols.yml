# Opens the ports for SQS and Redis clients: docker compose -f docker-compose.yml -f protocols.yml up -d
services:
  node:
    environment:
      LOCKSTEP_SQS_LISTEN: 0.0.0.0:9324
      LOCKSTEP_REDIS_LISTEN: 0.0.0.0:6379
    ports: ["127.0.0.1::9324", "127.0.0.1::6379"]

  proxy:
    ports:
      - "${LOCKSTEP_PUBLISH_SQS:-127.0.0.1:9324}:9324"
      # A Redis on the host may have 6379.
      - "${LOCKSTEP_PUBLISH_REDIS:-127.0.0.1:6380}:6379"
