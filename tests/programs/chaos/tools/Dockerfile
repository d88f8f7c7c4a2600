# The tools image of tests/programs/chaos/beds: it stands beside a replica and does it harm.
ARG PYTHON_IMAGE=python:3.14-slim-bookworm
FROM ${PYTHON_IMAGE}
RUN apt-get update \
 && apt-get install -y --no-install-recommends iptables \
 && rm -rf /var/lib/apt/lists/*
COPY delay.py /opt/
CMD ["sleep", "infinity"]
