# The image of the manifests in kubernetes/: the static klamm binary, kubectl and a shell.
# The build context is a directory with exactly one static archive:
#   docker build --platform linux/amd64 --file container/toolkit.Dockerfile --tag klamm-toolkit \
#     target/artifacts

FROM alpine:3.24 AS archive
COPY klamm-*-x86_64-unknown-linux-musl.tar.gz /archives/
RUN mkdir /klamm && tar -C /klamm --strip-components=1 -xzf /archives/*.tar.gz

FROM alpine:3.24
RUN apk add --no-cache ca-certificates kubectl
COPY --from=archive /klamm /usr/local

USER 1000:1000
ENTRYPOINT ["klamm"]
