# Runs a team's server. Its log has the link that creates the first admin. See docs/guides/team.md.
#
#   cd deploy/compose
#   sudo install -d -o 65532 -m 700 /mnt/backups/hearth
#   printf '%s\n' COMPOSE_FILE=compose.team.yaml HEARTH_URL=https://chat.example.org \
#     HEARTH_BACKUPS=/mnt/backups/hearth >.env
#   docker compose up --build --detach
#   docker compose logs --follow
#
# Put files in ./config and further options in HEARTH_OPTIONS. To apply a changed file, run
# `docker compose exec hearth hearth reload`. Do not send a signal with `docker kill`, because Docker
# then no longer restarts the container.
name: hearth-team

services:
  hearth:
    image: hearth
    build: { context: ../.., dockerfile: deploy/Dockerfile }
    pull_policy: never
    command: >-
      up --url=${HEARTH_URL:?set it to the address of the server, such as https://chat.example.org}
      --listen=0.0.0.0:443 --backup-to=file:///var/backups/hearth ${HEARTH_OPTIONS:-}
    # For credentials of a bucket, HEARTH_LOG and similar variables.
    env_file: [{ path: .env, required: false }]
    environment:
      HEARTH_DATA: /var/lib/hearth/data
      HEARTH_WITNESS_DIR: /var/lib/hearth/witness
    # Port 80 only redirects. Remove it if another server on this machine uses it.
    ports: ["443:443", "80:80"]
    # Lets the server bind both without a capability.
    sysctls: { net.ipv4.ip_unprivileged_port_start: 80 }
    volumes:
      - data:/var/lib/hearth
      # User 65532 must be able to read these files.
      - ${HEARTH_CONFIG_DIR:-./config}:/etc/hearth:ro
      # Not a volume, which `docker compose down --volumes` would delete with the data.
      - type: bind
        source: ${HEARTH_BACKUPS:?set it to a directory on another disk that user 65532 owns}
        target: /var/backups/hearth
    healthcheck:
      test: [CMD, hearth, ready]
      interval: 10s
      start_period: 5m
    restart: unless-stopped
    read_only: true
    tmpfs: [/tmp]
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    stop_grace_period: 50s

volumes:
  data:
