# Image of one node. Build it in a clone:
#   npm pack && docker build -f deploy/docker/Dockerfile -t quorate .
FROM node:26-trixie-slim

# The nodes of `quorate cluster` run etcd themselves. A cluster can only move to the next minor version of etcd, so the release of
# Debian is pinned, and the build fails with another version. tini reaps orphaned processes, which Node.js as process 1 does not.
RUN apt-get update \
    && apt-get install --yes --no-install-recommends etcd-server tini \
    && etcd --version | grep '^etcd Version: 3\.5\.' \
    && rm -rf /var/lib/apt/lists/*

COPY quorate-*.tgz /tmp/
RUN npm install --global --omit=dev /tmp/quorate-*.tgz \
    && rm /tmp/quorate-*.tgz \
    && npm cache clean --force \
    && install -d -o node -g node -m 0700 /var/lib/quorate /var/lib/quorate-coordinator

USER node
VOLUME /var/lib/quorate
EXPOSE 3322 3380 2379 2380
# Set options as variables. Other machines can connect with QUORATE_TLS_CERT and QUORATE_TLS_KEY, or QUORATE_ALLOW_PLAIN_TEXT=true.
ENV QUORATE_DIR=/var/lib/quorate QUORATE_ADDRESS=0.0.0.0

HEALTHCHECK --interval=10s --timeout=3s --start-period=60s \
    CMD ["node", "/usr/local/lib/node_modules/quorate/deploy/docker/health.mjs"]

# On SIGTERM the node finishes running requests: allow 10 s more than drain-delay and drain-timeout together.
STOPSIGNAL SIGTERM
ENTRYPOINT ["tini", "--", "quorate"]
CMD ["server", "--json"]
