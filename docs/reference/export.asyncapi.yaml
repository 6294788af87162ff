# What `hearth export` sends. `tests/services/export/schema.rs` holds this file and the schema against real records.
asyncapi: 3.0.0
info:
  title: Hearth export
  version: 1.0.0
  description: Each change of each chat of one zone, at least once, in `ver` order a conversation. See `export.md`.
defaultContentType: application/json
channels:
  kafka:
    address: hearth
    description: The topic of `--topic`. A conversation stays in one partition.
    messages:
      record: { $ref: "#/components/messages/record" }
  nats:
    address: "hearth.{tenant}.{conversation_id}"
    description: The first part is `--prefix`.
    parameters:
      tenant: { location: "$message.payload#/tenant" }
      conversation_id: { location: "$message.payload#/conversation_id" }
    messages:
      record: { $ref: "#/components/messages/record" }
operations:
  kafka:
    action: send
    channel: { $ref: "#/channels/kafka" }
  nats:
    action: send
    channel: { $ref: "#/channels/nats" }
components:
  messages:
    record:
      headers:
        type: object
        properties:
          tenant: { type: string, description: Kafka only. }
          Nats-Msg-Id: { type: string, description: NATS only. The id of the record. }
      bindings:
        kafka:
          key: { type: string, description: The conversation_id. }
      payload: { $ref: "./export.schema.json" }
      examples:
        - payload:
            id: "cnv_aeaacaabaeaaaaa4nqhvh6bgzr6kzv2e5nqca:45:3"
            tenant: demo
            conversation_id: cnv_aeaacaabaeaaaaa4nqhvh6bgzr6kzv2e5nqca
            kind: group
            ver: 45
            epoch: 3
            ts_ms: 1767225600123
            type: message.new
            payload:
              message_id: msg_4nqhvh6bgzr6kzv2e5nqc6x3aa
              seq: 42
              ver: 45
              epoch: 3
              sender: alice
              device_id: phone-1
              ts_ms: 1767225600123
              body: The lamp is lit.
