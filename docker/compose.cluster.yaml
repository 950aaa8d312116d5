# A cluster: three coordinators that agree through Raft, four workers, and a broker, each with a volume for its state.
#
#   docker compose -f docker/compose.cluster.yaml up --build -d
#   docker compose -f docker/compose.cluster.yaml exec coordinator-1 rarog members
#
# RAROG_API_KEY=… in front of the first command gives the cluster a key.
x-key: &key
  # Without a value it is that of whoever starts this, and missing if there is none.
  RAROG_API_KEY:

x-worker: &worker
  <<: *key
  # What deployed programs may use: the broker below, and neither files nor ports of the workers.
  RAROG_ALLOW_HOSTS: "${RAROG_ALLOW_HOSTS:-mosquitto}"
  RAROG_ALLOW_FILES: "${RAROG_ALLOW_FILES:-none}"
  RAROG_ALLOW_LISTEN: "${RAROG_ALLOW_LISTEN:-none}"

x-rarog: &rarog
  image: "${RAROG_IMAGE:-rarog:latest}"
  restart: unless-stopped
  stop_grace_period: 10s

x-coordinator-health: &coordinator-health
  test: ["CMD", "rarog", "health"]
  interval: 1s
  timeout: 2s
  retries: 30

x-worker-health: &worker-health
  test: ["CMD", "rarog", "health", "http://127.0.0.1:9000"]
  interval: 1s
  timeout: 2s
  retries: 30

x-coordinator: &coordinator
  <<: *key
  RAROG_RAFT: "true"
  RAROG_RAFT_PEERS: "http://coordinator-1:9100,http://coordinator-2:9100,http://coordinator-3:9100"

services:
  mosquitto:
    image: eclipse-mosquitto:2.0.22
    volumes:
      - ./mosquitto.conf:/mosquitto/config/mosquitto.conf:ro
      - broker:/mosquitto/data
    restart: unless-stopped
    healthcheck:
      test: ["CMD", "mosquitto_pub", "-t", "health", "-m", ""]
      interval: 1s
      timeout: 2s
      retries: 30

  coordinator-1:
    <<: *rarog
    build:
      context: ..
      dockerfile: docker/Dockerfile
      target: "${RAROG_TARGET:-product}"
    command: [coordinator]
    environment: { <<: *coordinator, RAROG_RAFT_NODE_ID: "1" }
    ports: ["127.0.0.1:9101:9100"]
    volumes: ["coordinator-1:/var/lib/rarog"]
    healthcheck: *coordinator-health

  coordinator-2:
    <<: *rarog
    command: [coordinator]
    environment: { <<: *coordinator, RAROG_RAFT_NODE_ID: "2" }
    ports: ["127.0.0.1:9102:9100"]
    volumes: ["coordinator-2:/var/lib/rarog"]
    healthcheck: *coordinator-health

  coordinator-3:
    <<: *rarog
    command: [coordinator]
    environment: { <<: *coordinator, RAROG_RAFT_NODE_ID: "3" }
    ports: ["127.0.0.1:9103:9100"]
    volumes: ["coordinator-3:/var/lib/rarog"]
    healthcheck: *coordinator-health

  worker-1:
    <<: *rarog
    command: [worker, --worker-id, worker-1, --advertise-address, "http://worker-1:9000", --coordinator, "http://coordinator-1:9100"]
    environment: *worker
    volumes: ["worker-1:/var/lib/rarog"]
    depends_on: { coordinator-1: { condition: service_healthy } }
    healthcheck: *worker-health

  worker-2:
    <<: *rarog
    command: [worker, --worker-id, worker-2, --advertise-address, "http://worker-2:9000", --coordinator, "http://coordinator-1:9100"]
    environment: *worker
    volumes: ["worker-2:/var/lib/rarog"]
    depends_on: { coordinator-1: { condition: service_healthy } }
    healthcheck: *worker-health

  worker-3:
    <<: *rarog
    command: [worker, --worker-id, worker-3, --advertise-address, "http://worker-3:9000", --coordinator, "http://coordinator-2:9100"]
    environment: *worker
    volumes: ["worker-3:/var/lib/rarog"]
    depends_on: { coordinator-2: { condition: service_healthy } }
    healthcheck: *worker-health

  worker-4:
    <<: *rarog
    command: [worker, --worker-id, worker-4, --advertise-address, "http://worker-4:9000", --coordinator, "http://coordinator-3:9100"]
    environment: *worker
    volumes: ["worker-4:/var/lib/rarog"]
    depends_on: { coordinator-3: { condition: service_healthy } }
    healthcheck: *worker-health

volumes:
  broker:
  coordinator-1:
  coordinator-2:
  coordinator-3:
  worker-1:
  worker-2:
  worker-3:
  worker-4:
