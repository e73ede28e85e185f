# Builds the image that runs nodes and commands. It has no shell. From the repository root:
#
#   docker build -f deploy/image/Dockerfile -t anser .
#
# build.sh builds it from an existing binary, without any base image.

FROM rust:1.95-bookworm AS build
RUN apt-get update && apt-get install --yes --no-install-recommends age ca-certificates
WORKDIR /source
COPY . .
# For `anser --version`: --build-arg ANSER_COMMIT=$(git rev-parse --short=12 HEAD)
ARG ANSER_COMMIT=unknown
RUN deploy/build_trained.sh
RUN deploy/image/files.sh target/trained/anser /anser \
    && deploy/image/backup_tools.sh /anser \
    && deploy/image/licences.sh /anser \
    && install -D -m 0644 deploy/image/node.toml /anser/etc/anser/node.toml \
    && mkdir /data

# What follows is build.sh's, too: that script finds this line and reuses the stage below it.
FROM scratch AS anser
COPY --from=build /anser/ /
COPY --from=build --chown=7400:7400 /data/ /var/lib/anser/
ENV ANSER_PROFILE=/var/lib/anser/tls/client.toml
USER 7400:7400
VOLUME /var/lib/anser
EXPOSE 7400/udp 7401/udp 7401/tcp
STOPSIGNAL SIGTERM
ENTRYPOINT ["/bin/anser"]
CMD ["node", "--config", "/etc/anser/node.toml"]
