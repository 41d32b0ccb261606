# Build the image: docker build -t orchestray .
# Run one node: `docker run -v ./orchestray.conf.json:/etc/orchestray/orchestray.conf.json orchestray`
# For three raft nodes, see compose.yaml.

# The base must be Debian or Ubuntu, with Python 3.14 and venv
ARG BASE_IMAGE=python:3.14-slim

FROM $BASE_IMAGE AS build
WORKDIR /src
RUN python3 -m venv /opt/orchestray
# Install the dependencies first, so that Docker caches this layer until they change
COPY pyproject.toml ./
COPY constraints.txt ./
RUN mkdir actors api deploy orchestray services && touch README.md \
    && /opt/orchestray/bin/pip install --no-cache-dir --quiet -c constraints.txt '.[zookeeper]' \
    && /opt/orchestray/bin/pip uninstall --yes --quiet orchestray
COPY actors actors
COPY api api
COPY deploy deploy
COPY orchestray orchestray
COPY services services
RUN /opt/orchestray/bin/pip install --no-cache-dir --quiet --no-deps .

FROM $BASE_IMAGE
# More packages for hooks: apply-missing-binlogs needs client programs as new as your servers, such as mariadb-client
ARG PACKAGES=
# These are for hooks and Kubernetes operators' scripts, which also expect orchestrator at its usual path
RUN apt-get update && apt-get install --yes --no-install-recommends bash curl jq openssh-client tini $PACKAGES \
    && rm -rf /var/lib/apt/lists/*
COPY --from=build /opt/orchestray /opt/orchestray
COPY deploy/hooks/apply-missing-binlogs /opt/orchestray/
RUN useradd --system --uid 990 --create-home --home-dir /var/lib/orchestray orchestray \
    && install -d -o orchestray -g orchestray /etc/orchestray \
    && install -d /usr/local/orchestrator && ln -s /opt/orchestray/bin/orchestrator /usr/local/orchestrator/
# Percona's operator fills in this file when it starts a pod
COPY deploy/docker/orc-topology.cnf /etc/orchestrator/orc-topology.cnf
USER 990
WORKDIR /var/lib/orchestray
VOLUME /var/lib/orchestray
# USER and HOME are set so that a user id without a name also works
ENV PATH=/opt/orchestray/bin:$PATH PYTHONUNBUFFERED=1 USER=orchestray HOME=/var/lib/orchestray \
    ORCHESTRAY_SOURCES_FILE=/tmp/orchestray-sources.json
EXPOSE 3000 10008
STOPSIGNAL SIGTERM
# The check reads the configuration that the node was started with, so it uses the same port and TLS settings
HEALTHCHECK --interval=10s --timeout=5s --start-period=60s CMD ["orchestray", "health"]
ENTRYPOINT ["tini", "--", "orchestray"]
CMD ["serve", "--config", "/etc/orchestray/orchestray.conf.json"]
