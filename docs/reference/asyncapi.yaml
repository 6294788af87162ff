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
              payload: { $ref: "#/components/schemas/Hello" }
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
              payload: { $ref: "#/components/schemas/EditedPayload" }
    message.deleted:
      name: message.deleted
      summary: A message was deleted.
      payload:
        allOf:
          - $ref: "#/components/schemas/Envelope"
          - properties:
              type: { const: message.deleted }
              payload: { $ref: "#/components/schemas/DeletedPayload" }
    reaction:
      name: reaction
      summary: A reaction was added or removed.
      payload:
        allOf:
          - $ref: "#/components/schemas/Envelope"
          - properties:
              type: { const: reaction }
              payload: { $ref: "#/components/schemas/ReactionPayload" }
    conversation.joined:
      name: conversation.joined
      summary: The user joined a conversation.
      payload:
        allOf:
          - $ref: "#/components/schemas/Envelope"
          - properties:
              type: { const: conversation.joined }
              payload: { $ref: "#/components/schemas/JoinedPayload" }
    conversation.left:
      name: conversation.left
      summary: The user left or was removed from a conversation.
      payload:
        allOf:
          - $ref: "#/components/schemas/Envelope"
          - properties:
              type: { const: conversation.left }
              payload: { $ref: "#/components/schemas/LeftPayload" }
    conversation.updated:
      name: conversation.updated
      summary: A conversation's members, roles, settings, pins or home region changed.
      payload:
        allOf:
          - $ref: "#/components/schemas/Envelope"
          - properties:
              type: { const: conversation.updated }
              payload: { $ref: "#/components/schemas/UpdatedPayload" }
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
              payload: { $ref: "#/components/schemas/MlsCommitPayload" }
    mls.welcome:
      name: mls.welcome
      summary: The Welcome for the devices that the preceding commit added.
      payload:
        allOf:
          - $ref: "#/components/schemas/Envelope"
          - properties:
              type: { const: mls.welcome }
              payload: { $ref: "#/components/schemas/MlsWelcomePayload" }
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
              payload: { $ref: "#/components/schemas/MlsResetPayload" }
    mls.lost:
      name: mls.lost
      summary: An acknowledged commit or ciphertext was lost with a region.
      payload:
        allOf:
          - $ref: "#/components/schemas/Envelope"
          - properties:
              type: { const: mls.lost }
              payload: { $ref: "#/components/schemas/MlsLostPayload" }
    mls.unreadable:
      name: mls.unreadable
      summary: A device cannot decrypt a range of messages.
      payload:
        allOf:
          - $ref: "#/components/schemas/Envelope"
          - properties:
              type: { const: mls.unreadable }
              payload: { $ref: "#/components/schemas/MlsUnreadablePayload" }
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
              payload: { $ref: "#/components/schemas/BlockedPayload" }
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
      summary: A member started or stopped typing. Delivery is best effort.
      payload:
        allOf:
          - $ref: "#/components/schemas/Envelope"
          - properties:
              type: { const: typing }
              payload: { $ref: "#/components/schemas/TypingPayload" }
    receipt:
      name: receipt
      summary: A member read or received all messages up to a `seq`. The highest `seq` wins. Delivery is best effort.
      payload:
        allOf:
          - $ref: "#/components/schemas/Envelope"
          - properties:
              type: { const: receipt }
              payload: { $ref: "#/components/schemas/ReceiptPayload" }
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
              payload: { $ref: "#/components/schemas/BehindPayload" }
    sync.done:
      name: sync.done
      summary: Everything that `sync` requested has been sent.
      payload:
        allOf:
          - $ref: "#/components/schemas/Envelope"
          - properties:
              type: { const: sync.done }
              payload: { $ref: "#/components/schemas/SyncDonePayload" }
    sync.reset:
      name: sync.reset
      summary: More than 1,000 changes are missing. Reload the visible pages over HTTP and continue from this `ver`.
      payload:
        allOf:
          - $ref: "#/components/schemas/Envelope"
          - properties:
              type: { const: sync.reset }
              payload: { $ref: "#/components/schemas/SyncResetPayload" }
    goaway:
      name: goaway
      summary: The edge is draining and will close the connection with code 1001.
      payload:
        allOf:
          - $ref: "#/components/schemas/Envelope"
          - properties:
              type: { const: goaway }
              payload: { $ref: "#/components/schemas/GoawayPayload" }
    error:
      name: error
      summary: A frame was rejected. The envelope echoes its `id` (as `re`), `conversation_id` and `client_msg_id`, if present.
      payload:
        allOf:
          - $ref: "#/components/schemas/Envelope"
          - properties:
              type: { const: error }
              payload: { $ref: "#/components/schemas/ErrorPayload" }
    pong:
      name: pong
      summary: The response to `ping`.
      payload:
        allOf:
          - $ref: "#/components/schemas/Envelope"
          - properties:
              type: { const: pong }
              payload: { $ref: "#/components/schemas/PongPayload" }
    token.renewed:
      name: token.renewed
      summary: The session continues with the new token.
      payload:
        allOf:
          - $ref: "#/components/schemas/Envelope"
          - properties:
              type: { const: token.renewed }
              payload: { $ref: "#/components/schemas/TokenRenewedPayload" }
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
      summary: Reports that the user started or stopped typing. There is no response.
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
    AddedPayload:
      type: "object"
      description: "A member who was added to a conversation."
      required: ["user_id", "role"]
      properties:
        role: {"$ref": "./openapi.yaml#/components/schemas/Role", "description": "The member's role."}
        user_id: {"type": "string", "description": "The user id."}
      examples:
        - {"role": "member", "user_id": "dave"}
    BehindPayload:
      type: "object"
      description: "Payload of `behind`."
      required: ["from_seq", "to_seq"]
      properties:
        from_seq: {"type": "integer", "description": "The first message that was not delivered live.", "minimum": 0}
        to_seq: {"type": "integer", "description": "The last message that was not delivered live.", "minimum": 0}
      examples:
        - {"from_seq": 43, "to_seq": 61}
    BlockedPayload:
      type: "object"
      description: "Payload of `user.blocked`, sent to the blocking user's own sessions."
      required: ["user_id", "blocked"]
      properties:
        blocked: {"type": "boolean", "description": "`true` if the user was blocked, `false` if unblocked."}
        user_id: {"type": "string", "description": "The user id."}
      examples:
        - {"blocked": true, "user_id": "mallory"}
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
        seq: {"type": "integer", "description": "The `seq` of the message.", "maximum": 18446744073709551615, "minimum": 1}
      examples:
        - {"seq": 42}
    DeletedPayload:
      type: "object"
      description: "Payload of `message.deleted`."
      required: ["seq", "ver", "epoch", "sender", "ts_ms"]
      properties:
        epoch: {"type": "integer", "description": "The epoch in which the change was committed.", "minimum": 0}
        pins: {"type": "array", "description": "The remaining pins, if the deleted message was pinned.", "items": {"type": "integer", "minimum": 0}}
        sender: {"type": "string", "description": "The user who deleted the message: its author or an admin."}
        seq: {"type": "integer", "description": "The `seq` of the message.", "minimum": 0}
        thread: {"type": "integer", "description": "The root of the thread, if the deleted message was a reply.", "minimum": 0}
        ts_ms: {"type": "integer", "description": "When the change was made, in Unix milliseconds.", "minimum": 0}
        ver: {"type": "integer", "description": "Position of the change in its conversation. Starts at 1 and counts every change, not only messages.", "minimum": 0}
      examples:
        - {"epoch": 3, "sender": "alice", "seq": 42, "ts_ms": 1767225620000, "ver": 47}
    EditPayload:
      type: "object"
      description: "Payload of `message.edit`."
      required: ["seq"]
      properties:
        body: {"type": "string", "description": "The new text, 1 to 16384 bytes of UTF-8. Required unless there is a `ciphertext`.", "maxLength": 16384, "minLength": 1}
        ciphertext: {"type": "string", "description": "In an encrypted conversation, the MLS application message that replaces `body`, up to 32768 bytes.", "contentEncoding": "base64"}
        mentions: {"type": "array", "description": "The new list of mentioned users. If omitted, the list is unchanged.", "items": {"type": "string", "maxLength": 128, "minLength": 1, "pattern": "^[^\\u0000-\\u001F\\u007F-\\u009F\\u061C\\u200E\\u200F\\u2028-\\u202E\\u2066-\\u2069\\uFDD0-\\uFDEF\\uFFFE\\uFFFF\U0001FFFE-\U0001FFFF\U0002FFFE-\U0002FFFF\U0003FFFE-\U0003FFFF\U0004FFFE-\U0004FFFF\U0005FFFE-\U0005FFFF\U0006FFFE-\U0006FFFF\U0007FFFE-\U0007FFFF\U0008FFFE-\U0008FFFF\U0009FFFE-\U0009FFFF\U000AFFFE-\U000AFFFF\U000BFFFE-\U000BFFFF\U000CFFFE-\U000CFFFF\U000DFFFE-\U000DFFFF\U000EFFFE-\U000EFFFF\U000FFFFE-\U000FFFFF\U0010FFFE-\U0010FFFF]+$"}, "maxItems": 64}
        meta: {"description": "The new `meta`: arbitrary JSON of up to 4096 bytes, or `null` to remove it. If omitted, it is unchanged."}
        require_current_epoch: {"type": "boolean", "description": "In a request with `ciphertext`, rejects the message unless it is encrypted for the current MLS epoch and no removal is pending."}
        seq: {"type": "integer", "description": "The `seq` of the message.", "maximum": 18446744073709551615, "minimum": 1}
      examples:
        - {"body": "The lamp is lit again.", "seq": 42}
    EditedPayload:
      type: "object"
      description: "Payload of `message.edited`."
      required: ["seq", "ver", "epoch", "sender", "ts_ms", "body"]
      properties:
        attachments: {"type": "array", "description": "Attached files. In a send, each must be ready and readable by the sender.", "items": {"$ref": "./openapi.yaml#/components/schemas/AttachmentPayload"}, "maxItems": 10}
        body: {"type": "string", "description": "The text, up to 16384 bytes of UTF-8. May be empty only if the message has attachments, a `ciphertext` or a `body_kind`, or was deleted. A request may omit it if it has a `ciphertext`.", "maxLength": 16384}
        body_kind: {"type": "string", "description": "Present if the text is unavailable: `sealed`, `opaque` or `unknown`."}
        ciphertext: {"type": "string", "description": "In an encrypted conversation, the MLS application message that replaces `body`, up to 32768 bytes.", "contentEncoding": "base64"}
        epoch: {"type": "integer", "description": "The epoch in which the change was committed.", "minimum": 0}
        mentions: {"type": "array", "description": "Ids of the mentioned users. The reserved id `all:` mentions every member.", "items": {"type": "string"}, "maxItems": 64}
        meta: {"description": "Arbitrary JSON from the sender, up to 4096 bytes. Preserved byte for byte."}
        reply_to: {"type": "integer", "description": "The `seq` of the message that this one replies to.", "minimum": 1}
        require_current_epoch: {"type": "boolean", "description": "In a request with `ciphertext`, rejects the message unless it is encrypted for the current MLS epoch and no removal is pending."}
        sender: {"type": "string", "description": "The user who edited the message."}
        seq: {"type": "integer", "description": "The `seq` of the message.", "minimum": 0}
        thread: {"type": "integer", "description": "The `seq` of the thread's root message.", "minimum": 1}
        ts_ms: {"type": "integer", "description": "When the change was made, in Unix milliseconds.", "minimum": 0}
        ver: {"type": "integer", "description": "Position of the change in its conversation. Starts at 1 and counts every change, not only messages.", "minimum": 0}
      examples:
        - {"body": "The lamp is lit again.", "epoch": 3, "sender": "alice", "seq": 42, "ts_ms": 1767225610000, "ver": 46}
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
    ErrorPayload:
      type: "object"
      description: "Payload of `error`."
      required: ["code", "message"]
      properties:
        code: {"$ref": "./openapi.yaml#/components/schemas/ErrorCode", "description": "The machine-readable error code."}
        message: {"type": "string", "description": "A human-readable description."}
        retry_after_ms: {"type": "integer", "description": "Suggested delay before retrying, in milliseconds.", "minimum": 0}
      examples:
        - {"code": "not_a_member", "message": "you are not a member of this conversation"}
    GoawayPayload:
      type: "object"
      description: "Payload of `goaway`."
      required: ["reconnect_after_ms", "alternatives", "reason"]
      properties:
        alternatives: {"type": "array", "description": "URLs of other edges, best first.", "items": {"type": "string"}}
        reason: {"type": "string", "description": "A human-readable reason."}
        reconnect_after_ms: {"type": "integer", "description": "Minimum delay before reconnecting, in milliseconds.", "minimum": 0}
      examples:
        - {"alternatives": ["http://127.0.0.1:8081"], "reason": "draining", "reconnect_after_ms": 1500}
    Hello:
      type: "object"
      description: "Payload of `hello`."
      required: ["session_id", "user_id", "tenant", "device_id", "region", "edge", "server_time_ms", "heartbeat_ms", "resume", "limits"]
      properties:
        device_id: {"type": "string", "description": "The device id from the token, or one generated by the edge."}
        edge: {"type": "string", "description": "Name of the edge."}
        heartbeat_ms: {"type": "integer", "description": "The heartbeat interval. A client or server that is silent for twice as long is considered disconnected.", "minimum": 0}
        limits: {"$ref": "#/components/schemas/HelloLimits", "description": "Size limits of the session."}
        region: {"type": "string", "description": "Name of the edge's region."}
        restore: {"$ref": "#/components/schemas/Restore", "description": "The last restore of the tenant's zone. Absent if the edge has not reached the zone yet."}
        resume: {"type": "string", "description": "A single-use ticket for `resume`, valid for 24 hours at any edge."}
        server_time_ms: {"type": "integer", "description": "The server's clock, in Unix milliseconds.", "minimum": 0}
        session_id: {"type": "string", "description": "The id of this session."}
        tenant: {"type": "string", "description": "The tenant from the token."}
        user_id: {"type": "string", "description": "The user id from the token."}
      examples:
        - {"device_id": "phone-1", "edge": "r1/edge/1", "heartbeat_ms": 20000, "limits": {"body_bytes": 16384, "frame_bytes": 65536}, "region": "eu-west", "resume": "rsm_7kq2", "server_time_ms": 1767225600000, "session_id": "ses_1", "tenant": "demo", "user_id": "alice"}
    HelloLimits:
      type: "object"
      description: "Size limits of the session."
      required: ["frame_bytes", "body_bytes"]
      properties:
        body_bytes: {"type": "integer", "description": "Maximum size of a message body, in bytes.", "minimum": 0}
        frame_bytes: {"type": "integer", "description": "Maximum size of a client text frame, in bytes.", "minimum": 0}
      examples:
        - {"body_bytes": 16384, "frame_bytes": 65536}
    JoinedPayload:
      type: "object"
      description: "Payload of `conversation.joined`: the conversation and the user's membership in it."
      required: ["conversation_id", "kind", "name", "zone", "home_region", "acting_region", "durability", "epoch", "ver", "head_seq", "member_count", "role", "joined_seq", "topic", "avatar_media_id", "post_policy", "join_policy", "auto_join", "history_visibility", "pins"]
      properties:
        acting_region: {"type": "string", "description": "The region that currently serves the conversation."}
        auto_join: {"type": "boolean", "description": "Whether users join the group at their first sign-in."}
        avatar_media_id: {"type": ["string", "null"], "description": "The media id of the group's avatar, or null if none is set."}
        conversation_id: {"$ref": "./openapi.yaml#/components/schemas/ConversationId", "description": "The conversation id."}
        durability: {"$ref": "./openapi.yaml#/components/schemas/Durability", "description": "The durability class of its messages."}
        encryption: {"$ref": "./openapi.yaml#/components/schemas/Encryption", "description": "Present if the conversation is end-to-end encrypted."}
        epoch: {"type": "integer", "description": "The epoch in which the change was committed.", "minimum": 0}
        head_seq: {"type": "integer", "description": "The `seq` of the latest message, or 0 if there is none.", "minimum": 0}
        history_visibility: {"$ref": "./openapi.yaml#/components/schemas/HistoryVisibility", "description": "Whether members can see the messages from before they joined."}
        home_region: {"type": "string", "description": "The conversation's home region."}
        join_policy: {"$ref": "./openapi.yaml#/components/schemas/JoinPolicy", "description": "The join policy."}
        joined_seq: {"type": "integer", "description": "The first `seq` that can count as unread for the member.", "minimum": 0}
        kind: {"$ref": "./openapi.yaml#/components/schemas/ConversationKind", "description": "The kind of conversation."}
        member_count: {"type": "integer", "description": "The total number of members.", "minimum": 0}
        name: {"type": ["string", "null"], "description": "The group name, or null for a direct conversation."}
        pins: {"type": "array", "description": "The `seq` of each pinned message, in the order in which they were pinned.", "items": {"type": "integer", "minimum": 0}}
        post_policy: {"$ref": "./openapi.yaml#/components/schemas/PostPolicy", "description": "The members who may post in a group."}
        role: {"$ref": "./openapi.yaml#/components/schemas/Role", "description": "The user's role."}
        topic: {"type": ["string", "null"], "description": "The topic, or null if none is set."}
        ver: {"type": "integer", "description": "Position of the change in its conversation. Starts at 1 and counts every change, not only messages.", "minimum": 0}
        zone: {"type": "string", "description": "The residency zone in which the conversation is stored."}
      examples:
        - {"acting_region": "us-east", "auto_join": false, "avatar_media_id": null, "conversation_id": "cnv_ceaacaacaabqaaicamcakbqhbaequcymbuha6", "durability": "multi-region", "epoch": 3, "head_seq": 42, "history_visibility": "all", "home_region": "us-east", "join_policy": "invite", "joined_seq": 43, "kind": "group", "member_count": 3, "name": "lighthouse keepers", "pins": [7], "post_policy": "all", "role": "member", "topic": "who lights the lamp", "ver": 44, "zone": "global"}
    LeftPayload:
      type: "object"
      description: "Payload of `conversation.left`."
      required: ["ver", "epoch", "by"]
      properties:
        by: {"type": "string", "description": "The user who removed the member, which may be the member themselves."}
        epoch: {"type": "integer", "description": "The epoch in which the change was committed.", "minimum": 0}
        ver: {"type": "integer", "description": "Position of the change in its conversation. Starts at 1 and counts every change, not only messages.", "minimum": 0}
      examples:
        - {"by": "alice", "epoch": 3, "ver": 44}
    Listing:
      type: "object"
      description: "Describes the conversations in the `unknown` field of `sync.done`."
      required: ["partial", "pending", "joined_seqs", "vers"]
      properties:
        joined_seqs: {"type": "object", "description": "The user's `joined_seq` in each conversation in which it is greater than 1.", "additionalProperties": {"type": "integer", "minimum": 0}}
        left: {"type": "object", "description": "The `ver` of the removal in each unencrypted conversation that the user has left in the last 30 days, up to 1,000. Present if the client connected with `resume=1`, unless `partial` is set.", "additionalProperties": {"type": "integer", "minimum": 0}}
        partial: {"type": "boolean", "description": "Whether conversations may be missing, because the user's home has not responded yet."}
        pending: {"type": "array", "description": "The conversations whose latest `seq` is not known, because their home has not responded yet.", "items": {"$ref": "./openapi.yaml#/components/schemas/ConversationId"}}
        vers: {"type": "object", "description": "The latest `ver` of each conversation that is not pending. It reveals missed edits, deletions and reactions, which do not change the latest `seq`.", "additionalProperties": {"type": "integer", "minimum": 0}}
      examples:
        - {"joined_seqs": {"cnv_ceaacaacaabqaaicamcakbqhbaequcymbuha6": 17}, "partial": false, "pending": [], "vers": {"cnv_ceaacaacaabqaaicamcakbqhbaequcymbuha6": 44}}
    MessageContent:
      type: "object"
      description: "The sender-supplied content of a message."
      properties:
        attachments: {"type": "array", "description": "Attached files. In a send, each must be ready and readable by the sender.", "items": {"$ref": "./openapi.yaml#/components/schemas/AttachmentPayload"}, "maxItems": 10}
        body: {"type": "string", "description": "The text, up to 16384 bytes of UTF-8. May be empty only if the message has attachments, a `ciphertext` or a `body_kind`, or was deleted. A request may omit it if it has a `ciphertext`.", "maxLength": 16384}
        ciphertext: {"type": "string", "description": "In an encrypted conversation, the MLS application message that replaces `body`, up to 32768 bytes.", "contentEncoding": "base64"}
        mentions: {"type": "array", "description": "Ids of the mentioned users. The reserved id `all:` mentions every member.", "items": {"type": "string", "maxLength": 128, "minLength": 1, "pattern": "^[^\\u0000-\\u001F\\u007F-\\u009F\\u061C\\u200E\\u200F\\u2028-\\u202E\\u2066-\\u2069\\uFDD0-\\uFDEF\\uFFFE\\uFFFF\U0001FFFE-\U0001FFFF\U0002FFFE-\U0002FFFF\U0003FFFE-\U0003FFFF\U0004FFFE-\U0004FFFF\U0005FFFE-\U0005FFFF\U0006FFFE-\U0006FFFF\U0007FFFE-\U0007FFFF\U0008FFFE-\U0008FFFF\U0009FFFE-\U0009FFFF\U000AFFFE-\U000AFFFF\U000BFFFE-\U000BFFFF\U000CFFFE-\U000CFFFF\U000DFFFE-\U000DFFFF\U000EFFFE-\U000EFFFF\U000FFFFE-\U000FFFFF\U0010FFFE-\U0010FFFF]+$"}, "maxItems": 64}
        meta: {"description": "Arbitrary JSON from the sender, up to 4096 bytes. Preserved byte for byte."}
        reply_to: {"type": "integer", "description": "The `seq` of the message that this one replies to.", "maximum": 18446744073709551615, "minimum": 1}
        require_current_epoch: {"type": "boolean", "description": "In a request with `ciphertext`, rejects the message unless it is encrypted for the current MLS epoch and no removal is pending."}
        thread: {"type": "integer", "description": "The `seq` of the thread's root message.", "maximum": 18446744073709551615, "minimum": 1}
      examples:
        - {"body": "The lamp is lit.", "mentions": ["bob"], "meta": {"mood": "calm"}, "reply_to": 41}
    MlsCommitPayload:
      type: "object"
      description: "Payload of `mls.commit`."
      required: ["ver", "epoch", "generation", "mls_epoch", "sender", "device_id", "client_msg_id"]
      properties:
        client_msg_id: {"type": "string", "description": "The sender's idempotency key."}
        commit: {"type": "string", "description": "The commit. If it is absent, get it from `/v1/conversations/{id}/mls/commits/{ver}`.", "contentEncoding": "base64"}
        device_id: {"type": "string", "description": "The device that made the commit."}
        epoch: {"type": "integer", "description": "The epoch in which the change was committed. It is unrelated to `mls_epoch`.", "minimum": 0}
        generation: {"type": "integer", "description": "Number of resets of the group so far.", "minimum": 0}
        mls_epoch: {"type": "integer", "description": "The MLS epoch after the change.", "minimum": 0}
        sender: {"type": "string", "description": "The user who made the commit."}
        ver: {"type": "integer", "description": "Position of the change in its conversation.", "minimum": 0}
      examples:
        - {"client_msg_id": "c-4", "commit": "AAEAAQ==", "device_id": "laptop", "epoch": 3, "generation": 0, "mls_epoch": 4, "sender": "alice", "ver": 12}
    MlsLostPayload:
      type: "object"
      description: "Payload of `mls.lost`. An acknowledged commit or ciphertext was lost with a region."
      required: ["ver", "epoch", "generation", "mls_epoch", "sender", "client_msg_id"]
      properties:
        client_msg_id: {"type": "string", "description": "The idempotency key of the request."}
        epoch: {"type": "integer", "description": "The epoch in which the change was committed. It is unrelated to `mls_epoch`.", "minimum": 0}
        generation: {"type": "integer", "description": "Number of resets of the group so far.", "minimum": 0}
        mls_epoch: {"type": "integer", "description": "The MLS epoch after the change.", "minimum": 0}
        sender: {"type": "string", "description": "The user who made the request."}
        ver: {"type": "integer", "description": "Position of the change in its conversation.", "minimum": 0}
      examples:
        - {"client_msg_id": "c-5", "epoch": 3, "generation": 0, "mls_epoch": 4, "sender": "alice", "ver": 12}
    MlsResetPayload:
      type: "object"
      description: "Payload of `mls.reset`. The group was discarded, and any member may create it again."
      required: ["ver", "epoch", "generation", "mls_epoch"]
      properties:
        epoch: {"type": "integer", "description": "The epoch in which the change was committed. It is unrelated to `mls_epoch`.", "minimum": 0}
        generation: {"type": "integer", "description": "Number of resets of the group so far.", "minimum": 0}
        mls_epoch: {"type": "integer", "description": "The MLS epoch after the change.", "minimum": 0}
        ver: {"type": "integer", "description": "Position of the change in its conversation.", "minimum": 0}
      examples:
        - {"epoch": 3, "generation": 1, "mls_epoch": 0, "ver": 20}
    MlsUnreadablePayload:
      type: "object"
      description: "Payload of `mls.unreadable`. A device cannot decrypt a range of messages."
      required: ["ver", "epoch", "generation", "mls_epoch", "user_id", "device_id", "from_seq", "to_seq", "read_seq", "withdrawn"]
      properties:
        device_id: {"type": "string", "description": "The device id."}
        epoch: {"type": "integer", "description": "The epoch in which the change was committed. It is unrelated to `mls_epoch`.", "minimum": 0}
        from_seq: {"type": "integer", "description": "The first message that the device cannot decrypt.", "minimum": 0}
        generation: {"type": "integer", "description": "Number of resets of the group so far.", "minimum": 0}
        mls_epoch: {"type": "integer", "description": "The MLS epoch after the change.", "minimum": 0}
        read_seq: {"type": "integer", "description": "The user has read up to this message on another device, or 0. Up to here, the report applies only to edits that were made after that message.", "minimum": 0}
        to_seq: {"type": "integer", "description": "The last such message.", "minimum": 0}
        user_id: {"type": "string", "description": "The user id."}
        ver: {"type": "integer", "description": "Position of the change in its conversation.", "minimum": 0}
        withdrawn: {"type": "boolean", "description": "Whether the device has shown the messages, so that earlier reports no longer apply."}
      examples:
        - {"device_id": "phone", "epoch": 3, "from_seq": 3, "generation": 0, "mls_epoch": 4, "read_seq": 0, "to_seq": 7, "user_id": "bob", "ver": 14, "withdrawn": false}
    MlsWelcomePayload:
      type: "object"
      description: "Payload of `mls.welcome`, which directly follows its commit."
      required: ["ver", "epoch", "generation", "mls_epoch", "devices"]
      properties:
        devices: {"type": "array", "description": "The devices that the Welcome is for.", "items": {"$ref": "./openapi.yaml#/components/schemas/MlsDeviceEntry"}}
        epoch: {"type": "integer", "description": "The epoch in which the change was committed. It is unrelated to `mls_epoch`.", "minimum": 0}
        generation: {"type": "integer", "description": "Number of resets of the group so far.", "minimum": 0}
        mls_epoch: {"type": "integer", "description": "The MLS epoch after the change.", "minimum": 0}
        ver: {"type": "integer", "description": "Position of the change in its conversation.", "minimum": 0}
        welcome: {"type": "string", "description": "The Welcome. If it is absent, get it from `/v1/conversations/{id}/mls/commits/{ver}`.", "contentEncoding": "base64"}
      examples:
        - {"devices": [{"device_id": "phone", "user_id": "bob"}], "epoch": 3, "generation": 0, "mls_epoch": 4, "ver": 12, "welcome": "AAEAAw=="}
    PongPayload:
      type: "object"
      description: "Payload of `pong`."
      required: ["server_time_ms"]
      properties:
        server_time_ms: {"type": "integer", "description": "The server's clock, in Unix milliseconds.", "minimum": 0}
      examples:
        - {"server_time_ms": 1767225600123}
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
        user_ids: {"type": "array", "description": "The users to watch or unwatch.", "items": {"type": "string", "maxLength": 128, "minLength": 1, "pattern": "^[^\\u0000-\\u001F\\u007F-\\u009F\\u061C\\u200E\\u200F\\u2028-\\u202E\\u2066-\\u2069\\uFDD0-\\uFDEF\\uFFFE\\uFFFF\U0001FFFE-\U0001FFFF\U0002FFFE-\U0002FFFF\U0003FFFE-\U0003FFFF\U0004FFFE-\U0004FFFF\U0005FFFE-\U0005FFFF\U0006FFFE-\U0006FFFF\U0007FFFE-\U0007FFFF\U0008FFFE-\U0008FFFF\U0009FFFE-\U0009FFFF\U000AFFFE-\U000AFFFF\U000BFFFE-\U000BFFFF\U000CFFFE-\U000CFFFF\U000DFFFE-\U000DFFFF\U000EFFFE-\U000EFFFF\U000FFFFE-\U000FFFFF\U0010FFFE-\U0010FFFF]+$"}, "maxItems": 1000}
      examples:
        - {"user_ids": ["bob", "cid"]}
    ReactPayload:
      type: "object"
      description: "Payload of `reaction.set`."
      required: ["seq", "emoji", "active"]
      properties:
        active: {"type": "boolean", "description": "`true` adds the reaction, `false` removes it."}
        emoji: {"type": "string", "description": "The reaction, 1 to 64 bytes of UTF-8.", "maxLength": 64, "minLength": 1}
        seq: {"type": "integer", "description": "The `seq` of the message.", "maximum": 18446744073709551615, "minimum": 1}
      examples:
        - {"active": true, "emoji": "👍", "seq": 42}
    ReactionPayload:
      type: "object"
      description: "Payload of `reaction`."
      required: ["seq", "ver", "epoch", "ts_ms", "emoji", "active", "count"]
      properties:
        active: {"type": "boolean", "description": "`true` adds the reaction, `false` removes it."}
        all: {"type": "boolean", "description": "Whether this reaction was removed for all users. `count` is then 0."}
        count: {"type": "integer", "description": "Number of users with this reaction on the message after the change.", "minimum": 0}
        emoji: {"type": "string", "description": "The reaction."}
        epoch: {"type": "integer", "description": "The epoch in which the change was committed.", "minimum": 0}
        removed_by: {"type": "string", "description": "The admin or owner who removed the reaction. Absent if users change their own."}
        sender: {"type": "string", "description": "The user whose reaction changed. With `all`, the user who removed the reactions. In a channel it is absent, like `removed_by`, unless the recipient is one of those two users."}
        seq: {"type": "integer", "description": "The `seq` of the message.", "minimum": 0}
        ts_ms: {"type": "integer", "description": "When the change was made, in Unix milliseconds.", "minimum": 0}
        ver: {"type": "integer", "description": "Position of the change in its conversation. Starts at 1 and counts every change, not only messages.", "minimum": 0}
      examples:
        - {"active": true, "count": 2, "emoji": "👍", "epoch": 3, "sender": "bob", "seq": 42, "ts_ms": 1767225630000, "ver": 48}
    ReceiptPayload:
      type: "object"
      description: "Payload of `receipt`. Receipts are cumulative: for each user and kind, the highest `seq` wins."
      required: ["user_id", "kind", "seq"]
      properties:
        kind: {"$ref": "./openapi.yaml#/components/schemas/ReceiptKind", "description": "The kind of receipt."}
        seq: {"type": "integer", "description": "The receipt covers all messages up to and including this `seq`.", "minimum": 0}
        thread: {"type": "integer", "description": "The `seq` of a root message, if the receipt covers only the replies in its thread.", "minimum": 0}
        user_id: {"type": "string", "description": "The user id."}
      examples:
        - {"kind": "read", "seq": 42, "user_id": "bob"}
    ReceiptSendPayload:
      type: "object"
      description: "Payload of `receipt.send`."
      required: ["kind", "seq"]
      properties:
        kind: {"$ref": "./openapi.yaml#/components/schemas/ReceiptKind", "description": "The kind of receipt."}
        seq: {"type": "integer", "description": "The receipt covers all messages up to and including this `seq`.", "maximum": 18446744073709551615, "minimum": 0}
        thread: {"type": "integer", "description": "The `seq` of a root message, if the receipt covers only the replies in its thread.", "maximum": 18446744073709551615, "minimum": 0}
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
    Restore:
      type: "object"
      description: "The last restore of a zone from a backup."
      required: ["era", "shared_until_ms"]
      properties:
        era: {"type": "integer", "description": "0 if the zone was never restored. If it is higher than in the client's previous session, the client may have changes and conversations that no longer exist.", "maximum": 255, "minimum": 0}
        shared_until_ms: {"type": ["integer", "null"], "description": "The time of the oldest other backup that was restored earlier, in Unix milliseconds. Clients of that restore lack the changes after this time.", "minimum": 0}
      examples:
        - {"era": 1, "shared_until_ms": null}
    ResumePayload:
      type: "object"
      description: "Payload of `resume`."
      required: ["ticket"]
      properties:
        after: {"type": "object", "description": "The last `seq` that the client has in each conversation, or 0 for none.", "additionalProperties": {"type": "integer", "maximum": 18446744073709551615, "minimum": 0}, "maxProperties": 1000}
        after_ver: {"type": "object", "description": "The last `ver` that the client has in each conversation that is not in `after`.", "additionalProperties": {"type": "integer", "maximum": 18446744073709551615, "minimum": 0}}
        epochs: {"type": "object", "description": "The `epoch` of the message or change at each position. A position that a failover or a restore has abandoned gets `sync.reset`.", "additionalProperties": {"type": "integer", "maximum": 18446744073709551615, "minimum": 0}}
        ticket: {"type": "string", "description": "The `resume` ticket from the earlier session's `hello`. Valid once, for 24 hours."}
      examples:
        - {"after": {"cnv_ceaacaacaabqaaicamcakbqhbaequcymbuha6": 40}, "ticket": "eyJhbGciOiJFZERTQSJ9.e30.c2lnbmF0dXJl"}
    SyncDonePayload:
      type: "object"
      description: "Payload of `sync.done`."
      required: ["heads", "vers", "unknown"]
      properties:
        heads: {"type": "object", "description": "The latest `seq` of each requested conversation.", "additionalProperties": {"type": "integer", "minimum": 0}}
        listing: {"$ref": "#/components/schemas/Listing", "description": "Present for the first `sync` or `resume` of a session, and for the next `sync` after a listing that was partial or had pending conversations."}
        unknown: {"type": "object", "description": "The latest `seq` of each conversation of the user that the request did not name, or 0 while its home has not responded. Filled only if `listing` is present.", "additionalProperties": {"type": "integer", "minimum": 0}}
        vers: {"type": "object", "description": "The latest `ver` of each requested conversation.", "additionalProperties": {"type": "integer", "minimum": 0}}
      examples:
        - {"heads": {"cnv_ceaacaacaabqaaicamcakbqhbaequcymbuha6": 42}, "unknown": {}, "vers": {"cnv_ceaacaacaabqaaicamcakbqhbaequcymbuha6": 47}}
    SyncPayload:
      type: "object"
      description: "Payload of `sync`."
      properties:
        after: {"type": "object", "description": "The last `seq` that the client has in each conversation, or 0 for none.", "additionalProperties": {"type": "integer", "maximum": 18446744073709551615, "minimum": 0}, "maxProperties": 1000}
        after_ver: {"type": "object", "description": "The last `ver` that the client has in each conversation that is not in `after`.", "additionalProperties": {"type": "integer", "maximum": 18446744073709551615, "minimum": 0}}
        ended: {"type": "array", "description": "The named conversations that the user has left. Instead of `not_a_member`, each gets the rest of one membership, up to its `conversation.left`.", "items": {"$ref": "./openapi.yaml#/components/schemas/ConversationId"}}
        epochs: {"type": "object", "description": "The `epoch` of the message or change at each position. A position that a failover or a restore has abandoned gets `sync.reset`.", "additionalProperties": {"type": "integer", "maximum": 18446744073709551615, "minimum": 0}}
      examples:
        - {"after": {"cnv_ceaacaacaabqaaicamcakbqhbaequcymbuha6": 40}}
    SyncResetPayload:
      type: "object"
      description: "Payload of `sync.reset`. The edge cannot continue from the client's position: reload the visible pages and continue from this one."
      required: ["head_seq", "ver"]
      properties:
        first_seq: {"type": "integer", "description": "The messages before this `seq` have expired. Discard them with their reactions and pins.", "minimum": 0}
        head_seq: {"type": "integer", "description": "The `seq` of the latest message, or 0 if there is none.", "minimum": 0}
        reason: {"type": "string", "description": "`ahead` if the client's position is beyond the head or in a history that a restore has abandoned, so that it has changes which no longer exist. Absent if too many changes are missing, or if missing messages have expired."}
        ver: {"type": "integer", "description": "The `ver` of the latest change.", "minimum": 0}
      examples:
        - {"head_seq": 9042, "ver": 9977}
        - {"head_seq": 40, "reason": "ahead", "ver": 44}
    TokenRenewedPayload:
      type: "object"
      description: "Payload of `token.renewed`."
      required: ["expires_at_ms"]
      properties:
        expires_at_ms: {"type": "integer", "description": "When the session ends unless the token is renewed again, in Unix milliseconds.", "minimum": 0}
      examples:
        - {"expires_at_ms": 1767229200000}
    TypingPayload:
      type: "object"
      description: "Payload of `typing`."
      required: ["user_id", "state", "expires_ms"]
      properties:
        expires_ms: {"type": "integer", "description": "Treat the user as having stopped if no further `typing` frame arrives within this many milliseconds.", "minimum": 0}
        state: {"$ref": "./openapi.yaml#/components/schemas/TypingState", "description": "Whether the user is typing."}
        user_id: {"type": "string", "description": "The user id."}
      examples:
        - {"expires_ms": 6000, "state": "start", "user_id": "bob"}
    TypingSendPayload:
      type: "object"
      description: "Payload of `typing.send`."
      required: ["state"]
      properties:
        state: {"$ref": "./openapi.yaml#/components/schemas/TypingState", "description": "Whether the user is typing."}
      examples:
        - {"state": "start"}
    UpdatedPayload:
      type: "object"
      description: "Payload of `conversation.updated`. Absent fields are unchanged."
      required: ["ver", "epoch"]
      properties:
        acting_region: {"type": "string", "description": "The region that currently serves the conversation."}
        added: {"type": "array", "description": "Added members.", "items": {"$ref": "#/components/schemas/AddedPayload"}}
        auto_join: {"type": "boolean", "description": "Whether users now join the group at their first sign-in."}
        avatar_media_id: {"type": "string", "description": "The media id of the new avatar. Empty if it was cleared."}
        by: {"type": "string", "description": "The user who made the change. Absent if an operator moved the conversation."}
        epoch: {"type": "integer", "description": "The epoch in which the change was committed.", "minimum": 0}
        first_seq: {"type": "integer", "description": "The messages before this `seq` have expired. Discard them with their reactions and pins.", "minimum": 0}
        history_visibility: {"$ref": "./openapi.yaml#/components/schemas/HistoryVisibility", "description": "The new history visibility."}
        home_region: {"type": "string", "description": "The new home region."}
        join_policy: {"$ref": "./openapi.yaml#/components/schemas/JoinPolicy", "description": "The new join policy."}
        member_count: {"type": "integer", "description": "Number of members after the change.", "minimum": 0}
        name: {"type": "string", "description": "The new group name."}
        pins: {"type": "array", "description": "The new list of pinned messages.", "items": {"type": "integer", "minimum": 0}}
        post_policy: {"$ref": "./openapi.yaml#/components/schemas/PostPolicy", "description": "The new post policy."}
        removed: {"type": "array", "description": "Removed members.", "items": {"type": "string"}}
        rewritten: {"type": "boolean", "description": "Whether an erased user's id was replaced in earlier messages and changes. Clients should reload what they have cached of the conversation."}
        roles: {"type": "object", "description": "Existing members whose role changed, with the new role.", "additionalProperties": {"$ref": "./openapi.yaml#/components/schemas/Role"}}
        topic: {"type": "string", "description": "The new topic. Empty if it was cleared."}
        ver: {"type": "integer", "description": "Position of the change in its conversation. Starts at 1 and counts every change, not only messages.", "minimum": 0}
      examples:
        - {"by": "alice", "epoch": 3, "name": "lamp keepers", "post_policy": "admins", "ver": 46}
        - {"added": [{"role": "member", "user_id": "dave"}], "by": "alice", "epoch": 3, "member_count": 3, "removed": ["bob"], "roles": {"carol": "admin"}, "ver": 44}
