# What the clusters of both suites are made of. Fixed addresses, so that a container that was cut off comes back where it was.
services:
  mosquitto:
    image: eclipse-mosquitto:2.0.22
    volumes: ["../../docker/mosquitto.conf:/mosquitto/config/mosquitto.conf:ro"]
    stop_grace_period: 10s
    healthcheck:
      test: ["CMD", "mosquitto_pub", "-t", "health", "-m", ""]
      interval: 1s
      timeout: 5s
      retries: 60

  coordinator:
    image: "${RAROG_IMAGE:-rarog-e2e}"
    stop_grace_period: 10s
    healthcheck:
      test: ["CMD", "rarog", "health"]
      interval: 1s
      timeout: 5s
      retries: 60

  worker:
    image: "${RAROG_IMAGE:-rarog-e2e}"
    stop_grace_period: 10s
    mem_limit: 512m
    memswap_limit: 512m
    healthcheck:
      test: ["CMD", "rarog", "health", "http://127.0.0.1:9000"]
      interval: 1s
      timeout: 5s
      retries: 60

  # Talks to the cluster over REST and MQTT, and to the Docker engine over its socket.
  driver:
    image: "${RAROG_DRIVER_IMAGE:-rarog-e2e-driver}"
    environment:
      PROJECT: "${COMPOSE_PROJECT_NAME:?start this with run.sh}"
      RESULTS: /results
    volumes:
      - /var/run/docker.sock:/var/run/docker.sock
