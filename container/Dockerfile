# Build from the repository's root: docker build --file container/Dockerfile --tag klamm .

FROM rust:1.100-trixie AS build
WORKDIR /src
COPY . .
RUN cargo build --locked --profile dist --package klamm-cli

# Testcontainers needs sh, sleep and bash. klamm loads the Kerberos library only for GSSAPI.
FROM debian:trixie-slim
RUN apt-get update \
    && apt-get install --yes --no-install-recommends ca-certificates libgssapi-krb5-2 libssl3t64 \
    && rm -rf /var/lib/apt/lists/* \
    && useradd --uid 1000 --user-group appuser \
    && install -d -o appuser -g root -m 775 \
        /opt/kafka /opt/kafka/config /var/lib/kafka /var/lib/kafka/data
COPY --from=build /src/target/dist/klamm /usr/local/bin/
COPY container/run container/server.properties /etc/kafka/docker/

USER 1000
EXPOSE 9092
VOLUME /var/lib/kafka/data
# Not an ENTRYPOINT: Testcontainers replaces the command with a shell that waits for its own script.
CMD ["/etc/kafka/docker/run"]
