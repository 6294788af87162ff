# The live stream of an edge, as it is built. `cargo test -p hearth-stories --test tidy` compares this file with the code,
# both ways: every type of frame, every field, every example. The schemas bear the names of the Rust types in
# `crates/wire/src/client/`; what HTTP has too stands in `openapi.yaml`.
asyncapi: 3.0.0
info:
  title: Hearth
  version: 1.0.0
  license:
    name: Apache-2.0
  description: |
    One JSON object per WebSocket text frame, at most 64 KiB. The server speaks first, with `hello`. `protocol.md` tells
    the story.
defaultContentType: application/json
servers:
  edge:
    host: 127.0.0.1:8080
    protocol: ws
    description: Any edge of the mesh that may serve the tenant's zone.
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
      user.updated: { $ref: "#/components/messages/user.updated" }
      user.blocked: { $ref: "#/components/messages/user.blocked" }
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
  tell:
    action: send
    channel: { $ref: "#/channels/stream" }
    summary: What an edge sends to a client.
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
      - $ref: "#/channels/stream/messages/user.updated"
      - $ref: "#/channels/stream/messages/user.blocked"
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
  hear:
    action: receive
    channel: { $ref: "#/channels/stream" }
    summary: What a client sends to an edge.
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
      description: A stream token or an identity token; from browsers as the subprotocol `hearth.token.<jwt>` beside `hearth.v1`.
  messages:
    hello:
      name: hello
      summary: Always first.
      payload:
        allOf:
          - $ref: "#/components/schemas/Envelope"
          - properties:
              type: { const: hello }
              payload: { $ref: "#/components/schemas/Hello" }
    message.ack:
      name: message.ack
      summary: The message, or the change of one, is durable. The envelope repeats client_msg_id, and the id of the frame as re.
      payload:
        allOf:
          - $ref: "#/components/schemas/Envelope"
          - properties:
              type: { const: message.ack }
              payload: { $ref: "./openapi.yaml#/components/schemas/AckPayload" }
    message.new:
      name: message.new
      summary: A message of a conversation of the user, in the order of seq; their own too.
      payload:
        allOf:
          - $ref: "#/components/schemas/Envelope"
          - properties:
              type: { const: message.new }
              payload: { $ref: "./openapi.yaml#/components/schemas/MessagePayload" }
    message.edited:
      name: message.edited
      summary: A message says something else now.
      payload:
        allOf:
          - $ref: "#/components/schemas/Envelope"
          - properties:
              type: { const: message.edited }
              payload: { $ref: "#/components/schemas/EditedPayload" }
    message.deleted:
      name: message.deleted
      summary: A message has no content any more.
      payload:
        allOf:
          - $ref: "#/components/schemas/Envelope"
          - properties:
              type: { const: message.deleted }
              payload: { $ref: "#/components/schemas/DeletedPayload" }
    reaction:
      name: reaction
      summary: A user reacts to a message, or no longer does.
      payload:
        allOf:
          - $ref: "#/components/schemas/Envelope"
          - properties:
              type: { const: reaction }
              payload: { $ref: "#/components/schemas/ReactionPayload" }
    conversation.joined:
      name: conversation.joined
      summary: The user is now a member of this conversation.
      payload:
        allOf:
          - $ref: "#/components/schemas/Envelope"
          - properties:
              type: { const: conversation.joined }
              payload: { $ref: "#/components/schemas/JoinedPayload" }
    conversation.left:
      name: conversation.left
      summary: The user is no longer a member of this conversation.
      payload:
        allOf:
          - $ref: "#/components/schemas/Envelope"
          - properties:
              type: { const: conversation.left }
              payload: { $ref: "#/components/schemas/LeftPayload" }
    conversation.updated:
      name: conversation.updated
      summary: Members came, went, or have another role; the group has another name, topic or rules; messages are pinned; or the conversation has another home.
      payload:
        allOf:
          - $ref: "#/components/schemas/Envelope"
          - properties:
              type: { const: conversation.updated }
              payload: { $ref: "#/components/schemas/UpdatedPayload" }
    conversation.settings:
      name: conversation.settings
      summary: The user wants something else of this conversation, said from any of their devices.
      payload:
        allOf:
          - $ref: "#/components/schemas/Envelope"
          - properties:
              type: { const: conversation.settings }
              payload: { $ref: "./openapi.yaml#/components/schemas/ConversationSettingsPayload" }
    user.updated:
      name: user.updated
      summary: The user's own profile or settings are others.
      payload:
        allOf:
          - $ref: "#/components/schemas/Envelope"
          - properties:
              type: { const: user.updated }
              payload: { $ref: "./openapi.yaml#/components/schemas/MePayload" }
    user.blocked:
      name: user.blocked
      summary: The user blocks another, or no longer does.
      payload:
        allOf:
          - $ref: "#/components/schemas/Envelope"
          - properties:
              type: { const: user.blocked }
              payload: { $ref: "#/components/schemas/BlockedPayload" }
    typing:
      name: typing
      summary: A user writes, or has stopped. Not every one arrives.
      payload:
        allOf:
          - $ref: "#/components/schemas/Envelope"
          - properties:
              type: { const: typing }
              payload: { $ref: "#/components/schemas/TypingPayload" }
    receipt:
      name: receipt
      summary: A member has read all up to a message, or a device of theirs has got it. Of several the highest counts. Not every one arrives.
      payload:
        allOf:
          - $ref: "#/components/schemas/Envelope"
          - properties:
              type: { const: receipt }
              payload: { $ref: "#/components/schemas/ReceiptPayload" }
    presence:
      name: presence
      summary: How a user is, over all their devices.
      payload:
        allOf:
          - $ref: "#/components/schemas/Envelope"
          - properties:
              type: { const: presence }
              payload: { $ref: "#/components/schemas/PresencePayload" }
    behind:
      name: behind
      summary: This session was slow. The messages of this range follow from history, in order, at its pace.
      payload:
        allOf:
          - $ref: "#/components/schemas/Envelope"
          - properties:
              type: { const: behind }
              payload: { $ref: "#/components/schemas/BehindPayload" }
    sync.done:
      name: sync.done
      summary: Everything that the sync asked for has been sent.
      payload:
        allOf:
          - $ref: "#/components/schemas/Envelope"
          - properties:
              type: { const: sync.done }
              payload: { $ref: "#/components/schemas/SyncDonePayload" }
    sync.reset:
      name: sync.reset
      summary: "More than 1,000 changes are missing: read the pages that you show over HTTP, and go on from this ver."
      payload:
        allOf:
          - $ref: "#/components/schemas/Envelope"
          - properties:
              type: { const: sync.reset }
              payload: { $ref: "#/components/schemas/SyncResetPayload" }
    goaway:
      name: goaway
      summary: This edge goes away. It closes with 1001.
      payload:
        allOf:
          - $ref: "#/components/schemas/Envelope"
          - properties:
              type: { const: goaway }
              payload: { $ref: "#/components/schemas/GoawayPayload" }
    error:
      name: error
      summary: A frame was refused. The envelope repeats re, conversation_id and client_msg_id where the frame had them.
      payload:
        allOf:
          - $ref: "#/components/schemas/Envelope"
          - properties:
              type: { const: error }
              payload: { $ref: "#/components/schemas/ErrorPayload" }
    pong:
      name: pong
      summary: The answer to ping.
      payload:
        allOf:
          - $ref: "#/components/schemas/Envelope"
          - properties:
              type: { const: pong }
              payload: { $ref: "#/components/schemas/PongPayload" }
    token.renewed:
      name: token.renewed
      summary: The session goes on with the new token.
      payload:
        allOf:
          - $ref: "#/components/schemas/Envelope"
          - properties:
              type: { const: token.renewed }
              payload: { $ref: "#/components/schemas/TokenRenewedPayload" }
    message.send:
      name: message.send
      summary: A message. conversation_id and client_msg_id stand in the envelope, and both are required.
      payload:
        allOf:
          - $ref: "#/components/schemas/ClientEnvelope"
          - required: [conversation_id, client_msg_id, payload]
            properties:
              type: { const: message.send }
              payload: { $ref: "#/components/schemas/MessageContent" }
    message.edit:
      name: message.edit
      summary: Change what a message of the user says.
      payload:
        allOf:
          - $ref: "#/components/schemas/ClientEnvelope"
          - required: [conversation_id, client_msg_id, payload]
            properties:
              type: { const: message.edit }
              payload: { $ref: "#/components/schemas/EditPayload" }
    message.delete:
      name: message.delete
      summary: "Delete a message: its author, admins and owners may."
      payload:
        allOf:
          - $ref: "#/components/schemas/ClientEnvelope"
          - required: [conversation_id, client_msg_id, payload]
            properties:
              type: { const: message.delete }
              payload: { $ref: "#/components/schemas/DeletePayload" }
    reaction.set:
      name: reaction.set
      summary: React to a message, or take the reaction back.
      payload:
        allOf:
          - $ref: "#/components/schemas/ClientEnvelope"
          - required: [conversation_id, client_msg_id, payload]
            properties:
              type: { const: reaction.set }
              payload: { $ref: "#/components/schemas/ReactPayload" }
    typing.send:
      name: typing.send
      summary: The user writes, or has stopped. Not answered.
      payload:
        allOf:
          - $ref: "#/components/schemas/ClientEnvelope"
          - required: [conversation_id, payload]
            properties:
              type: { const: typing.send }
              payload: { $ref: "#/components/schemas/TypingSendPayload" }
    receipt.send:
      name: receipt.send
      summary: The user has read all up to a message, or this device has got it. Not answered.
      payload:
        allOf:
          - $ref: "#/components/schemas/ClientEnvelope"
          - required: [conversation_id, payload]
            properties:
              type: { const: receipt.send }
              payload: { $ref: "#/components/schemas/ReceiptSendPayload" }
    presence.set:
      name: presence.set
      summary: How others see the user from this device on. Not answered.
      payload:
        allOf:
          - $ref: "#/components/schemas/ClientEnvelope"
          - required: [payload]
            properties:
              type: { const: presence.set }
              payload: { $ref: "#/components/schemas/PresenceSetPayload" }
    presence.watch:
      name: presence.watch
      summary: Tell me how these users are. Answered by one presence for each, and one on every change.
      payload:
        allOf:
          - $ref: "#/components/schemas/ClientEnvelope"
          - required: [payload]
            properties:
              type: { const: presence.watch }
              payload: { $ref: "#/components/schemas/PresenceWatchPayload" }
    presence.unwatch:
      name: presence.unwatch
      summary: Tell me no more of these users. Not answered.
      payload:
        allOf:
          - $ref: "#/components/schemas/ClientEnvelope"
          - required: [payload]
            properties:
              type: { const: presence.unwatch }
              payload: { $ref: "#/components/schemas/PresenceWatchPayload" }
    sync:
      name: sync
      summary: Send what came after these places, in order, then sync.done.
      payload:
        allOf:
          - $ref: "#/components/schemas/ClientEnvelope"
          - required: [payload]
            properties:
              type: { const: sync }
              payload: { $ref: "#/components/schemas/SyncPayload" }
    resume:
      name: resume
      summary: "Take the place of an earlier session, at any edge: it is ended, and what is missing comes as for a sync. Only as the first frame."
      payload:
        allOf:
          - $ref: "#/components/schemas/ClientEnvelope"
          - required: [payload]
            properties:
              type: { const: resume }
              payload: { $ref: "#/components/schemas/ResumePayload" }
    token.renew:
      name: token.renew
      summary: Let the session outlive the token that it came from.
      payload:
        allOf:
          - $ref: "#/components/schemas/ClientEnvelope"
          - required: [payload]
            properties:
              type: { const: token.renew }
              payload: { $ref: "#/components/schemas/RenewTokenPayload" }
    ping:
      name: ping
      summary: Are you there? Also a sign of life.
      payload:
        allOf:
          - $ref: "#/components/schemas/ClientEnvelope"
          - properties:
              type: { const: ping }
  schemas:
    Envelope:
      type: object
      description: Around every frame of a server.
      required: [type, payload]
      properties:
        id: { type: string, description: "Of the event. For a change of a conversation the same at every edge." }
        type: { type: string, description: What the payload is. Skip a frame of a type that you do not know. }
        conversation_id: { type: string, description: Where. }
        client_msg_id: { type: string, description: The sender's own name for the message that this answers. }
        re: { type: string, description: The id of the client frame that this answers. }
        payload: { description: By type. }
      examples:
        - { type: pong, re: "7", payload: { server_time_ms: 1767225600123 } }
    ClientEnvelope:
      type: object
      description: Around every frame of a client.
      required: [type]
      properties:
        id: { type: string, maxLength: 64, description: Repeated as `re` in whatever answers the frame. }
        type: { type: string, description: What the frame asks. }
        conversation_id: { type: string, description: Where. }
        client_msg_id: { type: string, description: The sender's own name for the message. }
        payload: { description: By type. }
      examples:
        - { id: "7", type: ping }
    Hello:
      type: object
      required: [session_id, user_id, tenant, device_id, region, edge, server_time_ms, heartbeat_ms, resume, limits]
      properties:
        session_id: { type: string, description: Of this connection. }
        user_id: { type: string, description: As the token says. }
        tenant: { type: string, description: As the token says. }
        device_id: { type: string, description: "As the token says, or drawn by the edge." }
        region: { type: string, description: Of the edge. }
        edge: { type: string, description: Which edge. }
        server_time_ms: { type: integer, description: Milliseconds since 1970. }
        heartbeat_ms: { type: integer, description: "Who is silent for twice as long is gone, client or server." }
        resume: { type: string, description: "A ticket for `resume`, which comes later." }
        limits: { $ref: "#/components/schemas/HelloLimits" }
      examples:
        - session_id: ses_1
          user_id: alice
          tenant: demo
          device_id: phone-1
          region: eu-west
          edge: r1/edge/1
          server_time_ms: 1767225600000
          heartbeat_ms: 20000
          resume: rsm_7kq2
          limits: { frame_bytes: 65536, body_bytes: 16384 }
    HelloLimits:
      type: object
      required: [frame_bytes, body_bytes]
      properties:
        frame_bytes: { type: integer, description: Largest text frame from a client. }
        body_bytes: { type: integer, description: Largest body of a message. }
      examples:
        - { frame_bytes: 65536, body_bytes: 16384 }
    JoinedPayload:
      type: object
      description: The conversation, and the user's place in it.
      required: [conversation_id, kind, name, zone, home_region, acting_region, durability, epoch, ver, head_seq, member_count, role, joined_seq, topic, avatar_media_id, post_policy, join_policy, pins]
      properties:
        conversation_id: { $ref: "./openapi.yaml#/components/schemas/ConversationId" }
        kind: { $ref: "./openapi.yaml#/components/schemas/ConversationKind" }
        name: { type: [string, "null"], description: Null for a direct conversation. }
        zone: { type: string, description: The residency zone in which it rests. }
        home_region: { type: string, description: Where it lives. }
        acting_region: { type: string, description: Where it is served now. }
        durability: { $ref: "./openapi.yaml#/components/schemas/Durability" }
        epoch: { type: integer, description: Of the change. }
        ver: { type: integer, description: Number of the change. }
        head_seq: { type: integer, description: Number of the last message; 0 when there is none. }
        member_count: { type: integer, description: All its members. }
        role: { $ref: "./openapi.yaml#/components/schemas/Role" }
        joined_seq: { type: integer, description: The first seq that counts as unread for the user. }
        topic: { type: [string, "null"], description: "What it is about; null: nothing is said." }
        avatar_media_id: { type: [string, "null"], description: "Its picture; null: none." }
        post_policy: { $ref: "./openapi.yaml#/components/schemas/PostPolicy" }
        join_policy: { $ref: "./openapi.yaml#/components/schemas/JoinPolicy" }
        pins: { type: array, items: { type: integer }, description: "Pinned messages, the one pinned last at the end." }
      examples:
        - conversation_id: cnv_ceaacaacaabqaaicamcakbqhbaequcymbuha6
          kind: group
          name: lighthouse keepers
          zone: global
          home_region: us-east
          acting_region: us-east
          durability: multi-region
          epoch: 3
          ver: 44
          head_seq: 42
          member_count: 3
          role: member
          joined_seq: 43
          topic: who lights the lamp
          avatar_media_id: null
          post_policy: all
          join_policy: invite
          pins: [7]
    LeftPayload:
      type: object
      required: [ver, epoch, by]
      properties:
        ver: { type: integer, description: Number of the change. }
        epoch: { type: integer, description: Of the change. }
        by: { type: string, description: Who removed the user. Perhaps the user. }
      examples:
        - { ver: 44, epoch: 3, by: alice }
    UpdatedPayload:
      type: object
      description: What changed. What is absent did not.
      required: [ver, epoch]
      properties:
        ver: { type: integer, description: Number of the change. }
        epoch: { type: integer, description: Of the change. }
        by: { type: string, description: Who asked for it. Absent when an operator moved the conversation. }
        added: { type: array, items: { $ref: "#/components/schemas/AddedPayload" }, description: Now in. }
        removed: { type: array, items: { type: string }, description: Now out. }
        roles:
          type: object
          additionalProperties: { $ref: "./openapi.yaml#/components/schemas/Role" }
          description: Still in, with another role.
        member_count: { type: integer, description: All members after the change. }
        home_region: { type: string, description: Where the conversation lives now. }
        acting_region: { type: string, description: Where it is served now. }
        name: { type: string, description: The group's name from now on. }
        topic: { type: string, description: "What it is about from now on; empty: nothing is said." }
        avatar_media_id: { type: string, description: "Its picture from now on; empty: none." }
        post_policy: { $ref: "./openapi.yaml#/components/schemas/PostPolicy" }
        join_policy: { $ref: "./openapi.yaml#/components/schemas/JoinPolicy" }
        pins: { type: array, items: { type: integer }, description: The pinned messages from now on. }
      examples:
        - { ver: 46, epoch: 3, by: alice, name: lamp keepers, post_policy: admins }
        - ver: 44
          epoch: 3
          by: alice
          added:
            - { user_id: dave, role: member }
          removed: [bob]
          roles: { carol: admin }
          member_count: 3
    AddedPayload:
      type: object
      required: [user_id, role]
      properties:
        user_id: { type: string }
        role: { $ref: "./openapi.yaml#/components/schemas/Role" }
      examples:
        - { user_id: dave, role: member }
    EditedPayload:
      type: object
      required: [seq, ver, epoch, sender, ts_ms, body]
      properties:
        seq: { type: integer, description: Number of the message. }
        ver: { type: integer, description: Number of the change. }
        epoch: { type: integer, description: Of the change. }
        sender: { type: string, description: Who edited it. }
        ts_ms: { type: integer, description: "When, milliseconds since 1970." }
        body: { type: string, description: What it says now; empty when it was deleted since. }
        body_kind: { type: string, description: "Why there is no text: sealed, opaque or unknown." }
        reply_to: { type: integer, description: The seq that it replies to. }
        thread: { type: integer, description: The seq that started its thread. }
        mentions: { type: array, items: { type: string }, description: Users who are meant. }
        meta: { description: "The sender's own JSON, byte for byte." }
        attachments: { type: array, items: { $ref: "./openapi.yaml#/components/schemas/AttachmentPayload" }, maxItems: 10, description: Its files. An edit keeps them. }
      examples:
        - { seq: 42, ver: 46, epoch: 3, sender: alice, ts_ms: 1767225610000, body: The lamp is lit again. }
    DeletedPayload:
      type: object
      required: [seq, ver, epoch, sender, ts_ms]
      properties:
        seq: { type: integer, description: Number of the message. }
        ver: { type: integer, description: Number of the change. }
        epoch: { type: integer, description: Of the change. }
        sender: { type: string, description: "Who deleted it: its author, or an admin." }
        ts_ms: { type: integer, description: "When, milliseconds since 1970." }
        pins: { type: array, items: { type: integer }, description: "It was pinned: the pins that are left." }
      examples:
        - { seq: 42, ver: 47, epoch: 3, sender: alice, ts_ms: 1767225620000 }
    ReactionPayload:
      type: object
      required: [seq, ver, epoch, sender, ts_ms, emoji, active, count]
      properties:
        seq: { type: integer, description: Number of the message. }
        ver: { type: integer, description: Number of the change. }
        epoch: { type: integer, description: Of the change. }
        sender: { type: string, description: Who reacts. }
        ts_ms: { type: integer, description: "When, milliseconds since 1970." }
        emoji: { type: string, description: With what. }
        active: { type: boolean, description: "False: the reaction is taken back." }
        count: { type: integer, description: "Users who react so, after it." }
      examples:
        - { seq: 42, ver: 48, epoch: 3, sender: bob, ts_ms: 1767225630000, emoji: "👍", active: true, count: 2 }
    TypingState:
      type: string
      enum: [start, stop]
    BlockedPayload:
      type: object
      required: [user_id, blocked]
      properties:
        user_id: { type: string, description: Who. }
        blocked: { type: boolean, description: "False: no longer." }
      examples:
        - { user_id: mallory, blocked: true }
    TypingPayload:
      type: object
      required: [user_id, state, expires_ms]
      properties:
        user_id: { type: string, description: Who. }
        state: { $ref: "#/components/schemas/TypingState" }
        expires_ms: { type: integer, description: After so many milliseconds without another one they have stopped. }
      examples:
        - { user_id: bob, state: start, expires_ms: 6000 }
    ReceiptKind:
      type: string
      enum: [delivered, read]
    ReceiptPayload:
      type: object
      required: [user_id, kind, seq]
      properties:
        user_id: { type: string, description: Who. }
        kind: { $ref: "#/components/schemas/ReceiptKind" }
        seq: { type: integer, description: To all up to this message. }
      examples:
        - { user_id: bob, kind: read, seq: 42 }
    PresenceState:
      type: string
      enum: [online, away, dnd, offline]
    PresencePayload:
      type: object
      required: [user_id, state]
      properties:
        user_id: { type: string, description: Who. }
        state: { $ref: "#/components/schemas/PresenceState" }
        last_seen_ms: { type: integer, description: "When a user who is offline last was there, milliseconds since 1970, if that is known and they let others know." }
      examples:
        - { user_id: bob, state: away }
        - { user_id: bob, state: offline, last_seen_ms: 1767225640000 }
    BehindPayload:
      type: object
      required: [from_seq, to_seq]
      properties:
        from_seq: { type: integer, description: The first message that was not sent live. }
        to_seq: { type: integer, description: The last one. }
      examples:
        - { from_seq: 43, to_seq: 61 }
    SyncDonePayload:
      type: object
      required: [heads, vers]
      properties:
        heads:
          type: object
          additionalProperties: { type: integer }
          description: "For each conversation asked about, the number of its last message."
        vers:
          type: object
          additionalProperties: { type: integer }
          description: The same with the number of its last change.
      examples:
        - heads: { cnv_ceaacaacaabqaaicamcakbqhbaequcymbuha6: 42 }
          vers: { cnv_ceaacaacaabqaaicamcakbqhbaequcymbuha6: 47 }
    SyncResetPayload:
      type: object
      required: [head_seq, ver]
      properties:
        head_seq: { type: integer, description: Number of the last message. }
        ver: { type: integer, description: Number of the last change. }
      examples:
        - { head_seq: 9042, ver: 9977 }
    GoawayPayload:
      type: object
      required: [reconnect_after_ms, alternatives, reason]
      properties:
        reconnect_after_ms: { type: integer, description: Not before. }
        alternatives: { type: array, items: { type: string }, description: "URLs of other edges, best first." }
        reason: { type: string, description: For people. }
      examples:
        - { reconnect_after_ms: 1500, alternatives: ["http://127.0.0.1:8081"], reason: draining }
    ErrorPayload:
      type: object
      required: [code, message]
      properties:
        code: { $ref: "./openapi.yaml#/components/schemas/ErrorCode" }
        message: { type: string, description: For people. }
        retry_after_ms: { type: integer, description: When it may be worth trying again. }
      examples:
        - { code: not_a_member, message: you are not a member of this conversation }
    PongPayload:
      type: object
      required: [server_time_ms]
      properties:
        server_time_ms: { type: integer, description: Milliseconds since 1970. }
      examples:
        - { server_time_ms: 1767225600123 }
    MessageContent:
      type: object
      required: [body]
      properties:
        body: { type: string, maxLength: 16384, description: Up to 16384 bytes of UTF-8. Empty only with attachments. }
        reply_to: { type: integer, description: The seq that it replies to. }
        thread: { type: integer, description: The seq that started its thread. }
        mentions: { type: array, items: { type: string }, maxItems: 64, description: Users who are meant. }
        meta: { description: "Any JSON of the sender's own, up to 4096 bytes." }
        attachments: { type: array, items: { $ref: "./openapi.yaml#/components/schemas/AttachmentPayload" }, maxItems: 10, description: Ready files that the sender may read. }
      examples:
        - body: The lamp is lit.
          reply_to: 41
          mentions: [bob]
          meta: { mood: calm }
    EditPayload:
      type: object
      required: [seq, body]
      properties:
        seq: { type: integer, minimum: 1, description: The message. }
        body: { type: string, minLength: 1, maxLength: 16384, description: "What it says from now on: 1..16384 bytes of UTF-8." }
        reply_to: { type: integer, description: Changes nothing. }
        thread: { type: integer, description: Changes nothing. }
        mentions: { type: array, items: { type: string }, maxItems: 64, description: Users who are meant from now on. }
        meta: { description: "Any JSON of the sender's own, up to 4096 bytes." }
        attachments: { type: array, items: { $ref: "./openapi.yaml#/components/schemas/AttachmentPayload" }, maxItems: 10, description: Changes nothing. }
      examples:
        - { seq: 42, body: The lamp is lit again. }
    DeletePayload:
      type: object
      required: [seq]
      properties:
        seq: { type: integer, minimum: 1, description: The message. }
      examples:
        - { seq: 42 }
    ReactPayload:
      type: object
      required: [seq, emoji, active]
      properties:
        seq: { type: integer, minimum: 1, description: The message. }
        emoji: { type: string, minLength: 1, maxLength: 64, description: 1..64 bytes of UTF-8. }
        active: { type: boolean, description: "False: take it back." }
      examples:
        - { seq: 42, emoji: "👍", active: true }
    TypingSendPayload:
      type: object
      required: [state]
      properties:
        state: { $ref: "#/components/schemas/TypingState" }
      examples:
        - { state: start }
    ReceiptSendPayload:
      type: object
      required: [kind, seq]
      properties:
        kind: { $ref: "#/components/schemas/ReceiptKind" }
        seq: { type: integer, minimum: 0, description: All up to this message. }
      examples:
        - { kind: read, seq: 42 }
    PresenceChoice:
      type: string
      enum: [online, away, dnd, invisible]
    PresenceSetPayload:
      type: object
      required: [state]
      properties:
        state: { $ref: "#/components/schemas/PresenceChoice" }
      examples:
        - { state: invisible }
    PresenceWatchPayload:
      type: object
      required: [user_ids]
      properties:
        user_ids: { type: array, maxItems: 1000, items: { type: string, minLength: 1, maxLength: 128 }, description: Whom. }
      examples:
        - { user_ids: [bob, cid] }
    ResumePayload:
      type: object
      required: [ticket]
      properties:
        ticket: { type: string, description: "The `resume` of the earlier session's `hello`: good once, for 24 hours." }
        after:
          type: object
          maxProperties: 1000
          additionalProperties: { type: integer }
          description: As in `sync`.
        after_ver:
          type: object
          additionalProperties: { type: integer }
          description: As in `sync`.
      examples:
        - ticket: eyJhbGciOiJFZERTQSJ9.e30.c2lnbmF0dXJl
          after: { cnv_ceaacaacaabqaaicamcakbqhbaequcymbuha6: 40 }
    RenewTokenPayload:
      type: object
      required: [token]
      properties:
        token: { type: string, description: A new identity token of the same user. }
      examples:
        - { token: eyJhbGciOiJFZERTQSJ9.e30.c2lnbmF0dXJl }
    TokenRenewedPayload:
      type: object
      required: [expires_at_ms]
      properties:
        expires_at_ms: { type: integer, description: "When the session ends now, milliseconds since 1970." }
      examples:
        - { expires_at_ms: 1767229200000 }
    SyncPayload:
      type: object
      properties:
        after:
          type: object
          maxProperties: 1000
          additionalProperties: { type: integer }
          description: "For each conversation, the last seq that the client has; 0 for none."
        after_ver:
          type: object
          additionalProperties: { type: integer }
          description: "For each conversation that is not in `after`, the last ver that the client has."
      examples:
        - after: { cnv_ceaacaacaabqaaicamcakbqhbaequcymbuha6: 40 }
