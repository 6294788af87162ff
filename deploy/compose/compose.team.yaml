# Runs a team's server. Its log has the link that creates the first admin. See docs/guides/team.md.
#
#   export HEARTH_URL=https://chat.example.org
#   docker compose -f deploy/compose/compose.team.yaml up --build --detach
#   docker compose -f deploy/compose/compose.team.yaml logs --follow
name: hearth-team

services:
  hearth:
    image: hearth
    build: { context: ../.., dockerfile: deploy/Dockerfile }
    pull_policy: never
    command:
      - up
      - --url=${HEARTH_URL:?set it to the address of the server, such as https://chat.example.org}
      - --listen=0.0.0.0:443
      - --backup-to=file:///var/backups/hearth
    environment:
      HEARTH_DATA: /var/lib/hearth/data
      HEARTH_WITNESS_DIR: /var/lib/hearth/witness
    # Port 80 only redirects. Remove it if another server on this machine uses it.
    ports: ["443:443", "80:80"]
    # Lets the server bind both without a capability.
    sysctls: { net.ipv4.ip_unprivileged_port_start: 80 }
    volumes:
      - data:/var/lib/hearth
      # Set HEARTH_BACKUPS to a directory on another disk that user 65532 owns.
      - ${HEARTH_BACKUPS:-backups}:/var/backups/hearth
    restart: unless-stopped
    read_only: true
    tmpfs: [/tmp]
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    stop_grace_period: 50s

volumes:
  data:
  backups:
