# The output of `hearth export`. tests/services/export/schema.rs validates real records against this file.
asyncapi: 3.0.0
info:
  title: Hearth export
  version: 1.0.0
  description: Every change to every chat in one zone, delivered at least once and in `ver` order per conversation. See the export guide.
defaultContentType: application/json
channels:
  kafka:
    address: hearth
    description: The topic set by `--topic`. All records of a conversation go to the same partition.
    messages:
      record: { $ref: "#/components/messages/record" }
  nats:
    address: "hearth.{tenant}.{conversation_id}"
    description: The first token of the subject is set by `--prefix`.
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
          tenant: { type: string, description: The tenant. Kafka only. }
          Nats-Msg-Id: { type: string, description: The record id. NATS only. }
      bindings:
        kafka:
          key: { type: string, description: The conversation id. }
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
