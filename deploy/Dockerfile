# Builds an image that contains only the hearth binary.
# Usage: docker build -f deploy/Dockerfile -t hearth .
FROM rust:1.92-bookworm AS build
WORKDIR /hearth
COPY . .
RUN cargo build --profile dist --features full --locked

FROM debian:bookworm-slim
COPY --from=build /hearth/target/dist/hearth /usr/local/bin/hearth
RUN useradd --system --create-home --home-dir /var/lib/hearth hearth
USER hearth
WORKDIR /var/lib/hearth
ENTRYPOINT ["hearth"]
