# A machine under systemd for test_machine.py: it has the installed package, and no checkout.
ARG IMAGE
FROM ${IMAGE}
USER root
RUN apt-get update \
 && apt-get install -y --no-install-recommends procps systemd systemd-sysv \
 && rm -rf /var/lib/apt/lists/* \
 && install -d /opt/service-registry \
 && ln -s /opt/venv /opt/service-registry/.venv
WORKDIR /root
# As on a machine: `registry` is the one that the commands install, and no setting is here.
ENV PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin SERVICE_REGISTRY_DATA_DIR=
HEALTHCHECK NONE
STOPSIGNAL SIGRTMIN+3
ENTRYPOINT ["/sbin/init"]
CMD []
