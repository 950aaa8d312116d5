# rarog in an image.
#
#   docker build -f docker/Dockerfile -t rarog .                        compiles it inside
#   docker build -f docker/Dockerfile --target prebuilt -t rarog .      takes docker/dist/rarog, which was built outside
#
# The stages stand in this order because builders without BuildKit make every stage above the one that is asked for.
ARG BASE=debian:bookworm-slim

FROM ${BASE} AS base
LABEL org.opencontainers.image.title="rarog" \
      org.opencontainers.image.description="Complex event processing: VPL pipelines on timely dataflow, on a cluster that stays up" \
      org.opencontainers.image.licenses="Apache-2.0 OR MIT"
RUN apt-get update \
    && apt-get install -y --no-install-recommends ca-certificates curl libssl3 \
    && rm -rf /var/lib/apt/lists/* \
    && useradd --uid 10001 --home-dir /var/lib/rarog --create-home --shell /usr/sbin/nologin rarog \
    && chgrp 0 /var/lib/rarog && chmod g=u /var/lib/rarog
# Containers are reached from outside.
ENV RAROG_BIND=0.0.0.0
# OpenShift runs it as another user of group 0.
USER 10001
# Where coordinators and workers keep their state, unless they are told otherwise: mount a volume at /var/lib/rarog.
WORKDIR /var/lib/rarog
EXPOSE 9000 9100
# A coordinator or a worker has to answer at its usual port. Everything else, such as `rarog run`, is healthy while it runs.
HEALTHCHECK --interval=2s --timeout=2s --start-period=5s --retries=3 \
    CMD ! grep -qzxE 'coordinator|worker|server' /proc/1/cmdline || rarog health || rarog health http://127.0.0.1:9000
ENTRYPOINT ["rarog"]
CMD ["--help"]

FROM base AS prebuilt
COPY docker/dist/ /usr/local/bin/

FROM rust:1-bookworm AS build
WORKDIR /src
COPY . .
RUN cargo build --profile dist --locked --bin rarog && cp target/dist/rarog /rarog

FROM base AS product
COPY --from=build /rarog /usr/local/bin/rarog
