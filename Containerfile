# The static binary, CA certificates and a configuration: see docs/operations/containers.md.
FROM docker.io/library/rust:1.100.1-bookworm AS build
RUN apt-get update && apt-get install -y --no-install-recommends musl-tools
WORKDIR /src
COPY . .
ARG COURANT_COMMIT
RUN cargo xtask static && packaging/container/root.sh target/static/courant /image

FROM scratch
COPY --from=build /image/root/ /
COPY --from=build --chown=65532:65532 /image/state/ /var/lib/
ENV PATH=/usr/bin COURANT_CONFIG=/etc/courant/courant.toml COURANT_DATA=/var/lib/courant/data
USER 65532:65532
VOLUME /var/lib/courant
# Native, HTTP, AMQP, MQTT. The nodes of a cluster also use 7533, which must not be published.
EXPOSE 7530 7531 5672 1883
# Use --live, because a restart does not help a broker that is short of memory or disk space. The
# start period allows for the recovery of a large data directory.
HEALTHCHECK --interval=10s --timeout=5s --start-period=10m CMD ["courant", "health", "--live"]
ENTRYPOINT ["courant"]
CMD ["serve"]
