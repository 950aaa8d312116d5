# The driver of the suites in an image. Stages as in docker/Dockerfile.
ARG BASE=debian:bookworm-slim

FROM ${BASE} AS base
LABEL org.opencontainers.image.title="rarog"
RUN apt-get update && apt-get install -y --no-install-recommends iproute2 && rm -rf /var/lib/apt/lists/*
COPY --from=rarog-e2e /usr/local/bin/rarog /usr/local/bin/
ENTRYPOINT ["rarog-e2e"]

FROM base AS prebuilt
COPY docker/dist/rarog-e2e /usr/local/bin/

FROM rust:1-bookworm AS build
WORKDIR /src
COPY . .
RUN cargo build --release --locked -p rarog-e2e --examples \
    && cp target/release/examples/rarog-e2e /rarog-e2e

FROM base AS product
COPY --from=build /rarog-e2e /usr/local/bin/
