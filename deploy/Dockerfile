# The polyarch binary on Debian, for a user without privileges. In the root of the repository:
#
#   docker build -f deploy/Dockerfile -t polyarch .

FROM docker.io/library/rust:1.100-bookworm AS build
# For the training of the profile-guided build.
RUN rustup component add llvm-tools && apt-get update && apt-get install -y --no-install-recommends curl redis-tools
WORKDIR /source
COPY . .
# Builds for several architectures run concurrently, and would overwrite each other's files in a shared cache.
ARG TARGETARCH
RUN --mount=type=cache,id=polyarch-registry-$TARGETARCH,target=/usr/local/cargo/registry \
    --mount=type=cache,id=polyarch-target-$TARGETARCH,target=/source/target \
    deploy/build-dist.sh && cp target/dist/polyarch /polyarch

# The Compose file and the chart need a shell and coreutils.
FROM docker.io/library/debian:bookworm-slim
LABEL org.opencontainers.image.title="Polyarch" org.opencontainers.image.licenses="Apache-2.0"
# For a mirror with PGSSLROOTCERT=system.
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/
# A new Docker volume gets the owner of its mount point. Compose fills the volumes of the nodes under `issued`.
RUN groupadd --gid 10001 polyarch && \
    useradd --uid 10001 --gid 10001 --no-log-init --home-dir /var/lib/polyarch --shell /usr/sbin/nologin polyarch && \
    install -d /etc/polyarch && \
    install -d -m 700 -o polyarch -g polyarch /var/lib/polyarch /etc/polyarch/certs \
        $(seq -f /etc/polyarch/issued/node-%g 9)
COPY LICENSE /usr/share/doc/polyarch/
COPY --from=build /polyarch /usr/local/bin/polyarch

# Numeric, so that Kubernetes can check `runAsNonRoot`.
USER 10001:10001
# New volumes use fjall, because sled's memory grows beyond a container's limit. Existing volumes keep their backend.
ENV POLYARCH_DATA_DIR=/var/lib/polyarch \
    POLYARCH_BOOTSTRAP_STATE_BACKEND=fjall \
    POLYARCH_LISTEN=0.0.0.0:7400 \
    POLYARCH_METRICS_LISTEN=0.0.0.0:7400
VOLUME /var/lib/polyarch
# Members and native clients; metrics and probes; Redis; HTTP.
EXPOSE 7400/udp 7400/tcp 6379/tcp 7480/tcp
ENTRYPOINT ["polyarch"]
CMD ["start"]
