# Try rarog: a broker, a coordinator, two workers, and sensors that send ten readings per second.
#
#   docker compose -f docker/compose.yaml up --build       (docker-compose with Compose 1)
#   docker compose -f docker/compose.yaml logs -f watch    alerts and means as they come
#   curl http://127.0.0.1:9100/api/v1/cluster/topology
#
# RAROG_API_KEY=… in front of the first command gives the cluster a key; calls from outside then need the header x-api-key.
x-key: &key
  # Without a value it is that of whoever starts this, and missing if there is none.
  RAROG_API_KEY:

x-worker: &worker
  <<: *key
  # What deployed programs may use: the broker below, and neither files nor ports of the workers.
  RAROG_ALLOW_HOSTS: "${RAROG_ALLOW_HOSTS:-mosquitto}"
  RAROG_ALLOW_FILES: "${RAROG_ALLOW_FILES:-none}"
  RAROG_ALLOW_LISTEN: "${RAROG_ALLOW_LISTEN:-none}"

services:
  mosquitto:
    image: eclipse-mosquitto:2.0.22
    volumes:
      - ./mosquitto.conf:/mosquitto/config/mosquitto.conf:ro
      - broker:/mosquitto/data
    healthcheck:
      test: ["CMD", "mosquitto_pub", "-t", "health", "-m", ""]
      interval: 1s
      timeout: 2s
      retries: 20
    stop_grace_period: 5s

  coordinator:
    image: &image "${RAROG_IMAGE:-rarog:latest}"
    build:
      context: ..
      dockerfile: docker/Dockerfile
      target: "${RAROG_TARGET:-product}"
    command: [coordinator]
    environment: *key
    ports: ["127.0.0.1:9100:9100"]
    volumes: ["coordinator:/var/lib/rarog"]
    restart: unless-stopped
    healthcheck:
      test: ["CMD", "rarog", "health"]
      interval: 1s
      timeout: 2s
      retries: 20

  worker-1:
    image: *image
    command: [worker, --worker-id, worker-1, --advertise-address, "http://worker-1:9000", --coordinator, "http://coordinator:9100"]
    environment: *worker
    volumes: ["worker-1:/var/lib/rarog"]
    restart: unless-stopped
    depends_on:
      coordinator: { condition: service_healthy }
    healthcheck: &worker-health
      test: ["CMD", "rarog", "health", "http://127.0.0.1:9000"]
      interval: 1s
      timeout: 2s
      retries: 20

  worker-2:
    image: *image
    command: [worker, --worker-id, worker-2, --advertise-address, "http://worker-2:9000", --coordinator, "http://coordinator:9100"]
    environment: *worker
    volumes: ["worker-2:/var/lib/rarog"]
    restart: unless-stopped
    depends_on:
      coordinator: { condition: service_healthy }
    healthcheck: *worker-health

  deploy:
    image: *image
    command: [deploy, /programs/alerts.vpl, --group, try, --replace, --coordinator, "http://coordinator:9100"]
    environment: *key
    volumes: ["./alerts.vpl:/programs/alerts.vpl:ro"]
    depends_on:
      mosquitto: { condition: service_healthy }
      worker-1: { condition: service_healthy }
      worker-2: { condition: service_healthy }

  sensors:
    image: *image
    command: [run, /programs/sensors.vpl]
    volumes: ["./sensors.vpl:/programs/sensors.vpl:ro"]
    depends_on:
      deploy: { condition: service_completed_successfully }

  watch:
    image: eclipse-mosquitto:2.0.22
    command: [mosquitto_sub, -h, mosquitto, -v, -t, alerts, -t, means]
    depends_on:
      mosquitto: { condition: service_healthy }

volumes:
  broker:
  coordinator:
  worker-1:
  worker-2:
