# The messages are written by hand, and tests/tidy compares them with the frame parsers.
# The schemas at the end are generated from the Rust types by tests/api. Those shared with HTTP are in openapi.yaml.
asyncapi: 3.0.0
info:
  title: Hearth
  version: 1.0.0
  license:
    name: Apache-2.0
  description: Each WebSocket text frame contains one JSON object of at most 64 KiB. The server sends `hello` first. `protocol.md` explains the protocol, and `errors.md` lists the error and close codes.
defaultContentType: application/json
servers:
  edge:
    host: 127.0.0.1:8080
    protocol: ws
    description: Any edge that is allowed to serve the tenant's zone.
    security:
      - $ref: "#/components/securitySchemes/token"
channels:
  stream:
    address: /v1/stream
    servers:
      - $ref: "#/servers/edge"
    bindings:
      ws:
        method: GET
    messages:
      hello: { $ref: "#/components/messages/hello" }
      message.ack: { $ref: "#/components/messages/message.ack" }
      message.new: { $ref: "#/components/messages/message.new" }
      message.edited: { $ref: "#/components/messages/message.edited" }
      message.deleted: { $ref: "#/components/messages/message.deleted" }
      reaction: { $ref: "#/components/messages/reaction" }
      conversation.joined: { $ref: "#/components/messages/conversation.joined" }
      conversation.left: { $ref: "#/components/messages/conversation.left" }
      conversation.updated: { $ref: "#/components/messages/conversation.updated" }
      conversation.settings: { $ref: "#/components/messages/conversation.settings" }
      mls.commit: { $ref: "#/components/messages/mls.commit" }
      mls.welcome: { $ref: "#/components/messages/mls.welcome" }
      mls.proposal: { $ref: "#/components/messages/mls.proposal" }
      mls.reset: { $ref: "#/components/messages/mls.reset" }
      mls.lost: { $ref: "#/components/messages/mls.lost" }
      mls.unreadable: { $ref: "#/components/messages/mls.unreadable" }
      user.updated: { $ref: "#/components/messages/user.updated" }
      user.blocked: { $ref: "#/components/messages/user.blocked" }
      thread.updated: { $ref: "#/components/messages/thread.updated" }
      typing: { $ref: "#/components/messages/typing" }
      receipt: { $ref: "#/components/messages/receipt" }
      presence: { $ref: "#/components/messages/presence" }
      behind: { $ref: "#/components/messages/behind" }
      sync.done: { $ref: "#/components/messages/sync.done" }
      sync.reset: { $ref: "#/components/messages/sync.reset" }
      goaway: { $ref: "#/components/messages/goaway" }
      error: { $ref: "#/components/messages/error" }
      pong: { $ref: "#/components/messages/pong" }
      token.renewed: { $ref: "#/components/messages/token.renewed" }
      message.send: { $ref: "#/components/messages/message.send" }
      message.edit: { $ref: "#/components/messages/message.edit" }
      message.delete: { $ref: "#/components/messages/message.delete" }
      reaction.set: { $ref: "#/components/messages/reaction.set" }
      typing.send: { $ref: "#/components/messages/typing.send" }
      receipt.send: { $ref: "#/components/messages/receipt.send" }
      presence.set: { $ref: "#/components/messages/presence.set" }
      presence.watch: { $ref: "#/components/messages/presence.watch" }
      presence.unwatch: { $ref: "#/components/messages/presence.unwatch" }
      sync: { $ref: "#/components/messages/sync" }
      resume: { $ref: "#/components/messages/resume" }
      token.renew: { $ref: "#/components/messages/token.renew" }
      ping: { $ref: "#/components/messages/ping" }
operations:
  sendToClient:
    action: send
    channel: { $ref: "#/channels/stream" }
    summary: Frames that an edge sends to a client.
    messages:
      - $ref: "#/channels/stream/messages/hello"
      - $ref: "#/channels/stream/messages/message.ack"
      - $ref: "#/channels/stream/messages/message.new"
      - $ref: "#/channels/stream/messages/message.edited"
      - $ref: "#/channels/stream/messages/message.deleted"
      - $ref: "#/channels/stream/messages/reaction"
      - $ref: "#/channels/stream/messages/conversation.joined"
      - $ref: "#/channels/stream/messages/conversation.left"
      - $ref: "#/channels/stream/messages/conversation.updated"
      - $ref: "#/channels/stream/messages/conversation.settings"
      - $ref: "#/channels/stream/messages/mls.commit"
      - $ref: "#/channels/stream/messages/mls.welcome"
      - $ref: "#/channels/stream/messages/mls.proposal"
      - $ref: "#/channels/stream/messages/mls.reset"
      - $ref: "#/channels/stream/messages/mls.lost"
      - $ref: "#/channels/stream/messages/mls.unreadable"
      - $ref: "#/channels/stream/messages/user.updated"
      - $ref: "#/channels/stream/messages/user.blocked"
      - $ref: "#/channels/stream/messages/thread.updated"
      - $ref: "#/channels/stream/messages/typing"
      - $ref: "#/channels/stream/messages/receipt"
      - $ref: "#/channels/stream/messages/presence"
      - $ref: "#/channels/stream/messages/behind"
      - $ref: "#/channels/stream/messages/sync.done"
      - $ref: "#/channels/stream/messages/sync.reset"
      - $ref: "#/channels/stream/messages/goaway"
      - $ref: "#/channels/stream/messages/error"
      - $ref: "#/channels/stream/messages/pong"
      - $ref: "#/channels/stream/messages/token.renewed"
  receiveFromClient:
    action: receive
    channel: { $ref: "#/channels/stream" }
    summary: Frames that a client sends to an edge.
    messages:
      - $ref: "#/channels/stream/messages/message.send"
      - $ref: "#/channels/stream/messages/message.edit"
      - $ref: "#/channels/stream/messages/message.delete"
      - $ref: "#/channels/stream/messages/reaction.set"
      - $ref: "#/channels/stream/messages/typing.send"
      - $ref: "#/channels/stream/messages/receipt.send"
      - $ref: "#/channels/stream/messages/presence.set"
      - $ref: "#/channels/stream/messages/presence.watch"
      - $ref: "#/channels/stream/messages/presence.unwatch"
      - $ref: "#/channels/stream/messages/sync"
      - $ref: "#/channels/stream/messages/resume"
      - $ref: "#/channels/stream/messages/token.renew"
      - $ref: "#/channels/stream/messages/ping"
components:
  securitySchemes:
    token:
      type: http
      scheme: bearer
      bearerFormat: JWT
      description: A stream token or an identity token. Browsers send it as the subprotocol `hearth.token.<jwt>`, together with `hearth.v1`.
  messages:
    hello:
      name: hello
      summary: The first frame of every session.
      payload:
        allOf:
          - $ref: "#/components/schemas/Envelope"
          - properties:
              type: { const: hello }
              payload: { $ref: "./openapi.yaml#/components/schemas/Hello" }
    message.ack:
      name: message.ack
      summary: A message, or a change to one, is durable. The envelope echoes the request's `client_msg_id`, and its `id` as `re`.
      payload:
        allOf:
          - $ref: "#/components/schemas/Envelope"
          - properties:
              type: { const: message.ack }
              payload: { $ref: "./openapi.yaml#/components/schemas/AckPayload" }
    message.new:
      name: message.new
      summary: A new message in one of the user's conversations, including their own. Delivered in `seq` order.
      payload:
        allOf:
          - $ref: "#/components/schemas/Envelope"
          - properties:
              type: { const: message.new }
              payload: { $ref: "./openapi.yaml#/components/schemas/MessagePayload" }
    message.edited:
      name: message.edited
      summary: A message was edited.
      payload:
        allOf:
          - $ref: "#/components/schemas/Envelope"
          - properties:
              type: { const: message.edited }
              payload: { $ref: "./openapi.yaml#/components/schemas/EditedPayload" }
    message.deleted:
      name: message.deleted
      summary: A message was deleted.
      payload:
        allOf:
          - $ref: "#/components/schemas/Envelope"
          - properties:
              type: { const: message.deleted }
              payload: { $ref: "./openapi.yaml#/components/schemas/DeletedPayload" }
    reaction:
      name: reaction
      summary: A reaction was added or removed.
      payload:
        allOf:
          - $ref: "#/components/schemas/Envelope"
          - properties:
              type: { const: reaction }
              payload: { $ref: "./openapi.yaml#/components/schemas/ReactionPayload" }
    conversation.joined:
      name: conversation.joined
      summary: The user joined a conversation.
      payload:
        allOf:
          - $ref: "#/components/schemas/Envelope"
          - properties:
              type: { const: conversation.joined }
              payload: { $ref: "./openapi.yaml#/components/schemas/JoinedPayload" }
    conversation.left:
      name: conversation.left
      summary: The user left or was removed from a conversation.
      payload:
        allOf:
          - $ref: "#/components/schemas/Envelope"
          - properties:
              type: { const: conversation.left }
              payload: { $ref: "./openapi.yaml#/components/schemas/LeftPayload" }
    conversation.updated:
      name: conversation.updated
      summary: A conversation's members, roles, settings, pins or home region changed.
      payload:
        allOf:
          - $ref: "#/components/schemas/Envelope"
          - properties:
              type: { const: conversation.updated }
              payload: { $ref: "./openapi.yaml#/components/schemas/UpdatedPayload" }
    conversation.settings:
      name: conversation.settings
      summary: The user changed their settings for a conversation on one of their devices.
      payload:
        allOf:
          - $ref: "#/components/schemas/Envelope"
          - properties:
              type: { const: conversation.settings }
              payload: { $ref: "./openapi.yaml#/components/schemas/ConversationSettingsPayload" }
    mls.commit:
      name: mls.commit
      summary: An MLS commit started a new epoch.
      payload:
        allOf:
          - $ref: "#/components/schemas/Envelope"
          - properties:
              type: { const: mls.commit }
              payload: { $ref: "./openapi.yaml#/components/schemas/MlsCommitPayload" }
    mls.welcome:
      name: mls.welcome
      summary: The Welcome for the devices that the preceding commit added.
      payload:
        allOf:
          - $ref: "#/components/schemas/Envelope"
          - properties:
              type: { const: mls.welcome }
              payload: { $ref: "./openapi.yaml#/components/schemas/MlsWelcomePayload" }
    mls.proposal:
      name: mls.proposal
      summary: A device should be added to or removed from the MLS group.
      payload:
        allOf:
          - $ref: "#/components/schemas/Envelope"
          - properties:
              type: { const: mls.proposal }
              payload: { $ref: "./openapi.yaml#/components/schemas/MlsProposalPayload" }
    mls.reset:
      name: mls.reset
      summary: The MLS group was discarded and must be created again.
      payload:
        allOf:
          - $ref: "#/components/schemas/Envelope"
          - properties:
              type: { const: mls.reset }
              payload: { $ref: "./openapi.yaml#/components/schemas/MlsResetPayload" }
    mls.lost:
      name: mls.lost
      summary: An acknowledged commit or ciphertext was lost with a region.
      payload:
        allOf:
          - $ref: "#/components/schemas/Envelope"
          - properties:
              type: { const: mls.lost }
              payload: { $ref: "./openapi.yaml#/components/schemas/MlsLostPayload" }
    mls.unreadable:
      name: mls.unreadable
      summary: A device cannot decrypt a range of messages.
      payload:
        allOf:
          - $ref: "#/components/schemas/Envelope"
          - properties:
              type: { const: mls.unreadable }
              payload: { $ref: "./openapi.yaml#/components/schemas/MlsUnreadablePayload" }
    user.updated:
      name: user.updated
      summary: The user's own profile or settings changed, or the profile of a watched user. Only the former has `settings`.
      payload:
        allOf:
          - $ref: "#/components/schemas/Envelope"
          - properties:
              type: { const: user.updated }
              payload: { anyOf: [{ $ref: "./openapi.yaml#/components/schemas/MePayload" }, { $ref: "./openapi.yaml#/components/schemas/UserPayload" }] }
    user.blocked:
      name: user.blocked
      summary: The user blocked or unblocked another user.
      payload:
        allOf:
          - $ref: "#/components/schemas/Envelope"
          - properties:
              type: { const: user.blocked }
              payload: { $ref: "./openapi.yaml#/components/schemas/BlockedPayload" }
    thread.updated:
      name: thread.updated
      summary: The user followed or unfollowed a thread, or a followed thread has a new reply.
      payload:
        allOf:
          - $ref: "#/components/schemas/Envelope"
          - properties:
              type: { const: thread.updated }
              payload: { $ref: "./openapi.yaml#/components/schemas/ThreadPayload" }
    typing:
      name: typing
      summary: A member started or stopped typing, or a streamed reply has a new `draft`. Delivery is best effort.
      payload:
        allOf:
          - $ref: "#/components/schemas/Envelope"
          - properties:
              type: { const: typing }
              payload: { $ref: "./openapi.yaml#/components/schemas/TypingPayload" }
    receipt:
      name: receipt
      summary: A member read or received all messages up to a `seq`. The highest `seq` wins. Delivery is best effort.
      payload:
        allOf:
          - $ref: "#/components/schemas/Envelope"
          - properties:
              type: { const: receipt }
              payload: { $ref: "./openapi.yaml#/components/schemas/ReceiptPayload" }
    presence:
      name: presence
      summary: A watched user's presence, aggregated over all their devices.
      payload:
        allOf:
          - $ref: "#/components/schemas/Envelope"
          - properties:
              type: { const: presence }
              payload: { $ref: "./openapi.yaml#/components/schemas/PresencePayload" }
    behind:
      name: behind
      summary: The session fell behind. The messages in this range follow from history, in order and as fast as the client reads them.
      payload:
        allOf:
          - $ref: "#/components/schemas/Envelope"
          - properties:
              type: { const: behind }
              payload: { $ref: "./openapi.yaml#/components/schemas/BehindPayload" }
    sync.done:
      name: sync.done
      summary: Everything that `sync` requested has been sent.
      payload:
        allOf:
          - $ref: "#/components/schemas/Envelope"
          - properties:
              type: { const: sync.done }
              payload: { $ref: "./openapi.yaml#/components/schemas/SyncDonePayload" }
    sync.reset:
      name: sync.reset
      summary: More than 1,000 changes are missing. Reload the visible pages over HTTP and continue from this `ver`.
      payload:
        allOf:
          - $ref: "#/components/schemas/Envelope"
          - properties:
              type: { const: sync.reset }
              payload: { $ref: "./openapi.yaml#/components/schemas/SyncResetPayload" }
    goaway:
      name: goaway
      summary: The edge is draining and will close the connection with code 1001.
      payload:
        allOf:
          - $ref: "#/components/schemas/Envelope"
          - properties:
              type: { const: goaway }
              payload: { $ref: "./openapi.yaml#/components/schemas/GoawayPayload" }
    error:
      name: error
      summary: A frame was rejected. The envelope echoes its `id` (as `re`), `conversation_id` and `client_msg_id`, if present.
      payload:
        allOf:
          - $ref: "#/components/schemas/Envelope"
          - properties:
              type: { const: error }
              payload: { $ref: "./openapi.yaml#/components/schemas/ErrorPayload" }
    pong:
      name: pong
      summary: The response to `ping`.
      payload:
        allOf:
          - $ref: "#/components/schemas/Envelope"
          - properties:
              type: { const: pong }
              payload: { $ref: "./openapi.yaml#/components/schemas/PongPayload" }
    token.renewed:
      name: token.renewed
      summary: The session continues with the new token.
      payload:
        allOf:
          - $ref: "#/components/schemas/Envelope"
          - properties:
              type: { const: token.renewed }
              payload: { $ref: "./openapi.yaml#/components/schemas/TokenRenewedPayload" }
    message.send:
      name: message.send
      summary: Sends a message. The envelope must contain `conversation_id` and `client_msg_id`.
      payload:
        allOf:
          - $ref: "#/components/schemas/ClientEnvelope"
          - required: [conversation_id, client_msg_id, payload]
            properties:
              type: { const: message.send }
              payload: { $ref: "#/components/schemas/MessageContent" }
    message.edit:
      name: message.edit
      summary: Edits one of the user's messages.
      payload:
        allOf:
          - $ref: "#/components/schemas/ClientEnvelope"
          - required: [conversation_id, client_msg_id, payload]
            properties:
              type: { const: message.edit }
              payload: { $ref: "#/components/schemas/EditPayload" }
    message.delete:
      name: message.delete
      summary: Deletes a message. Allowed for its author, admins and owners.
      payload:
        allOf:
          - $ref: "#/components/schemas/ClientEnvelope"
          - required: [conversation_id, client_msg_id, payload]
            properties:
              type: { const: message.delete }
              payload: { $ref: "#/components/schemas/DeletePayload" }
    reaction.set:
      name: reaction.set
      summary: Adds or removes a reaction.
      payload:
        allOf:
          - $ref: "#/components/schemas/ClientEnvelope"
          - required: [conversation_id, client_msg_id, payload]
            properties:
              type: { const: reaction.set }
              payload: { $ref: "#/components/schemas/ReactPayload" }
    typing.send:
      name: typing.send
      summary: Reports that the user started or stopped typing. A bot may add a `draft`. There is no response.
      payload:
        allOf:
          - $ref: "#/components/schemas/ClientEnvelope"
          - required: [conversation_id, payload]
            properties:
              type: { const: typing.send }
              payload: { $ref: "#/components/schemas/TypingSendPayload" }
    receipt.send:
      name: receipt.send
      summary: Reports that the user read, or this device received, all messages up to a `seq`. There is no response.
      payload:
        allOf:
          - $ref: "#/components/schemas/ClientEnvelope"
          - required: [conversation_id, payload]
            properties:
              type: { const: receipt.send }
              payload: { $ref: "#/components/schemas/ReceiptSendPayload" }
    presence.set:
      name: presence.set
      summary: Sets the presence of this device. There is no response.
      payload:
        allOf:
          - $ref: "#/components/schemas/ClientEnvelope"
          - required: [payload]
            properties:
              type: { const: presence.set }
              payload: { $ref: "#/components/schemas/PresenceSetPayload" }
    presence.watch:
      name: presence.watch
      summary: Subscribes to the presence of users. The server sends one `presence` frame per user, and another on every change.
      payload:
        allOf:
          - $ref: "#/components/schemas/ClientEnvelope"
          - required: [payload]
            properties:
              type: { const: presence.watch }
              payload: { $ref: "#/components/schemas/PresenceWatchPayload" }
    presence.unwatch:
      name: presence.unwatch
      summary: Unsubscribes from the presence of users. There is no response.
      payload:
        allOf:
          - $ref: "#/components/schemas/ClientEnvelope"
          - required: [payload]
            properties:
              type: { const: presence.unwatch }
              payload: { $ref: "#/components/schemas/PresenceWatchPayload" }
    sync:
      name: sync
      summary: Requests everything after the given positions, in order, followed by `sync.done`.
      payload:
        allOf:
          - $ref: "#/components/schemas/ClientEnvelope"
          - required: [payload]
            properties:
              type: { const: sync }
              payload: { $ref: "#/components/schemas/SyncPayload" }
    resume:
      name: resume
      summary: Replaces an earlier session at any edge. That session is closed, and missed changes are sent as for `sync`. Valid only as the first frame.
      payload:
        allOf:
          - $ref: "#/components/schemas/ClientEnvelope"
          - required: [payload]
            properties:
              type: { const: resume }
              payload: { $ref: "#/components/schemas/ResumePayload" }
    token.renew:
      name: token.renew
      summary: Extends the session with a new token.
      payload:
        allOf:
          - $ref: "#/components/schemas/ClientEnvelope"
          - required: [payload]
            properties:
              type: { const: token.renew }
              payload: { $ref: "#/components/schemas/RenewTokenPayload" }
    ping:
      name: ping
      summary: Requests a `pong`. Also counts as a heartbeat.
      payload:
        allOf:
          - $ref: "#/components/schemas/ClientEnvelope"
          - properties:
              type: { const: ping }
  schemas:
    # Generated by tests/api from the Rust types. Do not edit below this line.
    ClientEnvelope:
      type: "object"
      description: "The envelope of every client frame."
      required: ["type"]
      properties:
        client_msg_id: {"type": "string", "description": "The sender's idempotency key."}
        conversation_id: {"type": "string", "description": "The conversation id."}
        id: {"type": "string", "description": "Echoed as `re` in the response.", "maxLength": 64}
        payload: {"description": "The payload, which depends on `type`."}
        traceparent: {"type": "string", "description": "The client's span, in the W3C Trace Context format. An invalid value is ignored."}
        type: {"type": "string", "description": "The frame type, which determines the payload."}
      examples:
        - {"type": "ping", "id": "7"}
    DeletePayload:
      type: "object"
      description: "Payload of `message.delete`."
      required: ["seq"]
      properties:
        seq: {"type": "integer", "description": "The `seq` of the message.", "format": "int64", "maximum": 9223372036854775807, "minimum": 1}
      examples:
        - {"seq": 42}
    EditPayload:
      type: "object"
      description: "Payload of `message.edit`."
      required: ["seq"]
      properties:
        body: {"type": "string", "description": "The new text, up to 16384 bytes of UTF-8. It may be empty if the message has attachments. Required unless there is a `ciphertext`.", "maxLength": 16384}
        ciphertext: {"type": "string", "description": "In an encrypted conversation, the MLS application message that replaces `body`, up to 32768 bytes.", "contentEncoding": "base64"}
        mentions: {"type": "array", "description": "The new list of mentioned users. If omitted, the list is unchanged.", "items": {"type": "string", "example": "alice", "maxLength": 128, "minLength": 1, "pattern": "^[^\\u0000-\\u001F\\u007F-\\u009F\\u061C\\u200E\\u200F\\u2028-\\u202E\\u2066-\\u2069\\uFDD0-\\uFDEF\\uFFFE\\uFFFF\U0001FFFE-\U0001FFFF\U0002FFFE-\U0002FFFF\U0003FFFE-\U0003FFFF\U0004FFFE-\U0004FFFF\U0005FFFE-\U0005FFFF\U0006FFFE-\U0006FFFF\U0007FFFE-\U0007FFFF\U0008FFFE-\U0008FFFF\U0009FFFE-\U0009FFFF\U000AFFFE-\U000AFFFF\U000BFFFE-\U000BFFFF\U000CFFFE-\U000CFFFF\U000DFFFE-\U000DFFFF\U000EFFFE-\U000EFFFF\U000FFFFE-\U000FFFFF\U0010FFFE-\U0010FFFF]+$"}, "maxItems": 64}
        meta: {"description": "The new `meta`: arbitrary JSON of up to 4096 bytes, or `null` to remove it. If omitted, it is unchanged."}
        seq: {"type": "integer", "description": "The `seq` of the message.", "format": "int64", "maximum": 9223372036854775807, "minimum": 1}
      examples:
        - {"body": "The lamp is lit again.", "seq": 42}
    Envelope:
      type: "object"
      description: "The envelope of every server frame."
      required: ["type", "payload"]
      properties:
        client_msg_id: {"type": "string", "description": "The `client_msg_id` of the request that this frame responds to."}
        conversation_id: {"type": "string", "description": "The conversation id."}
        id: {"type": "string", "description": "The event id. For a change to a conversation it is the same at every edge."}
        payload: {"description": "The payload, which depends on `type`."}
        re: {"type": "string", "description": "The `id` of the client frame that this frame responds to."}
        type: {"type": "string", "description": "The frame type, which determines the payload. Ignore frames of unknown types."}
      examples:
        - {"type": "pong", "payload": {"server_time_ms": 1767225600123}, "re": "7"}
    MessageContent:
      type: "object"
      description: "The sender-supplied content of a message."
      properties:
        attachments: {"type": "array", "description": "Attached files. In a send, each must be ready and readable by the sender.", "items": {"$ref": "./openapi.yaml#/components/schemas/AttachmentPayload"}, "maxItems": 10}
        body: {"type": "string", "description": "The text, up to 16384 bytes of UTF-8. May be empty only if the message has attachments, a `ciphertext` or a `body_kind`, or was deleted. A request may omit it if it has a `ciphertext`.", "maxLength": 16384}
        ciphertext: {"type": "string", "description": "In an encrypted conversation, the MLS application message that replaces `body`, up to 32768 bytes.", "contentEncoding": "base64"}
        mentions: {"type": "array", "description": "Ids of the mentioned users. The reserved id `all:` mentions every member.", "items": {"type": "string", "example": "alice", "maxLength": 128, "minLength": 1, "pattern": "^[^\\u0000-\\u001F\\u007F-\\u009F\\u061C\\u200E\\u200F\\u2028-\\u202E\\u2066-\\u2069\\uFDD0-\\uFDEF\\uFFFE\\uFFFF\U0001FFFE-\U0001FFFF\U0002FFFE-\U0002FFFF\U0003FFFE-\U0003FFFF\U0004FFFE-\U0004FFFF\U0005FFFE-\U0005FFFF\U0006FFFE-\U0006FFFF\U0007FFFE-\U0007FFFF\U0008FFFE-\U0008FFFF\U0009FFFE-\U0009FFFF\U000AFFFE-\U000AFFFF\U000BFFFE-\U000BFFFF\U000CFFFE-\U000CFFFF\U000DFFFE-\U000DFFFF\U000EFFFE-\U000EFFFF\U000FFFFE-\U000FFFFF\U0010FFFE-\U0010FFFF]+$"}, "maxItems": 64}
        meta: {"description": "Arbitrary JSON from the sender, up to 4096 bytes. Preserved byte for byte."}
        reply_to: {"type": "integer", "description": "The `seq` of the message that this one replies to.", "format": "int64", "maximum": 9223372036854775807, "minimum": 1}
        thread: {"type": "integer", "description": "The `seq` of the thread's root message.", "format": "int64", "maximum": 9223372036854775807, "minimum": 1}
      examples:
        - {"body": "The lamp is lit.", "mentions": ["bob"], "meta": {"mood": "calm"}, "reply_to": 41}
    PresenceChoice:
      type: "string"
      description: "The presence that a device sets for its user.\n\n- `online`: Connected and active.\n- `away`: Connected but idle.\n- `dnd`: Connected, with do-not-disturb enabled.\n- `invisible`: The device appears to be disconnected."
      enum: ["online", "away", "dnd", "invisible"]
    PresenceSetPayload:
      type: "object"
      description: "Payload of `presence.set`."
      required: ["state"]
      properties:
        state: {"$ref": "#/components/schemas/PresenceChoice", "description": "The presence of this device."}
      examples:
        - {"state": "invisible"}
    PresenceWatchPayload:
      type: "object"
      description: "Payload of `presence.watch` and `presence.unwatch`."
      required: ["user_ids"]
      properties:
        user_ids: {"type": "array", "description": "The users to watch or unwatch.", "items": {"type": "string", "example": "alice", "maxLength": 128, "minLength": 1, "pattern": "^[^\\u0000-\\u001F\\u007F-\\u009F\\u061C\\u200E\\u200F\\u2028-\\u202E\\u2066-\\u2069\\uFDD0-\\uFDEF\\uFFFE\\uFFFF\U0001FFFE-\U0001FFFF\U0002FFFE-\U0002FFFF\U0003FFFE-\U0003FFFF\U0004FFFE-\U0004FFFF\U0005FFFE-\U0005FFFF\U0006FFFE-\U0006FFFF\U0007FFFE-\U0007FFFF\U0008FFFE-\U0008FFFF\U0009FFFE-\U0009FFFF\U000AFFFE-\U000AFFFF\U000BFFFE-\U000BFFFF\U000CFFFE-\U000CFFFF\U000DFFFE-\U000DFFFF\U000EFFFE-\U000EFFFF\U000FFFFE-\U000FFFFF\U0010FFFE-\U0010FFFF]+$"}, "maxItems": 1000}
      examples:
        - {"user_ids": ["bob", "cid"]}
    ReactPayload:
      type: "object"
      description: "Payload of `reaction.set`."
      required: ["seq", "emoji", "active"]
      properties:
        active: {"type": "boolean", "description": "`true` adds the reaction, `false` removes it."}
        emoji: {"type": "string", "description": "The reaction, 1 to 64 bytes of UTF-8.", "maxLength": 64, "minLength": 1}
        seq: {"type": "integer", "description": "The `seq` of the message.", "format": "int64", "maximum": 9223372036854775807, "minimum": 1}
      examples:
        - {"active": true, "emoji": "👍", "seq": 42}
    ReceiptSendPayload:
      type: "object"
      description: "Payload of `receipt.send`."
      required: ["kind", "seq"]
      properties:
        kind: {"$ref": "./openapi.yaml#/components/schemas/ReceiptKind", "description": "The kind of receipt."}
        seq: {"type": "integer", "description": "The receipt covers all messages up to and including this `seq`.", "format": "int64", "maximum": 9223372036854775807, "minimum": 0}
        thread: {"type": "integer", "description": "The `seq` of a root message, if the receipt covers only the replies in its thread.", "format": "int64", "maximum": 9223372036854775807, "minimum": 0}
      examples:
        - {"kind": "read", "seq": 42}
    RenewTokenPayload:
      type: "object"
      description: "Payload of `token.renew`."
      required: ["token"]
      properties:
        token: {"type": "string", "description": "A new identity token for the same user."}
      examples:
        - {"token": "eyJhbGciOiJFZERTQSJ9.e30.c2lnbmF0dXJl"}
    ResumePayload:
      type: "object"
      description: "Payload of `resume`."
      required: ["ticket"]
      properties:
        after: {"type": "object", "description": "The last `seq` that the client has in each conversation, or 0 for none.", "additionalProperties": {"type": "integer", "format": "int64", "maximum": 9223372036854775807, "minimum": 0}, "maxProperties": 1000}
        after_ver: {"type": "object", "description": "The last `ver` that the client has in each conversation that is not in `after`.", "additionalProperties": {"type": "integer", "format": "int64", "maximum": 9223372036854775807, "minimum": 0}}
        epochs: {"type": "object", "description": "The `epoch` of the message or change at each position. A position that a failover or a restore has abandoned gets `sync.reset`.", "additionalProperties": {"type": "integer", "format": "int64", "maximum": 9223372036854775807, "minimum": 0}}
        ticket: {"type": "string", "description": "The `resume` ticket from the earlier session's `hello`. Valid once, for 24 hours."}
      examples:
        - {"after": {"cnv_ceaacaacaabqaaicamcakbqhbaequcymbuha6": 40}, "ticket": "eyJhbGciOiJFZERTQSJ9.e30.c2lnbmF0dXJl"}
    SyncPayload:
      type: "object"
      description: "Payload of `sync`."
      properties:
        after: {"type": "object", "description": "The last `seq` that the client has in each conversation, or 0 for none.", "additionalProperties": {"type": "integer", "format": "int64", "maximum": 9223372036854775807, "minimum": 0}, "maxProperties": 1000}
        after_ver: {"type": "object", "description": "The last `ver` that the client has in each conversation that is not in `after`.", "additionalProperties": {"type": "integer", "format": "int64", "maximum": 9223372036854775807, "minimum": 0}}
        ended: {"type": "array", "description": "The named conversations that the user has left. Instead of `not_a_member`, each gets the rest of one membership, up to its `conversation.left`.", "items": {"$ref": "./openapi.yaml#/components/schemas/ConversationId"}}
        epochs: {"type": "object", "description": "The `epoch` of the message or change at each position. A position that a failover or a restore has abandoned gets `sync.reset`.", "additionalProperties": {"type": "integer", "format": "int64", "maximum": 9223372036854775807, "minimum": 0}}
        era: {"type": "integer", "description": "The `restore.era` of the positions. Without it, a ticket or `epochs`, a position that follows a restore gets `sync.reset` once in each session.", "format": "int64", "maximum": 255, "minimum": 0}
      examples:
        - {"after": {"cnv_ceaacaacaabqaaicamcakbqhbaequcymbuha6": 40}}
    TypingSendPayload:
      type: "object"
      description: "Payload of `typing.send`."
      required: ["state"]
      properties:
        draft: {"$ref": "./openapi.yaml#/components/schemas/TypingDraft", "description": "Part of a streamed reply. Only bots and `app:` send it."}
        state: {"$ref": "./openapi.yaml#/components/schemas/TypingState", "description": "Whether the user is typing."}
        thread: {"type": "integer", "description": "The `seq` of the root message, if the user is typing in its thread.", "format": "int64", "maximum": 9223372036854775807, "minimum": 0}
      examples:
        - {"state": "start"}
