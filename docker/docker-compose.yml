# A Lockstep cluster in containers: three nodes, or as many as --scale says. See docs/start/compose.md, and
# .env.example for every variable.
#
#   docker compose up -d                     three nodes
#   docker compose up -d --scale node=5      two more, which join by themselves; LOCKSTEP_NODES in .env keeps the number
#   docker compose run --rm cli status       what the cluster looks like
#
# How the replicas of one service get names: Compose numbers its containers, and Docker's DNS knows each by
# its name, such as lockstep-node-2. A node replaces {host} in its settings by that name, and {host-stem} by
# the name without its number. A recreated container keeps its name, and so its address and its data.
#
# Every port speaks TLS and asks who calls. `init` makes the certificates and tokens, and each service mounts only its own.
name: lockstep

x-hardened: &hardened
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  networks: [distributed_net]
  logging:
    driver: json-file
    options:
      max-size: 10m
      max-file: "3"

services:
  # Runs once before the nodes, at every `up`: it keeps the authority and the tokens, and renews the certificates.
  init:
    <<: *hardened
    image: ${LOCKSTEP_CLI_IMAGE:-lockstep-cli:dev}
    build:
      context: ..
      dockerfile: docker/cli.Dockerfile
      args:
        BINARIES: ${BINARIES:-light}
    # The older program docker-compose names containers with underscores.
    command: >-
      certs init /pki --count 20 --address node
      --nodes ${COMPOSE_PROJECT_NAME:-lockstep}-node-,${COMPOSE_PROJECT_NAME:-lockstep}_node_
    volumes:
      - authority:/pki
      - nodes:/pki/nodes
      - admin:/pki/admin
      - monitor:/pki/monitor

  node:
    <<: *hardened
    image: ${LOCKSTEP_NODE_IMAGE:-lockstep-node:dev}
    build:
      context: ..
      dockerfile: docker/node.Dockerfile
      args:
        BINARIES: ${BINARIES:-light}
    depends_on:
      init: {condition: service_completed_successfully}
    scale: ${LOCKSTEP_NODES:-3}
    restart: unless-stopped
    # An orderly stop takes 8 s at most.
    stop_grace_period: 15s
    environment:
      LOCKSTEP_NAME: "{host}"
      LOCKSTEP_DATA_DIR: /var/lib/lockstep/{host}
      LOCKSTEP_CLIENT_ADVERTISE: "{host}:7400"
      LOCKSTEP_PEER_ADVERTISE: "{host}:7401"
      # The founders. All other nodes join through them.
      LOCKSTEP_INITIAL_NODES: "{host-stem}1:7401,{host-stem}2:7401,{host-stem}3:7401"
      LOCKSTEP_CONFIG: /run/secrets/settings
      LOCKSTEP_TLS_DIR: /pki/nodes
      LOCKSTEP_AUTH_DIR: /pki/nodes
      # Scaling up gives a container the name and the certificate of one that was removed.
      LOCKSTEP_MAY_REJOIN: "true"
      # Counts only where an override turns authentication off.
      LOCKSTEP_ALLOWED_HOSTS: "${LOCKSTEP_ALLOWED_HOSTS:-host.docker.internal},node.${LOCKSTEP_NETWORK:-distributed_net}"
      LOCKSTEP_SHARDS: ${LOCKSTEP_SHARDS:-8}
      LOCKSTEP_LOCK_SHARDS: ${LOCKSTEP_LOCK_SHARDS:-0}
      LOCKSTEP_REPLACE_LOST_AFTER_SECONDS: ${LOCKSTEP_REPLACE_LOST_AFTER_SECONDS:-300}
      LOCKSTEP_LOG: ${LOCKSTEP_LOG:-info,openraft=warn}
      LOCKSTEP_LOG_FORMAT: ${LOCKSTEP_LOG_FORMAT:-json}
    secrets: [settings]
    volumes:
      # Compose gives all replicas of a service the same volume; each has a directory of its own in it.
      - data:/var/lib/lockstep
      - nodes:/pki/nodes:ro
    ports:
      # Any free port, to reach one particular node: docker compose port --index 2 node 7400
      - "127.0.0.1::7400"
    cpus: ${LOCKSTEP_CPUS:-2}
    mem_limit: ${LOCKSTEP_MEMORY:-1g}
    pids_limit: 256

  # A plain `up` after `--scale` removes nodes before any service runs. If a shard has lost its majority that way, this
  # fails, and its log has the remedy. `up -d` shows only the name of a service that has failed.
  if-this-fails-scale-up-again:
    <<: *hardened
    # `init` builds it. Two services that build one image at the same time can fail with "already exists".
    image: ${LOCKSTEP_CLI_IMAGE:-lockstep-cli:dev}
    depends_on: [node]
    # The variable makes this the check.
    command: version
    environment:
      LOCKSTEP_COMPOSE_CHECK: "true"
      LOCKSTEP_ENDPOINTS: node:7400
      LOCKSTEP_ONLY_ENDPOINTS: "true"
      LOCKSTEP_CA: /pki/admin/ca.crt
      LOCKSTEP_TOKEN_FILE: /pki/admin/token
    volumes:
      - admin:/pki/admin:ro

  # The host's fixed addresses. Replicas cannot share a port, and Docker picks others from a range at every start.
  proxy:
    <<: *hardened
    image: ${LOCKSTEP_PROXY_IMAGE:-lockstep-proxy:dev}
    build:
      context: ..
      dockerfile: docker/proxy.Dockerfile
    command: [-W, -db, -f, /etc/haproxy.cfg]
    depends_on:
      # `up` notices a failure only of a service that another one waits for.
      if-this-fails-scale-up-again: {condition: service_completed_successfully}
    restart: unless-stopped
    volumes:
      - ./haproxy.cfg:/etc/haproxy.cfg:ro
    ports:
      - "${LOCKSTEP_PUBLISH:-127.0.0.1:7400}:7400"
      # 7402. A second cluster that sets only LOCKSTEP_PUBLISH must not take that, and gets one of 27000-27402.
      - "${LOCKSTEP_PUBLISH_HTTP:-127.0.0.1:${LOCKSTEP_PUBLISH:+27000-2}7402}:7402"
    cpus: 1
    mem_limit: 768m
    pids_limit: 256

  # Not started by `up`: docker compose run --rm cli ARGUMENTS
  cli:
    <<: *hardened
    profiles: [tools]
    image: ${LOCKSTEP_CLI_IMAGE:-lockstep-cli:dev}
    build:
      context: ..
      dockerfile: docker/cli.Dockerfile
      args:
        BINARIES: ${BINARIES:-light}
    environment:
      # Stands for all nodes that run; one that answers is enough.
      LOCKSTEP_ENDPOINTS: node:7400
      LOCKSTEP_CA: /pki/admin/ca.crt
      LOCKSTEP_TOKEN_FILE: /pki/admin/token
    volumes:
      - admin:/pki/admin:ro
    cpus: 1
    mem_limit: 256m
    pids_limit: 256

  # A Redis to put behind namespaces of the cache: docker compose --profile redis up -d
  redis:
    <<: *hardened
    profiles: [redis]
    image: ${LOCKSTEP_REDIS_IMAGE:-redis:7.2-bookworm}
    user: redis
    restart: unless-stopped
    # The password is in no argument and no variable; as a hash it needs no quoting.
    entrypoint:
      - sh
      - -ec
      - |
        password=$$(cat /run/secrets/redis-password)
        : "$${password:?the secret redis-password is empty}"
        exec redis-server - <<SETTINGS
        user default on #$$(printf %s "$$password" | sha256sum | cut -c 1-64) ~* &* +@all
        dir /data
        appendonly yes
        maxmemory-policy noeviction
        SETTINGS
    healthcheck:
      test: REDISCLI_AUTH=$$(cat /run/secrets/redis-password) redis-cli ping | grep -q PONG
      interval: 5s
    secrets: [redis-password]
    volumes:
      - redis:/data
    cpus: 1
    mem_limit: ${LOCKSTEP_MEMORY:-1g}
    pids_limit: 256

  # docker compose --profile observability up -d; see docs/operate/monitoring.md. History goes with the containers.
  prometheus:
    <<: *hardened
    profiles: [observability]
    image: prom/prometheus:v3.5.0
    # The owner of its token.
    user: "65532"
    depends_on:
      init: {condition: service_completed_successfully}
    tmpfs: ["/prometheus:mode=1777"]
    volumes:
      - monitor:/pki/monitor:ro
      - ./observability/prometheus.yml:/etc/prometheus/prometheus.yml:ro
      - ../charts/lockstep/monitoring:/etc/lockstep:ro
    ports: ["127.0.0.1:9090:9090"]
    mem_limit: 512m

  grafana:
    <<: *hardened
    profiles: [observability]
    image: grafana/grafana:12.1.0
    environment:
      # Everybody may look, and nobody can sign in.
      GF_AUTH_ANONYMOUS_ENABLED: "true"
      GF_SECURITY_DISABLE_INITIAL_ADMIN_CREATION: "true"
      GF_DASHBOARDS_DEFAULT_HOME_DASHBOARD_PATH: /etc/lockstep/dashboards/lockstep-cluster.json
    tmpfs: [/tmp, "/var/lib/grafana:mode=1777"]
    volumes:
      - ./observability/datasources.yml:/etc/grafana/provisioning/datasources/lockstep.yml:ro
      - ./observability/dashboards.yml:/etc/grafana/provisioning/dashboards/lockstep.yml:ro
      - ../charts/lockstep/monitoring:/etc/lockstep:ro
    ports: ["127.0.0.1:3000:3000"]
    mem_limit: 512m

networks:
  # `docker network disconnect distributed_net lockstep-node-1` cuts a node off; `connect` heals.
  distributed_net:
    name: ${LOCKSTEP_NETWORK:-distributed_net}
    driver: bridge

volumes:
  data: {}
  authority: {}
  nodes: {}
  admin: {}
  monitor: {}
  redis: {}

secrets:
  # Secret settings, and those without a variable: a file in the nodes' format.
  settings:
    file: ${LOCKSTEP_SETTINGS:-./settings.toml}
  # Only the profile redis needs it. There is no default password: you create this file.
  redis-password:
    file: ${LOCKSTEP_REDIS_PASSWORD_FILE:-./secrets/redis-password}
