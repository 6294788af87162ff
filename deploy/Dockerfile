# Builds a non-root image with the hearth binary, its libraries and CA certificates. It has no shell.
# Usage: docker build -f deploy/Dockerfile -t hearth .
FROM rust:1.92-bookworm AS build
# The image takes these packages' files from this stage, so get their current versions.
RUN apt-get update && apt-get install --yes --no-install-recommends ca-certificates libc6 libgcc-s1
WORKDIR /hearth
COPY . .
RUN cargo build --release --features full --locked && deploy/rootfs.sh target/release/hearth /rootfs

# A variant with a shell, for setup scripts: --target shell
FROM debian:bookworm-slim AS shell
COPY --from=build /rootfs/usr/local/bin/hearth /usr/local/bin/
COPY --from=build /rootfs/etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/
USER 65532:65532

# The image with which the Helm chart runs `hearth upkeep`: --target upkeep
FROM shell AS upkeep
COPY --from=registry.k8s.io/kubectl:v1.34.1 /bin/kubectl /usr/local/bin/kubectl
ENTRYPOINT ["hearth"]

# The database servers of compose.yaml, which also run `hearth upkeep`: --target trial-store
FROM cassandra:5.0 AS trial-store
COPY --from=build /rootfs/usr/local/bin/hearth /usr/local/bin/

FROM scratch
COPY --from=build /rootfs/ /
ENV PATH=/usr/local/bin
# Kubernetes can verify runAsNonRoot only for a numeric user.
USER 65532:65532
WORKDIR /var/lib/hearth
EXPOSE 7400/udp 8080 9400
ENTRYPOINT ["hearth"]
