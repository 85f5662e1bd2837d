FROM python:3.15-slim-bookworm

# Add the servers that your tests use. The container's user cannot install any, because it has no sudo.
RUN apt-get update \
    && apt-get install --yes --no-install-recommends git redis-server \
    && rm -rf /var/lib/apt/lists/*

RUN useradd --create-home --shell /bin/bash developer
USER developer
