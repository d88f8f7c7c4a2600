# The image: `make image`, or docker build -f deploy/Dockerfile -t service-registry .
# It uses only features that both BuildKit and the older builder have. .dockerignore lists the
# files that the build can see.
ARG PYTHON_IMAGE=python:3.14-slim-bookworm

FROM ${PYTHON_IMAGE} AS packages
ENV PIP_DISABLE_PIP_VERSION_CHECK=1 PIP_NO_CACHE_DIR=1 PIP_ROOT_USER_ACTION=ignore
RUN python -m venv /opt/venv
ENV PATH=/opt/venv/bin:$PATH
WORKDIR /src
# Only the packages of the lock files, checked by hash, as in `make install`. Layers that change
# least come first.
COPY deploy/locks/build.lock deploy/locks/runtime.lock deploy/locks/grpc.lock deploy/locks/hana.lock \
     deploy/locks/otel.lock deploy/locks/sbom.lock ./
# The tool that lists the contents of the image does not get into it.
RUN python -m venv --without-pip /opt/sbom && pip --python /opt/sbom/bin/python install --no-compile --require-hashes -r sbom.lock
RUN pip install --require-hashes -r build.lock
RUN pip install --require-hashes --no-build-isolation --use-pep517 -r runtime.lock
RUN pip install --require-hashes --only-binary :all: -r grpc.lock \
 || echo "WARNING: no grpcio for this platform; all but checks and xDS over gRPC works" >&2
RUN pip install --require-hashes --only-binary :all: -r otel.lock
# The licence of SAP's driver forbids redistribution: build an image to publish with
# --build-arg HDBCLI=0.
ARG HDBCLI=1
RUN test "$HDBCLI" = 0 \
 || pip install --require-hashes --only-binary :all: -r hana.lock \
 || echo "WARNING: no hdbcli for this platform; all but logs to HANA by SQL works" >&2

FROM packages AS build
COPY pyproject.toml README.md CHANGELOG.md LICENSE ./
COPY docs ./docs
COPY cluster ./cluster
COPY registry ./registry
# The build tools do not get into the image. The modules are compiled here, as containers may
# be read-only.
RUN pip install --no-deps --no-build-isolation . \
 && pip uninstall --yes --quiet setuptools pip \
 && /opt/sbom/bin/cyclonedx-py environment --output-file /opt/venv/sbom.cdx.json /opt/venv/bin/python

FROM ${PYTHON_IMAGE}
LABEL org.opencontainers.image.title="service-registry" \
      org.opencontainers.image.description="Clustered service discovery: any replica answers, nothing acknowledged is lost" \
      org.opencontainers.image.version="0.7.0" \
      org.opencontainers.image.licenses="Apache-2.0"
RUN apt-get update \
 && apt-get install -y --no-install-recommends curl \
 && rm -rf /var/lib/apt/lists/* /var/cache/apt/* \
 && groupadd --gid 10001 registry \
 && useradd --uid 10001 --gid 10001 --home-dir /data --no-create-home --shell /usr/sbin/nologin registry \
 && install -d -o 10001 -g 10001 -m 0750 /data
COPY --from=build /opt/venv /opt/venv
ENV PATH=/opt/venv/bin:$PATH \
    PYTHONUNBUFFERED=1 \
    PYTHONDONTWRITEBYTECODE=1 \
    SERVICE_REGISTRY_DATA_DIR=/data
# A number, as Kubernetes cannot tell from a name that the user is not root.
USER 10001:10001
# The registry reads its settings from /app/config/service_registry.json.
WORKDIR /app
VOLUME /data
EXPOSE 8100 8101
STOPSIGNAL SIGTERM
# If you change the port (SERVICE_REGISTRY_BIND) or set TLS in the JSON file, set another check.
HEALTHCHECK --interval=5s --timeout=3s --start-period=30s --retries=3 \
  CMD curl --fail --silent --insecure --output /dev/null "http${SERVICE_REGISTRY_TLS_CERT_FILE:+s}://127.0.0.1:8100/health"
ENTRYPOINT ["registry"]
CMD ["serve"]
