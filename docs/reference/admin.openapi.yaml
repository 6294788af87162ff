# The paths are written by hand, and tests/tidy compares them with the routers.
# The schemas at the end are generated from the Rust types by tests/api.
openapi: 3.1.0
info:
  title: Hearth admin
  version: 1.0.0
  license:
    name: Apache-2.0
    identifier: Apache-2.0
  description: The operator's API, which every node serves on its admin listener. `openapi.yaml` describes the API for clients and applications.
servers:
  - url: http://127.0.0.1:9400
    description: The admin listener of one process. Do not expose it publicly.
tags:
  - name: admin
    description: Health, status and admin commands
paths:
  /healthz:
    get:
      operationId: readHealth
      tags: [admin]
      summary: Check liveness
      security: []
      responses:
        "200": { description: The request succeeded. }
  /readyz:
    get:
      operationId: readReadiness
      tags: [admin]
      summary: Check readiness
      security: []
      responses:
        "200":
          description: The node is ready for traffic.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/Readiness" }
        "503":
          description: The node is starting, draining, shutting down or isolated. See `reasons`.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/Readiness" }
  /status:
    get:
      operationId: readStatus
      tags: [admin]
      summary: Get the node's status
      description: Describes one node. `hearth up` describes one of the region's cores and adds the region's `name`, `zones`, `nodes`, `store` and `cut_from`.
      security: []
      responses:
        "200":
          description: The current status. Later versions may add fields.
          content:
            application/json:
              schema:
                type: object
                required: [node, id, region, role, version, state, draining, ready, reasons, peers_up, peers_missing]
                additionalProperties: true
                properties:
                  node: { type: string, description: "The node's name, such as `eu-west/core/1`." }
                  id: { type: string, description: "The node's id as it appears in its certificate, such as `r1/core/1`." }
                  region: { type: string }
                  role: { type: string, x-extensible-enum: [core, edge, worker] }
                  version: { type: string }
                  state: { type: string, x-extensible-enum: [starting, serving, draining, drained, ending, killed] }
                  draining: { type: boolean, description: Whether the node is draining or drained. }
                  ready: { type: boolean }
                  reasons: { type: array, items: { type: string } }
                  peers_up:
                    type: array
                    description: The peers that are alive.
                    items:
                      type: object
                      required: [node, draining]
                      additionalProperties: true
                      properties:
                        node: { type: string }
                        draining: { type: boolean }
                        rtt_ms: { type: number, description: The round-trip time. Present if there is a direct link. }
                        loss: { type: number, description: "The fraction of this node's recent datagrams that the link lost, before their repair." }
                        window_bytes: { type: integer, format: int64, description: The congestion window of the link. }
                  peers_missing: { type: array, items: { type: string }, description: The nodes in `nodes.toml` that are not alive. }
                  shards:
                    type: array
                    description: Cores only. The shards that the node serves or could take over.
                    items:
                      type: object
                      required: [shard, stage, owner, epoch, committed, projected]
                      additionalProperties: true
                      properties:
                        shard: { type: string }
                        stage: { type: string, x-extensible-enum: [starting, elsewhere, claiming, serving, handing-over] }
                        stalled: { type: string, description: "What writes to the shard are waiting for, and for how long. Omitted unless that is at least two seconds." }
                        owner: { type: [string, "null"], description: The shard's owner according to this node. }
                        epoch: { type: integer, format: int64, description: "The last epoch in which this node served the shard, or 0 if it never has." }
                        committed: { type: [integer, "null"], format: int64, description: The highest acknowledged slot. }
                        projected: { type: [integer, "null"], format: int64 }
                        forks: { type: integer, format: int64, description: Number of lost regions that still hold changes to salvage. Omitted if there are none. }
                  replication:
                    type: array
                    description: Cores only. The single-region shards that the node replicates from other regions.
                    items:
                      type: object
                      required: [shard, lag_frames, last_ts_ms]
                      additionalProperties: true
                      properties:
                        shard: { type: string }
                        lag_frames: { type: integer, format: int64, description: Number of acknowledged frames that have not been replicated yet. }
                        last_ts_ms: { type: [integer, "null"], format: int64, description: "When the latest replicated frame was ordered, in Unix milliseconds." }
                  sessions: { type: integer, format: int64, description: Edges only. Number of open sessions. }
                  links:
                    type: array
                    description: Edges only. The shards to which the edge has sent requests.
                    items:
                      type: object
                      required: [shard, owner, pending, watched]
                      additionalProperties: true
                      properties:
                        shard: { type: string }
                        owner: { type: [string, "null"] }
                        pending: { type: integer, format: int64, description: Number of requests that await a response. }
                        watched: { type: integer, format: int64, description: Number of watched conversations. }
  /drain:
    post:
      operationId: drainNode
      tags: [admin]
      summary: Drain the node
      description: The node hands over its shards or sessions and accepts no new work. `/status` reports progress. Not available under `hearth up`.
      security: [{ operatorToken: [] }]
      responses:
        "202":
          description: Draining has started or was already in progress.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/Draining" }
        "401": { $ref: "#/components/responses/OperatorError" }
        "403": { $ref: "#/components/responses/OperatorError" }
        "409": { $ref: "#/components/responses/OperatorError" }
  /undrain:
    post:
      operationId: undrainNode
      tags: [admin]
      summary: Stop draining and accept work again
      security: [{ operatorToken: [] }]
      responses:
        "200":
          description: The request succeeded.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/Draining" }
        "401": { $ref: "#/components/responses/OperatorError" }
        "403": { $ref: "#/components/responses/OperatorError" }
        "409": { $ref: "#/components/responses/OperatorError" }
  /conversations/{id}/move/{region}:
    post:
      operationId: moveConversation
      tags: [admin]
      summary: Move a conversation to a home region without downtime, and pin it there
      description: Send this to any core in the conversation's zone. Returns once the new home serves the conversation. If it is in that region already, it is only pinned. A move that takes longer than 60 seconds continues in the background.
      security: [{ operatorToken: [] }]
      parameters:
        - name: id
          in: path
          required: true
          schema: { type: string }
        - name: region
          in: path
          required: true
          description: The region's name in the world file.
          schema: { type: string }
      responses:
        "200":
          description: The conversation was moved.
          content:
            application/json:
              schema:
                type: object
                required: [conversation_id, region, shard, moves]
                additionalProperties: true
                properties:
                  conversation_id: { type: string }
                  region: { type: string }
                  shard: { type: string }
                  moves: { type: integer, format: int64, description: Number of times the conversation has moved. }
        "401": { $ref: "#/components/responses/OperatorError" }
        "403": { $ref: "#/components/responses/OperatorError" }
        "409": { $ref: "#/components/responses/OperatorError" }
  /conversations/{id}/unpin:
    post:
      operationId: unpinConversation
      tags: [admin]
      summary: Let a conversation follow its senders
      description: Send this to any core in the conversation's zone. The tenant's `home` and `follow_members` still apply.
      security: [{ operatorToken: [] }]
      parameters:
        - name: id
          in: path
          required: true
          schema: { type: string }
      responses:
        "200":
          description: The conversation was unpinned. The response names its current home.
          content:
            application/json:
              schema:
                type: object
                required: [conversation_id, region, shard, moves]
                additionalProperties: true
                properties:
                  conversation_id: { type: string }
                  region: { type: string }
                  shard: { type: string }
                  moves: { type: integer, format: int64, description: Number of times the conversation has moved. }
        "401": { $ref: "#/components/responses/OperatorError" }
        "403": { $ref: "#/components/responses/OperatorError" }
        "409": { $ref: "#/components/responses/OperatorError" }
  /regions/{region}/failover:
    post:
      operationId: failRegionOver
      tags: [admin]
      summary: Fail over a region's single-region conversations
      description: Send this to a core in another region. Returns once other regions serve the conversations. If the region is down and `accept_loss` is not set, returns the possible data loss instead.
      security: [{ operatorToken: [] }]
      parameters:
        - name: region
          in: path
          required: true
          description: The region's name in the world file.
          schema: { type: string }
        - name: accept_loss
          in: query
          description: Confirms that the region is down, and accepts that unreplicated changes may be missing until it returns.
          schema: { type: boolean, default: false }
      responses:
        "200": { $ref: "#/components/responses/Failover" }
        "401": { $ref: "#/components/responses/OperatorError" }
        "403": { $ref: "#/components/responses/OperatorError" }
        "409": { $ref: "#/components/responses/OperatorError" }
  /regions/{region}/failback:
    post:
      operationId: failRegionBack
      tags: [admin]
      summary: Return a failed-over region's conversations to it
      description: Send this to a core in another region. Waits until the region has caught up, so no data is lost.
      security: [{ operatorToken: [] }]
      parameters:
        - name: region
          in: path
          required: true
          description: The region's name in the world file.
          schema: { type: string }
      responses:
        "200": { $ref: "#/components/responses/Failover" }
        "401": { $ref: "#/components/responses/OperatorError" }
        "403": { $ref: "#/components/responses/OperatorError" }
        "409": { $ref: "#/components/responses/OperatorError" }
  /reload:
    post:
      operationId: reloadNode
      tags: [admin]
      summary: Reload the node's configuration files
      security: [{ operatorToken: [] }]
      responses:
        "200":
          description: All changes were applied.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/Reloaded" }
        "401": { $ref: "#/components/responses/OperatorError" }
        "403": { $ref: "#/components/responses/OperatorError" }
        "409":
          description: At least one change was rejected.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/Reloaded" }
  /accounts/code:
    post:
      operationId: issueAccountCode
      tags: [admin]
      summary: Issue a reset code or, without a username, the setup code
      security: [{ operatorToken: [] }]
      parameters:
        - { name: tenant, in: query, schema: { type: string } }
        - { name: username, in: query, schema: { type: string } }
      responses:
        "200":
          description: The code, which replaces any earlier one.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/AccountCode" }
        "401": { $ref: "#/components/responses/OperatorError" }
        "403": { $ref: "#/components/responses/OperatorError" }
        "409": { $ref: "#/components/responses/OperatorError" }
  /sessions/end:
    post:
      operationId: endSessions
      tags: [admin]
      summary: End the sessions of a tenant or user at this edge
      security: [{ operatorToken: [] }]
      parameters:
        - { name: tenant, in: query, required: true, schema: { type: string } }
        - { name: user, in: query, schema: { type: string } }
      responses:
        "200":
          description: The sessions were closed with code 4001.
          content:
            application/json:
              schema:
                type: object
                required: [sessions]
                additionalProperties: true
                properties:
                  sessions: { type: integer, format: int64, description: Number of closed sessions. }
        "401": { $ref: "#/components/responses/OperatorError" }
        "403": { $ref: "#/components/responses/OperatorError" }
        "409": { $ref: "#/components/responses/OperatorError" }
  /rollout:
    post:
      operationId: inspectRollout
      tags: [admin]
      summary: Report which nodes run with this node's world
      security: [{ operatorToken: [] }]
      responses:
        "200":
          description: Input for `hearth region add` and `hearth region remove`.
          content:
            application/json:
              schema: { type: object }
        "401": { $ref: "#/components/responses/OperatorError" }
        "403": { $ref: "#/components/responses/OperatorError" }
        "409": { $ref: "#/components/responses/OperatorError" }
  /zones/{zone}/copy-files:
    post:
      operationId: copyZoneFiles
      tags: [admin]
      summary: Copy a zone's files and legal holds for a region change
      security: [{ operatorToken: [] }]
      parameters:
        - { name: zone, in: path, required: true, schema: { type: string } }
      responses:
        "200":
          description: The result is `null` while the copy is running, and then `true`.
          content:
            application/json:
              schema: { type: [boolean, "null"] }
        "401": { $ref: "#/components/responses/OperatorError" }
        "403": { $ref: "#/components/responses/OperatorError" }
        "409": { $ref: "#/components/responses/OperatorError" }
  /residency:
    post:
      operationId: inspectResidency
      tags: [admin]
      summary: Search the storage that this node can reach for data outside its tenant's zone
      security: [{ operatorToken: [] }]
      responses:
        "200":
          description: One object for each tenant, as printed by `hearth admin residency --json`.
          content:
            application/json:
              schema: { type: array, items: { type: object } }
        "401": { $ref: "#/components/responses/OperatorError" }
        "403": { $ref: "#/components/responses/OperatorError" }
        "409": { $ref: "#/components/responses/OperatorError" }
  /compliance/{operation}:
    post:
      operationId: runComplianceOperation
      tags: [admin]
      summary: Run an operator's operation of the compliance service, such as `purge`
      security: [{ operatorToken: [] }]
      parameters:
        - { name: operation, in: path, required: true, schema: { type: string } }
        - { name: zone, in: query, schema: { type: string } }
        - { name: id, in: query, description: Identifies a purge. Repeat the request with the same value until it has a result., schema: { type: string } }
        - { name: compacted, in: query, description: Confirms that the commands of a purge were run., schema: { type: boolean } }
        - { name: run, in: query, description: The purge that `compacted` confirms., schema: { type: integer, format: int64 } }
      responses:
        "200":
          description: The result of the operation, or `null` while a purge is running.
          content:
            application/json:
              schema: {}
        "401": { $ref: "#/components/responses/OperatorError" }
        "403": { $ref: "#/components/responses/OperatorError" }
        "409": { $ref: "#/components/responses/OperatorError" }
  /metrics:
    get:
      operationId: readMetrics
      tags: [admin]
      summary: Get Prometheus metrics
      security: []
      responses:
        "200":
          description: All metrics of the process.
          content:
            text/plain:
              schema: { type: string }
  /console:
    get:
      operationId: findConsole
      tags: [admin]
      summary: Redirect to the console
      security: []
      responses:
        "307":
          description: Redirects to `/console/`.
        default: { $ref: "#/components/responses/OperatorError" }
  /console/:
    get:
      operationId: readConsole
      tags: [admin]
      summary: Get the console's HTML page
      security: []
      responses:
        "200":
          description: "The page."
          content:
            text/html:
              schema: { type: string }
        default: { $ref: "#/components/responses/OperatorError" }
  /console/{file}:
    get:
      operationId: readConsoleFile
      tags: [admin]
      summary: Get a static asset of the console
      security: []
      parameters:
        - { name: file, in: path, required: true, schema: { type: string } }
      responses:
        "200":
          description: "The file."
        default: { $ref: "#/components/responses/OperatorError" }
  /v1/mesh:
    get:
      operationId: readMesh
      tags: [admin]
      summary: Get a snapshot of the mesh
      security: []
      responses:
        "200":
          description: The console guide describes the fields.
          content:
            application/json:
              schema: { type: object }
        default: { $ref: "#/components/responses/OperatorError" }
  /v1/mesh/stream:
    get:
      operationId: watchMesh
      tags: [admin]
      summary: Stream live updates of the mesh
      security: []
      responses:
        "200":
          description: Server-sent events of the types `snapshot`, `patch`, `event` and `order`.
          content:
            text/event-stream:
              schema: { type: string }
        default: { $ref: "#/components/responses/OperatorError" }
  /v1/mesh/events:
    get:
      operationId: listMeshEvents
      tags: [admin]
      summary: List recent mesh events
      security: []
      parameters:
        - { name: after, in: query, schema: { type: integer, format: int64 } }
        - { name: limit, in: query, schema: { type: integer, format: int64 } }
      responses:
        "200":
          description: The console guide describes the fields.
          content:
            application/json:
              schema: { type: array, items: { type: object } }
        default: { $ref: "#/components/responses/OperatorError" }
  /v1/mesh/history:
    get:
      operationId: readMeshHistory
      tags: [admin]
      summary: Get per-second metrics history
      security: []
      parameters:
        - { name: window_s, in: query, schema: { type: integer, format: int64 } }
      responses:
        "200":
          description: The console guide describes the fields.
          content:
            application/json:
              schema: { type: array, items: { type: object } }
        default: { $ref: "#/components/responses/OperatorError" }
  /v1/mesh/latency:
    get:
      operationId: readMeshLatency
      tags: [admin]
      summary: Get the latency from edge regions to home regions
      security: []
      responses:
        "200":
          description: The console guide describes the fields.
          content:
            application/json:
              schema: { type: array, items: { type: object } }
        default: { $ref: "#/components/responses/OperatorError" }
  /v1/mesh/conversations/{id}:
    get:
      operationId: lookUpConversation
      tags: [admin]
      summary: Find where a conversation is served
      security: [{ operatorToken: [] }]
      parameters:
        - { name: id, in: path, required: true, schema: { type: string } }
      responses:
        "200":
          description: The console API reference describes the fields.
          content:
            application/json:
              schema: { type: object }
        default: { $ref: "#/components/responses/OperatorError" }
  /v1/drill:
    get:
      operationId: readDrill
      tags: [admin]
      summary: Get the latest drill report
      security: []
      responses:
        "200":
          description: The console API reference describes the fields.
          content:
            application/json:
              schema: { type: object }
        default: { $ref: "#/components/responses/OperatorError" }
    post:
      operationId: startDrill
      tags: [admin]
      summary: Start demo traffic in a local mesh
      security: [{ operatorToken: [] }]
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              additionalProperties: false
              properties:
                seconds: { type: integer, format: int64, minimum: 1, maximum: 600, default: 120 }
      responses:
        "202":
          description: The console API reference describes the fields.
          content:
            application/json:
              schema: { type: object }
        default: { $ref: "#/components/responses/OperatorError" }
  /v1/drill/stop:
    post:
      operationId: stopDrill
      tags: [admin]
      summary: Stop the demo traffic and check its messages
      security: [{ operatorToken: [] }]
      responses:
        "200":
          description: The console API reference describes the fields.
          content:
            application/json:
              schema: { type: object }
        default: { $ref: "#/components/responses/OperatorError" }
  /v1/orders/{id}:
    get:
      operationId: readOrder
      tags: [admin]
      summary: Get an admin command
      security: []
      parameters:
        - { name: id, in: path, required: true, schema: { type: integer, format: int64 } }
      responses:
        "200":
          description: The console guide describes the fields.
          content:
            application/json:
              schema: { type: object }
        default: { $ref: "#/components/responses/OperatorError" }
  /v1/orders:
    get:
      operationId: listOrders
      tags: [admin]
      summary: List the admin commands submitted to this console
      security: []
      responses:
        "200":
          description: The console guide describes the fields.
          content:
            application/json:
              schema: { type: array, items: { type: object } }
        default: { $ref: "#/components/responses/OperatorError" }
    post:
      operationId: giveOrder
      tags: [admin]
      summary: Submit an admin command, or preview it with a dry run
      security: [{ operatorToken: [] }]
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              required: [kind]
              additionalProperties: false
              properties:
                kind: { type: string, enum: [drain, undrain, failover, failback, move, kill, restore, cut, heal] }
                region: { type: string }
                node: { type: string }
                conversation: { type: string }
                to: { type: string, description: The target region. }
                accept_loss: { type: boolean }
                dry_run: { type: boolean }
                reason: { type: string, maxLength: 200, description: The reason for the command. Required except in a dry run. }
      responses:
        "200": { description: "The result of a dry run, `{plan}`. Nothing was changed." }
        "202": { description: "The command was accepted and is running. The body is `{order}`." }
        default: { $ref: "#/components/responses/OperatorError" }
components:
  securitySchemes:
    operatorToken:
      type: http
      scheme: bearer
      description: The content of the file named by the node's `[admin] token_file`.
  responses:
    OperatorError:
      description: The request failed. The message gives the reason and a remedy.
      content:
        application/json:
          schema:
            title: OperatorError
            type: object
            required: [message]
            additionalProperties: true
            properties:
              message: { type: string }
    Failover:
      description: The state of each shard.
      content:
        application/json:
          schema:
            title: Failover
            type: object
            required: [region, zones, decided, planned, shards]
            additionalProperties: true
            properties:
              region: { type: string }
              zones: { type: array, items: { type: string }, description: The zones in which the decision was committed. }
              decided: { type: boolean, description: False if the region is down and nothing was changed. }
              planned: { type: boolean, description: Whether every shard was handed over gracefully. }
              shards:
                type: array
                items:
                  type: object
                  required: [shard, missing_frames_min]
                  additionalProperties: true
                  properties:
                    shard: { type: string }
                    owner: { type: [string, "null"] }
                    missing_frames_min: { type: integer, format: int64, description: A lower bound on the number of acknowledged frames that are missing. }
                    window_ms: { type: [integer, "null"], format: int64, description: "Time since the last replication, in milliseconds." }
                    since_ms: { type: [integer, "null"], format: int64, description: "The start of that window, in Unix milliseconds." }
  schemas:
    Readiness:
      type: object
      required: [ready, reasons]
      additionalProperties: true
      properties:
        ready: { type: boolean }
        reasons: { type: array, items: { type: string }, description: "The reasons why the node is not ready, or warnings if it is." }
    Draining:
      type: object
      required: [draining]
      additionalProperties: true
      properties:
        draining: { type: boolean }
    Reloaded:
      type: object
      required: [taken, refused]
      additionalProperties: true
      properties:
        taken: { type: array, items: { type: string }, description: The changes that were applied. }
        refused: { type: array, items: { type: string }, description: "The changes that were rejected, each with a reason and a remedy." }
    # Generated by tests/api from the Rust types. Do not edit below this line.
    AccountCode:
      type: "object"
      description: "A reset code or a setup code, for one use."
      required: ["code", "url", "expires_at_ms"]
      additionalProperties: true
      properties:
        code: {"type": "string", "description": "The secret code. It is not stored, so it cannot be shown again."}
        expires_at_ms: {"type": "integer", "description": "When the code expires, in Unix milliseconds.", "format": "int64", "minimum": 0}
        url: {"type": "string", "description": "A link to the web client that contains the code."}
      examples:
        - {"code": "c41f9b7a02d35e68a1b4c7d0f3a69258", "expires_at_ms": 1767830400000, "url": "https://chat.example/#setup=c41f9b7a02d35e68a1b4c7d0f3a69258"}
