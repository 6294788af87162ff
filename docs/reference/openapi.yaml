# The HTTP interface of an edge, as it is built. `cargo test -p hearth-stories --test tidy` compares this file with the
# code, both ways: every route, every field, every example. The schemas bear the names of the Rust types in
# `crates/wire/src/client/`.
openapi: 3.1.0
info:
  title: Hearth
  version: 1.0.0
  license:
    name: Apache-2.0
    identifier: Apache-2.0
  description: |
    Everything but the live stream, which `asyncapi.yaml` describes. `protocol.md` tells the story of both.
servers:
  - url: "{edge}"
    description: Any edge of the mesh that may serve the tenant's zone.
    variables:
      edge:
        default: http://127.0.0.1:8080
security:
  - identityToken: []
tags:
  - name: stream
    description: The way into the live stream
  - name: conversations
    description: Direct conversations and groups
  - name: messages
    description: Sending without a stream, and reading what was sent
  - name: devices
    description: Of the caller
  - name: people
    description: Profiles, settings and blocks
  - name: push
    description: Notifications on devices that are away
  - name: search
    description: Messages by their words
  - name: media
    description: Files and pictures
  - name: hooks
    description: Webhooks and bots
  - name: moderation
    description: Reports, suspensions and rules
  - name: admin
    description: Of one process, on a port of its own
paths:
  /v1/ws/token:
    post:
      operationId: createStreamToken
      tags: [stream]
      summary: Exchange an identity token for a stream token
      description: A stream token lives 60 s or less and opens streams for this user and device. Browsers, which have to put it into a subprotocol, should never use their identity token there.
      requestBody:
        required: false
        content:
          application/json:
            schema: { $ref: "#/components/schemas/StreamTokenRequest" }
      responses:
        "200":
          description: A stream token.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/StreamTokenResponse" }
        default: { $ref: "#/components/responses/Problem" }
  /v1/stream:
    get:
      operationId: openStream
      tags: [stream]
      summary: Upgrade to the WebSocket stream
      description: |
        What travels on it stands in `asyncapi.yaml`. The token is checked before the upgrade. It comes as
        `Authorization: Bearer`, or, from browsers, as the second of two subprotocols: `hearth.v1, hearth.token.<jwt>`.
        It never stands in the URL.
      security:
        - identityToken: []
        - streamToken: []
        - {}
      parameters:
        - name: Sec-WebSocket-Protocol
          in: header
          schema: { type: string }
          example: hearth.v1, hearth.token.eyJhbGciOiJFZERTQSJ9.e30.c2lnbmF0dXJl
      responses:
        "101":
          description: Upgraded. The first frame is `hello`. Where subprotocols were offered, `hearth.v1` is selected.
        "401": { $ref: "#/components/responses/Problem" }
        "403": { $ref: "#/components/responses/Problem" }
        "421": { $ref: "#/components/responses/Problem" }
        "426": { $ref: "#/components/responses/Problem" }
        "429": { $ref: "#/components/responses/Problem" }
        "503": { $ref: "#/components/responses/Problem" }
  /v1/conversations:
    post:
      operationId: openConversation
      tags: [conversations]
      summary: Open the direct conversation with another user
      description: Both users get the same conversation, whoever asks first and from whatever region.
      requestBody:
        required: true
        content:
          application/json:
            schema: { $ref: "#/components/schemas/OpenConversation" }
      responses:
        "200":
          description: It was there already.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/GroupPayload" }
        "201":
          description: This request created it.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/GroupPayload" }
        default: { $ref: "#/components/responses/Problem" }
  /v1/groups:
    post:
      operationId: createGroup
      tags: [conversations]
      summary: Create a group
      description: The caller becomes its owner.
      requestBody:
        required: true
        content:
          application/json:
            schema: { $ref: "#/components/schemas/CreateGroup" }
      responses:
        "201":
          description: The group.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/GroupPayload" }
        default: { $ref: "#/components/responses/Problem" }
  /v1/groups/{id}:
    get:
      operationId: readGroup
      tags: [conversations]
      summary: A conversation, with a page of its members
      parameters:
        - $ref: "#/components/parameters/ConversationId"
        - name: members_after
          in: query
          description: The members after this user, in the order of user ids. Take it from `members_next`.
          schema: { type: string, minLength: 1, maxLength: 128, pattern: "^[^\\u0000-\\u001F\\u007F-\\u009F\\u061C\\u200E\\u200F\\u2028-\\u202E\\u2066-\\u2069\\uFDD0-\\uFDEF\\uFFFE\\uFFFF\U0001FFFE-\U0001FFFF\U0002FFFE-\U0002FFFF\U0003FFFE-\U0003FFFF\U0004FFFE-\U0004FFFF\U0005FFFE-\U0005FFFF\U0006FFFE-\U0006FFFF\U0007FFFE-\U0007FFFF\U0008FFFE-\U0008FFFF\U0009FFFE-\U0009FFFF\U000AFFFE-\U000AFFFF\U000BFFFE-\U000BFFFF\U000CFFFE-\U000CFFFF\U000DFFFE-\U000DFFFF\U000EFFFE-\U000EFFFF\U000FFFFE-\U000FFFFF\U0010FFFE-\U0010FFFF]+$" }
      responses:
        "200":
          description: The conversation. At most 1,000 members at once.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/GroupPayload" }
        default: { $ref: "#/components/responses/Problem" }
    patch:
      operationId: changeSettings
      tags: [conversations]
      summary: Change name, topic, picture or rules of a group
      description: Admins and owners may. What is left out stays.
      parameters:
        - $ref: "#/components/parameters/ConversationId"
      requestBody:
        required: true
        content:
          application/json:
            schema: { $ref: "#/components/schemas/ChangeSettings" }
      responses:
        "200":
          description: The group after the change.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/GroupPayload" }
        default: { $ref: "#/components/responses/Problem" }
  /v1/groups/{id}/leave:
    post:
      operationId: leaveGroup
      tags: [conversations]
      summary: Leave a group
      description: When the last owner leaves, the group goes to the admin who is in it longest, or without admins to the member who is.
      parameters:
        - $ref: "#/components/parameters/ConversationId"
      responses:
        "204": { description: The caller is no longer a member. }
        default: { $ref: "#/components/responses/Problem" }
  /v1/groups/{id}/invites:
    post:
      operationId: createInvite
      tags: [conversations]
      summary: Make an invite link
      description: Admins and owners may; where `join_policy` is `link`, every member. The code is shown once.
      parameters:
        - $ref: "#/components/parameters/ConversationId"
      requestBody:
        content:
          application/json:
            schema: { $ref: "#/components/schemas/CreateInvite" }
      responses:
        "201":
          description: The link.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/InviteResponse" }
        default: { $ref: "#/components/responses/Problem" }
    delete:
      operationId: revokeInvites
      tags: [conversations]
      summary: Revoke all invite links of a group
      parameters:
        - $ref: "#/components/parameters/ConversationId"
      responses:
        "204": { description: They are worth nothing any more. }
        default: { $ref: "#/components/responses/Problem" }
  /v1/invites/{code}:
    post:
      operationId: joinByInvite
      tags: [conversations]
      summary: Join a group by an invite link
      description: A code that is wrong, revoked or of another tenant is `not_found`.
      parameters:
        - $ref: "#/components/parameters/InviteCode"
      responses:
        "200":
          description: The group, of which the caller is now a member.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/GroupPayload" }
        default: { $ref: "#/components/responses/Problem" }
    delete:
      operationId: revokeInvite
      tags: [conversations]
      summary: Revoke an invite link
      description: Admins and owners may, and whoever made it.
      parameters:
        - $ref: "#/components/parameters/InviteCode"
      responses:
        "204": { description: It is worth nothing any more. }
        default: { $ref: "#/components/responses/Problem" }
  /v1/conversations/{id}/pins/{seq}:
    put:
      operationId: pinMessage
      tags: [messages]
      summary: Pin a message
      description: Whoever may write may pin. It is pinned already is no error.
      parameters:
        - $ref: "#/components/parameters/ConversationId"
        - $ref: "#/components/parameters/Seq"
      responses:
        "200":
          description: The conversation after the change.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/GroupPayload" }
        default: { $ref: "#/components/responses/Problem" }
    delete:
      operationId: unpinMessage
      tags: [messages]
      summary: Take a pin off
      parameters:
        - $ref: "#/components/parameters/ConversationId"
        - $ref: "#/components/parameters/Seq"
      responses:
        "200":
          description: The conversation after the change.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/GroupPayload" }
        default: { $ref: "#/components/responses/Problem" }
  /v1/conversations/{id}/threads/{seq}/messages:
    get:
      operationId: readThread
      tags: [messages]
      summary: A page of a thread, oldest first
      description: The message that started it, then the replies. Bounds as in the history of the conversation.
      parameters:
        - $ref: "#/components/parameters/ConversationId"
        - $ref: "#/components/parameters/Seq"
        - name: before
          in: query
          description: The page that ends before this seq.
          schema: { type: integer, minimum: 0, maximum: 18446744073709551615 }
        - name: after
          in: query
          description: The page that starts after this seq.
          schema: { type: integer, minimum: 0, maximum: 18446744073709551615 }
        - $ref: "#/components/parameters/Limit"
        - $ref: "#/components/parameters/AtLeastVer"
      responses:
        "200":
          description: The page.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/HistoryResponse" }
        default: { $ref: "#/components/responses/Problem" }
  /v1/conversations/{id}/changes:
    get:
      operationId: readChanges
      tags: [messages]
      summary: A page of changes, oldest first
      description: What a `sync` by `ver` brings.
      parameters:
        - $ref: "#/components/parameters/ConversationId"
        - name: after_ver
          in: query
          description: The changes after this one; all, when left out.
          schema: { type: integer, minimum: 0, maximum: 18446744073709551615 }
        - $ref: "#/components/parameters/Limit"
        - $ref: "#/components/parameters/AtLeastVer"
      responses:
        "200":
          description: The page.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/ChangesResponse" }
        default: { $ref: "#/components/responses/Problem" }
  /v1/groups/{id}/members:
    post:
      operationId: changeMembers
      tags: [conversations]
      summary: Add and remove members, give roles
      description: All or nothing. Admins add and remove members; owners also give and take roles. Everyone may remove themself, except the last owner.
      parameters:
        - $ref: "#/components/parameters/ConversationId"
      requestBody:
        required: true
        content:
          application/json:
            schema: { $ref: "#/components/schemas/ChangeMembers" }
      responses:
        "200":
          description: The group after the change.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/GroupPayload" }
        default: { $ref: "#/components/responses/Problem" }
  /v1/conversations/{id}/messages:
    get:
      operationId: readHistory
      tags: [messages]
      summary: A page of messages, oldest first
      description: Without a bound, the newest page. Give one bound at most; it excludes the message that it names.
      parameters:
        - $ref: "#/components/parameters/ConversationId"
        - name: before
          in: query
          description: The page that ends before this seq.
          schema: { type: integer, minimum: 0, maximum: 18446744073709551615 }
        - name: after
          in: query
          description: The page that starts after this seq.
          schema: { type: integer, minimum: 0, maximum: 18446744073709551615 }
        - $ref: "#/components/parameters/Limit"
        - $ref: "#/components/parameters/AtLeastVer"
      responses:
        "200":
          description: The page.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/HistoryResponse" }
        default: { $ref: "#/components/responses/Problem" }
  /v1/conversations/{id}/receipts:
    get:
      operationId: readReceipts
      tags: [messages]
      summary: How far the members are
      description: What each member has read, and what their devices have got. Of a conversation with more than 200 members it shows the caller alone.
      parameters:
        - $ref: "#/components/parameters/ConversationId"
        - name: seq
          in: query
          description: Also count the members who have read this message.
          schema: { type: integer, minimum: 0, maximum: 18446744073709551615 }
      responses:
        "200":
          description: Members in the order of their ids.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/ReceiptsResponse" }
        default: { $ref: "#/components/responses/Problem" }
  /v1/conversations/{id}/messages/{seq}:
    patch:
      operationId: editMessage
      tags: [messages]
      summary: Change what a message of the caller's says
      description: Only its author may. Repeated with the same `client_msg_id` it is one edit.
      parameters:
        - $ref: "#/components/parameters/ConversationId"
        - $ref: "#/components/parameters/Seq"
      requestBody:
        required: true
        content:
          application/json:
            schema: { $ref: "#/components/schemas/EditMessage" }
      responses:
        "200": { $ref: "#/components/responses/Ack" }
        default: { $ref: "#/components/responses/Problem" }
    delete:
      operationId: deleteMessage
      tags: [messages]
      summary: Delete a message
      description: Its author may, and admins and owners of the group. It keeps its seq and loses its content and reactions.
      parameters:
        - $ref: "#/components/parameters/ConversationId"
        - $ref: "#/components/parameters/Seq"
        - $ref: "#/components/parameters/ClientMsgId"
      responses:
        "200": { $ref: "#/components/responses/Ack" }
        default: { $ref: "#/components/responses/Problem" }
  /v1/conversations/{id}/messages/{seq}/reactions/{emoji}:
    put:
      operationId: react
      tags: [messages]
      summary: React to a message
      description: Reacting so already is no error.
      parameters:
        - $ref: "#/components/parameters/ConversationId"
        - $ref: "#/components/parameters/Seq"
        - $ref: "#/components/parameters/Emoji"
        - $ref: "#/components/parameters/ClientMsgId"
      responses:
        "200": { $ref: "#/components/responses/Ack" }
        default: { $ref: "#/components/responses/Problem" }
    delete:
      operationId: takeReactionBack
      tags: [messages]
      summary: Take a reaction back
      parameters:
        - $ref: "#/components/parameters/ConversationId"
        - $ref: "#/components/parameters/Seq"
        - $ref: "#/components/parameters/Emoji"
        - $ref: "#/components/parameters/ClientMsgId"
      responses:
        "200": { $ref: "#/components/responses/Ack" }
        default: { $ref: "#/components/responses/Problem" }
  /v1/messages:
    post:
      operationId: postMessage
      tags: [messages]
      summary: Send a message without a stream
      description: The same `client_msg_id` again gives the same answer with `duplicate` set, for 30 days. Without an answer the outcome is unknown; send the same request again.
      requestBody:
        required: true
        content:
          application/json:
            schema: { $ref: "#/components/schemas/PostMessage" }
      responses:
        "200":
          description: An earlier send with this `client_msg_id` counted.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/AckPayload" }
        "201":
          description: The message is durable at the class that the answer names.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/AckPayload" }
        default: { $ref: "#/components/responses/Problem" }
  /v1/inbox:
    get:
      operationId: readInbox
      tags: [messages]
      summary: The user's conversations, the one last active first
      parameters:
        - $ref: "#/components/parameters/Limit"
        - name: cursor
          in: query
          description: The page after this one. Take it from `next`.
          schema: { type: string, pattern: "^(p?[0-9]{1,19}[.][0-9]{1,19}[.])?cnv_[a-z2-7]{37}$" }
      responses:
        "200":
          description: A page of conversations.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/InboxResponse" }
        default: { $ref: "#/components/responses/Problem" }
  /v1/conversations/{id}/settings:
    patch:
      operationId: configureConversation
      tags: [people]
      summary: What the caller wants of one of their conversations
      description: Any part. It concerns nobody else. The caller's other devices get `conversation.settings`.
      parameters:
        - $ref: "#/components/parameters/ConversationId"
      requestBody:
        required: true
        content:
          application/json:
            schema: { $ref: "#/components/schemas/PatchConversationSettings" }
      responses:
        "200":
          description: All of them, as they are now.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/ConversationSettingsPayload" }
        default: { $ref: "#/components/responses/Problem" }
  /v1/users/me:
    get:
      operationId: readMe
      tags: [people]
      summary: The caller's profile and settings
      responses:
        "200":
          description: As they are now.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/MePayload" }
        default: { $ref: "#/components/responses/Problem" }
    patch:
      operationId: changeMe
      tags: [people]
      summary: Change any part of the caller's profile and settings
      description: A text that is null or empty is taken back. The caller's other devices get `user.updated`.
      requestBody:
        required: true
        content:
          application/json:
            schema: { $ref: "#/components/schemas/PatchMe" }
      responses:
        "200":
          description: As they are now.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/MePayload" }
        default: { $ref: "#/components/responses/Problem" }
  /v1/users/{user}:
    get:
      operationId: readUser
      tags: [people]
      summary: What a user says of themself
      description: A user who has said nothing looks like one of whom nobody has heard.
      parameters:
        - $ref: "#/components/parameters/UserId"
      responses:
        "200":
          description: The profile.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/UserPayload" }
        default: { $ref: "#/components/responses/Problem" }
  /v1/users:
    get:
      operationId: readUsers
      tags: [people]
      summary: The profiles of several users
      description: Either `ids` or `query`.
      parameters:
        - name: query
          in: query
          description: People whose name or id begins so, in any case; at most 20. Refused with `forbidden` where the tenant's directory is off.
          schema: { type: string, minLength: 1, maxLength: 128, pattern: "\\S" }
        - name: ids
          in: query
          description: At most 200 ids, with commas between them. An id that has a comma itself is asked for alone.
          schema: { type: string, minLength: 1, pattern: "^[^\\u0000-\\u001F\\u007F-\\u009F\\u061C\\u200E\\u200F\\u2028-\\u202E\\u2066-\\u2069\\uFDD0-\\uFDEF\\uFFFE\\uFFFF\U0001FFFE-\U0001FFFF\U0002FFFE-\U0002FFFF\U0003FFFE-\U0003FFFF\U0004FFFE-\U0004FFFF\U0005FFFE-\U0005FFFF\U0006FFFE-\U0006FFFF\U0007FFFE-\U0007FFFF\U0008FFFE-\U0008FFFF\U0009FFFE-\U0009FFFF\U000AFFFE-\U000AFFFF\U000BFFFE-\U000BFFFF\U000CFFFE-\U000CFFFF\U000DFFFE-\U000DFFFF\U000EFFFE-\U000EFFFF\U000FFFFE-\U000FFFFF\U0010FFFE-\U0010FFFF,]{1,128}(,[^\\u0000-\\u001F\\u007F-\\u009F\\u061C\\u200E\\u200F\\u2028-\\u202E\\u2066-\\u2069\\uFDD0-\\uFDEF\\uFFFE\\uFFFF\U0001FFFE-\U0001FFFF\U0002FFFE-\U0002FFFF\U0003FFFE-\U0003FFFF\U0004FFFE-\U0004FFFF\U0005FFFE-\U0005FFFF\U0006FFFE-\U0006FFFF\U0007FFFE-\U0007FFFF\U0008FFFE-\U0008FFFF\U0009FFFE-\U0009FFFF\U000AFFFE-\U000AFFFF\U000BFFFE-\U000BFFFF\U000CFFFE-\U000CFFFF\U000DFFFE-\U000DFFFF\U000EFFFE-\U000EFFFF\U000FFFFE-\U000FFFFF\U0010FFFE-\U0010FFFF,]{1,128}){0,199}$" }
      responses:
        "200":
          description: In the order of the ids, or of what they are found by. Those whose home does not answer now are left out.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/UsersResponse" }
        default: { $ref: "#/components/responses/Problem" }
  /v1/blocks:
    get:
      operationId: readBlocks
      tags: [people]
      summary: Whom the caller blocks
      responses:
        "200":
          description: All of them.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/BlocksResponse" }
        default: { $ref: "#/components/responses/Problem" }
  /v1/blocks/{user}:
    put:
      operationId: blockUser
      tags: [people]
      summary: Block a user
      description: They open no direct conversation with the caller and send nothing into the one that is there. Once this is answered, nothing more arrives.
      parameters:
        - $ref: "#/components/parameters/UserId"
      responses:
        "204": { description: They are blocked. }
        default: { $ref: "#/components/responses/Problem" }
    delete:
      operationId: unblockUser
      tags: [people]
      summary: Block a user no longer
      parameters:
        - $ref: "#/components/parameters/UserId"
      responses:
        "204": { description: They are not blocked. }
        default: { $ref: "#/components/responses/Problem" }
  /v1/events:
    get:
      operationId: readEvents
      tags: [stream]
      summary: The live events as server-sent events
      description: |
        For places where no WebSocket gets through. Each event has an `id`, which says where the client stands, an `event`, which
        is the frame's type, and as `data` the frame that `asyncapi.yaml` describes.
      parameters:
        - $ref: "#/components/parameters/Device"
        - $ref: "#/components/parameters/Presence"
        - name: Last-Event-ID
          in: header
          description: "The `id` of the last event: what came after it follows, at any edge. Good for 24 hours."
          schema: { type: string, pattern: "^[A-Za-z0-9_-]*$" }
      responses:
        "200":
          description: Events, for as long as the connection lasts.
          content:
            text/event-stream:
              schema: { type: string }
        default: { $ref: "#/components/responses/Problem" }
  /v1/poll:
    get:
      operationId: poll
      tags: [stream]
      summary: The events after a cursor, or the first that come
      parameters:
        - $ref: "#/components/parameters/Device"
        - $ref: "#/components/parameters/Presence"
        - name: cursor
          in: query
          description: "From the last answer; without it events start now. Good for 24 hours, at any edge."
          schema: { type: string, pattern: "^[A-Za-z0-9_-]+$" }
        - name: wait_ms
          in: query
          description: How long to wait for the first event.
          schema: { type: integer, minimum: 0, maximum: 30000, default: 25000 }
      responses:
        "200":
          description: What has come, perhaps nothing.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/PollResponse" }
        default: { $ref: "#/components/responses/Problem" }
  /v1/limits:
    get:
      operationId: readLimits
      tags: [messages]
      summary: What the caller may ask of an edge
      responses:
        "200":
          description: Rates and sizes.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/LimitsResponse" }
        default: { $ref: "#/components/responses/Problem" }
  /v1/config:
    get:
      operationId: readConfig
      tags: [stream]
      summary: Where the edges are
      description: Takes no token. An SDK measures the edges that it names and connects to the nearest.
      security: []
      responses:
        "200":
          description: The edges that take clients now.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/ConfigResponse" }
        default: { $ref: "#/components/responses/Problem" }
  /v1/dev/token:
    post:
      operationId: createDevToken
      tags: [stream]
      summary: An identity token for any user of a local mesh
      description: Only in `hearth up`, and only from the same machine; everywhere else this path does not exist.
      security: []
      requestBody:
        required: true
        content:
          application/json:
            schema: { $ref: "#/components/schemas/DevTokenRequest" }
      responses:
        "200":
          description: The token.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/DevTokenResponse" }
        default: { $ref: "#/components/responses/Problem" }
  /v1/devices:
    get:
      operationId: listDevices
      tags: [devices]
      summary: The user's devices in the region of this edge, and all that are registered for push
      responses:
        "200":
          description: Those that have names, the one seen last first.
          content:
            application/json:
              schema:
                allOf:
                  - $ref: "#/components/schemas/DevicesResponse"
                  - type: object
                    properties:
                      devices:
                        type: array
                        items:
                          type: object
                          required: [push]
                          properties:
                            push: { type: [string, "null"], description: "The provider of its push registration: `fcm`, `apns` or `webpush`." }
        default: { $ref: "#/components/responses/Problem" }
  /v1/devices/{device_id}:
    delete:
      operationId: removeDevice
      tags: [devices]
      summary: End the sessions of a device
      description: At all edges of the region, with 4003. Its push registration goes too. Its tokens stay good. To ask again does no harm.
      parameters:
        - name: device_id
          in: path
          required: true
          schema: { type: string, minLength: 1, maxLength: 128 }
      responses:
        "204": { description: It has none any more. }
        default: { $ref: "#/components/responses/Problem" }
  # push
  /v1/devices/{device_id}/push:
    put:
      operationId: registerPush
      tags: [push]
      summary: Say where a device receives pushes
      description: Replaces the device's registration. A user has at most 16; one more replaces the oldest.
      parameters: &pushDevice
        - name: device_id
          in: path
          required: true
          schema: { type: string, minLength: 1, maxLength: 128 }
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              properties:
                preview: { $ref: "#/components/schemas/PushPreview" }
                quiet_hours:
                  type: [object, "null"]
                  description: The device gets no notification between these local times.
                  required: [from, to, time_zone]
                  properties:
                    from: { type: string, pattern: "^[0-2][0-9]:[0-5][0-9]$" }
                    to: { type: string, pattern: "^[0-2][0-9]:[0-5][0-9]$" }
                    time_zone: { type: string, description: "An IANA name, such as `Europe/Berlin`." }
              oneOf:
                - type: object
                  required: [provider, token]
                  properties:
                    provider: { const: fcm }
                    token: { type: string, minLength: 1, maxLength: 2048 }
                - type: object
                  required: [provider, token, topic, environment]
                  properties:
                    provider: { const: apns }
                    token: { type: string, minLength: 1, maxLength: 2048 }
                    topic: { type: string, minLength: 1, description: The app's bundle id. }
                    environment: { type: string, enum: [production, sandbox, development] }
                - type: object
                  required: [provider, subscription]
                  properties:
                    provider: { const: webpush }
                    subscription:
                      type: object
                      description: The JSON of a browser's `PushSubscription`.
                      required: [endpoint, keys]
                      properties:
                        endpoint: { type: string, maxLength: 2048, description: A public HTTPS address. }
                        keys:
                          type: object
                          required: [p256dh, auth]
                          properties:
                            p256dh: { type: string, description: "65 bytes, base64url." }
                            auth: { type: string, description: "16 bytes, base64url." }
      responses:
        "204": { description: It is registered. }
        default: { $ref: "#/components/responses/Problem" }
    delete:
      operationId: unregisterPush
      tags: [push]
      summary: Stop the pushes to a device
      parameters: *pushDevice
      responses:
        "204": { description: It has no registration. }
        default: { $ref: "#/components/responses/Problem" }
  /v1/push/vapid:
    get:
      operationId: readVapidKey
      tags: [push]
      summary: The key with which a browser subscribes
      responses:
        "200":
          description: The same at every edge.
          content:
            application/json:
              schema:
                type: object
                required: [public_key]
                properties:
                  public_key: { type: string, description: "The `applicationServerKey`: a point of P-256, base64url." }
        default: { $ref: "#/components/responses/Problem" }
  # search
  /v1/search:
    get:
      operationId: searchMessages
      tags: [search]
      summary: Find messages that the caller may read
      description: docs/search.md gives the syntax and the lags.
      parameters:
        - name: q
          in: query
          required: true
          description: 'At most 32 words, `"phrases"` and `prefixes*`. A message must match all of them.'
          schema: { type: string, minLength: 1, maxLength: 256 }
        - { name: conversation_id, in: query, schema: { $ref: "#/components/schemas/ConversationId" } }
        - { name: sender, in: query, schema: { type: string, minLength: 1, maxLength: 128 } }
        - { name: before_ms, in: query, description: Exclusive., schema: { type: integer, minimum: 0 } }
        - { name: after_ms, in: query, description: Exclusive., schema: { type: integer, minimum: 0 } }
        - { name: order, in: query, schema: { type: string, enum: [newest, best], default: newest } }
        - { name: limit, in: query, description: More than 100 counts as 100., schema: { type: integer, minimum: 1, default: 20 } }
        - { name: cursor, in: query, description: The `next` of the page before., schema: { type: string } }
      responses:
        "200":
          description: A page of hits.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/SearchResponse" }
        default: { $ref: "#/components/responses/Problem" }
  /v1/search/status:
    get:
      operationId: readSearchStatus
      tags: [search]
      summary: The state of the nearest index, for tenant admins
      responses:
        "200":
          description: Of the node that answers.
          content:
            application/json:
              schema:
                type: object
                required: [engine, region, generation, current, rebuilding]
                properties:
                  engine: { type: string, enum: [embedded, opensearch] }
                  region: { type: string }
                  generation: { type: integer, description: Rises with each rebuild. }
                  current: { type: boolean, description: The index has caught up with the logs. }
                  rebuilding: { type: boolean }
        default: { $ref: "#/components/responses/Problem" }
  /v1/search/rebuild:
    post:
      operationId: rebuildSearch
      tags: [search]
      summary: Rebuild the zone's indexes while queries go on, for tenant admins
      description: At most once an hour.
      responses:
        "202":
          description: The order is in the log.
          content:
            application/json:
              schema:
                type: object
                required: [ordered_ms]
                properties:
                  ordered_ms: { type: integer }
        default: { $ref: "#/components/responses/Problem" }
  # media
  /v1/media:
    post:
      operationId: createMedia
      tags: [media]
      summary: Announce a file and get the URLs for its upload
      description: Send the whole file to `upload.url`, or each of `upload.parts` to its own URL. Then complete the upload.
      parameters:
        - &media_proxy
          name: proxy
          in: query
          description: The URLs lead to the edge, even where a bucket holds the file. The chat page needs this, because its CSP allows only edges.
          schema: { type: boolean }
      requestBody:
        required: true
        content:
          application/json:
            schema: { $ref: "#/components/schemas/CreateMedia" }
      responses:
        "201":
          description: The upload.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/UploadResponse" }
        default: { $ref: "#/components/responses/Problem" }
  /v1/media/{id}:
    get:
      operationId: readMedia
      tags: [media]
      summary: Describe a file and get the URLs for its download
      description: For its owner, and for users who can see a message or an avatar with it. Others get `not_found`.
      parameters:
        - &media_id { name: id, in: path, required: true, schema: { type: string, pattern: "^med_[0-9a-f]{32}$" } }
        - *media_proxy
      responses:
        "200":
          description: The file.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/MediaPayload" }
        default: { $ref: "#/components/responses/Problem" }
  /v1/media/{id}/upload:
    get:
      operationId: resumeUpload
      tags: [media]
      summary: Get fresh URLs for an upload, and learn which parts have arrived
      description: A completed upload is `conflict`.
      parameters: [*media_id, *media_proxy]
      responses:
        "200":
          description: The upload.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/UploadResponse" }
        default: { $ref: "#/components/responses/Problem" }
  /v1/media/{id}/complete:
    post:
      operationId: completeUpload
      tags: [media]
      summary: Complete an upload
      description: It may be repeated. Missing bytes are `conflict`. While the state is `scanning`, ask again.
      parameters: [*media_id, *media_proxy]
      responses:
        "200":
          description: The file.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/MediaPayload" }
        default: { $ref: "#/components/responses/Problem" }
  /v1/blobs/{ticket}:
    get:
      operationId: readBlob
      tags: [media]
      summary: Download by a signed URL
      description: A `Range` header may name one range.
      security: []
      parameters:
        - &blob_ticket { name: ticket, in: path, required: true, schema: { type: string } }
      responses:
        "200": { description: The file., content: { "*/*": {} } }
        "206": { description: The range., content: { "*/*": {} } }
        "416": { description: The range starts past the end. }
        default: { $ref: "#/components/responses/Problem" }
    put:
      operationId: writeBlob
      tags: [media]
      summary: Upload by a signed URL
      security: []
      parameters: [*blob_ticket]
      requestBody:
        content:
          application/octet-stream:
            schema: { type: string, format: binary }
      responses:
        "200": { description: The bytes are stored. }
        default: { $ref: "#/components/responses/Problem" }
  # hooks
  /v1/conversations/{id}/hooks:
    post:
      operationId: createHook
      tags: [hooks]
      summary: Make an incoming webhook
      description: Admins and owners of a group or channel may. The URL is shown once.
      parameters:
        - $ref: "#/components/parameters/ConversationId"
      requestBody:
        content:
          application/json:
            schema: { $ref: "#/components/schemas/Named" }
      responses:
        "201":
          description: The hook, with its URL.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/Hook" }
        default: { $ref: "#/components/responses/Problem" }
    get:
      operationId: listHooks
      tags: [hooks]
      summary: List incoming webhooks
      parameters:
        - $ref: "#/components/parameters/ConversationId"
      responses:
        "200":
          description: The hooks, without their URLs.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/HookList" }
        default: { $ref: "#/components/responses/Problem" }
  /v1/conversations/{id}/hooks/{hook_id}:
    delete:
      operationId: deleteHook
      tags: [hooks]
      summary: Delete an incoming webhook
      parameters:
        - $ref: "#/components/parameters/ConversationId"
        - { name: hook_id, in: path, required: true, schema: { type: string, minLength: 1 } }
      responses:
        "204":
          description: Its URL no longer works.
        default: { $ref: "#/components/responses/Problem" }
  /v1/hooks/{secret}:
    post:
      operationId: postToHook
      tags: [hooks]
      summary: Post as a hook
      description: The URL is the credential. The JSON may also come in the form field `payload`.
      security: []
      parameters:
        - { name: secret, in: path, required: true, schema: { type: string, minLength: 1 } }
        - { name: Idempotency-Key, in: header, description: Counts as `client_msg_id`., schema: { type: string } }
      requestBody:
        required: true
        content:
          application/json:
            schema: { $ref: "#/components/schemas/HookPost" }
      responses:
        "200":
          description: The ack, or `ok` for a body of Slack's shape.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/AckPayload" }
            text/plain:
              schema: { type: string }
        default: { $ref: "#/components/responses/Problem" }
  /v1/hooks/{secret}/{format}:
    post:
      operationId: postToHookWithSuffix
      tags: [hooks]
      summary: Post as a hook
      description: For senders that append `/slack` or `/discord`. The body decides how it is read.
      security: []
      parameters:
        - { name: secret, in: path, required: true, schema: { type: string, minLength: 1 } }
        - { name: format, in: path, required: true, schema: { type: string, minLength: 1 } }
        - { name: Idempotency-Key, in: header, description: Counts as `client_msg_id`., schema: { type: string } }
      requestBody:
        required: true
        content:
          application/json:
            schema: { $ref: "#/components/schemas/HookPost" }
      responses:
        "200":
          description: The ack, or `ok` for a body of Slack's shape.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/AckPayload" }
            text/plain:
              schema: { type: string }
        default: { $ref: "#/components/responses/Problem" }
  /v1/subscriptions:
    post:
      operationId: subscribe
      tags: [hooks]
      summary: Make an outgoing webhook
      description: Members may subscribe to a conversation, and tenant admins to all. The secret is shown once.
      requestBody:
        required: true
        content:
          application/json:
            schema: { $ref: "#/components/schemas/CreateSubscription" }
      responses:
        "201":
          description: The subscription, with its secret.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/Subscription" }
        default: { $ref: "#/components/responses/Problem" }
    get:
      operationId: listSubscriptions
      tags: [hooks]
      summary: List outgoing webhooks
      responses:
        "200":
          description: The caller's own; for a tenant admin, all.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/SubscriptionList" }
        default: { $ref: "#/components/responses/Problem" }
  /v1/subscriptions/{id}:
    delete:
      operationId: unsubscribe
      tags: [hooks]
      summary: Delete an outgoing webhook
      parameters:
        - { name: id, in: path, required: true, schema: { type: string, minLength: 1 } }
      responses:
        "204":
          description: No further attempt begins.
        default: { $ref: "#/components/responses/Problem" }
  /v1/subscriptions/{id}/test:
    post:
      operationId: testSubscription
      tags: [hooks]
      summary: Send one test event
      parameters:
        - { name: id, in: path, required: true, schema: { type: string, minLength: 1 } }
      responses:
        "200":
          description: How the attempt ended.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/SubscriptionTest" }
        default: { $ref: "#/components/responses/Problem" }
  /v1/subscriptions/{id}/dead-letters:
    get:
      operationId: listDeadLetters
      tags: [hooks]
      summary: List the events that were given up
      parameters:
        - { name: id, in: path, required: true, schema: { type: string, minLength: 1 } }
      responses:
        "200":
          description: The last 200 ranges, oldest first.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/DeadLetterList" }
        default: { $ref: "#/components/responses/Problem" }
  /v1/bots:
    post:
      operationId: createBot
      tags: [hooks]
      summary: Make a bot
      description: For tenant admins. The token is shown once.
      requestBody:
        content:
          application/json:
            schema: { $ref: "#/components/schemas/Named" }
      responses:
        "201":
          description: The bot, with its token.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/Bot" }
        default: { $ref: "#/components/responses/Problem" }
    get:
      operationId: listBots
      tags: [hooks]
      summary: List bots
      description: For tenant admins.
      responses:
        "200":
          description: The bots, without their tokens.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/BotList" }
        default: { $ref: "#/components/responses/Problem" }
  /v1/bots/{user}:
    delete:
      operationId: deleteBot
      tags: [hooks]
      summary: Delete a bot
      description: For tenant admins.
      parameters:
        - { name: user, in: path, required: true, schema: { type: string, minLength: 1 } }
      responses:
        "204":
          description: Its token, sessions and subscriptions end.
        default: { $ref: "#/components/responses/Problem" }
  # moderation
  /v1/reports:
    post:
      operationId: createReport
      tags: [moderation]
      summary: Report a message that the caller may read
      requestBody:
        required: true
        content:
          application/json:
            schema: { $ref: "#/components/schemas/CreateReport" }
      responses:
        "201":
          description: Moderators have it, with a copy of the message. A repeat has the same id.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/ReportCreated" }
        default: { $ref: "#/components/responses/Problem" }
  /v1/moderation/reports:
    get:
      operationId: readReports
      tags: [moderation]
      summary: Reports, newest first (moderators)
      parameters:
        - { name: state, in: query, schema: { type: string, enum: [open, resolved] } }
        - { name: limit, in: query, schema: { type: integer, minimum: 1, maximum: 50, default: 50 } }
        - { name: cursor, in: query, schema: { type: string } }
      responses:
        "200":
          description: A page. With `state` it may be empty before the end.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/ReportPage" }
        default: { $ref: "#/components/responses/Problem" }
  /v1/moderation/reports/{id}:
    post:
      operationId: resolveReport
      tags: [moderation]
      summary: Act on a report (moderators)
      parameters:
        - { name: id, in: path, required: true, schema: { type: string, pattern: "^[0-9]{1,10}-[0-9a-f]{32}$" } }
      requestBody:
        required: true
        content:
          application/json:
            schema: { $ref: "#/components/schemas/ResolveReport" }
      responses:
        "200":
          description: The report after the action.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/ReportView" }
        default: { $ref: "#/components/responses/Problem" }
  /v1/moderation/reports/{id}/evidence:
    delete:
      operationId: eraseEvidence
      tags: [moderation]
      summary: Erase the evidence of a report (tenant admins)
      parameters:
        - { name: id, in: path, required: true, schema: { type: string, pattern: "^[0-9]{1,10}-[0-9a-f]{32}$" } }
      responses:
        "204":
          description: The report stays without it.
        default: { $ref: "#/components/responses/Problem" }
  /v1/moderation/suspensions:
    get:
      operationId: readSuspensions
      tags: [moderation]
      summary: The suspensions in force (moderators)
      responses:
        "200":
          description: All of them.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/SuspensionList" }
        default: { $ref: "#/components/responses/Problem" }
  /v1/moderation/suspensions/{user}:
    put:
      operationId: suspendUser
      tags: [moderation]
      summary: Suspend a user (moderators)
      parameters:
        - $ref: "#/components/parameters/UserId"
      requestBody:
        required: true
        content:
          application/json:
            schema: { $ref: "#/components/schemas/SuspendUser" }
      responses:
        "200":
          description: Every edge keeps them out within about 3 s.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/Suspension" }
        default: { $ref: "#/components/responses/Problem" }
    delete:
      operationId: liftSuspension
      tags: [moderation]
      summary: Lift a suspension (moderators)
      parameters:
        - $ref: "#/components/parameters/UserId"
      responses:
        "204":
          description: Every edge admits them within about 3 s.
        default: { $ref: "#/components/responses/Problem" }
  /v1/moderation/rules:
    get:
      operationId: readRules
      tags: [moderation]
      summary: The automatic rules (tenant admins)
      responses:
        "200":
          description: All of them.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/RuleList" }
        default: { $ref: "#/components/responses/Problem" }
    put:
      operationId: setRules
      tags: [moderation]
      summary: Replace the automatic rules (tenant admins)
      requestBody:
        required: true
        content:
          application/json:
            schema: { $ref: "#/components/schemas/RuleList" }
      responses:
        "200":
          description: They apply to every later message and edit.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/RuleList" }
        default: { $ref: "#/components/responses/Problem" }
  /v1/moderation/audit:
    get:
      operationId: readAudit
      tags: [moderation]
      summary: The audit stream, newest first (moderators)
      parameters:
        - { name: limit, in: query, schema: { type: integer, minimum: 1, maximum: 50, default: 50 } }
        - { name: cursor, in: query, schema: { type: string } }
      responses:
        "200":
          description: A page.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/AuditPage" }
        default: { $ref: "#/components/responses/Problem" }
  # admin
  /healthz:
    servers: &admin
      - url: "{admin}"
        description: The admin listener of one process. Keep it inside.
        variables:
          admin:
            default: http://127.0.0.1:9400
    get:
      operationId: readHealth
      tags: [admin]
      summary: The process lives
      security: []
      responses:
        "200": { description: It does. }
  /readyz:
    servers: *admin
    get:
      operationId: readReadiness
      tags: [admin]
      summary: The process wants work
      security: []
      responses:
        "200":
          description: Send it work.
          content: &readiness
            application/json:
              schema:
                type: object
                required: [ready, reasons]
                properties:
                  ready: { type: boolean }
                  reasons: { type: array, items: { type: string }, description: "Why not; remarks, when it is ready." }
        "503":
          description: It is starting, draining, ending or cut off; the reasons say which.
          content: *readiness
  /status:
    servers: *admin
    get:
      operationId: readStatus
      tags: [admin]
      summary: How the process stands
      description: "The fields of one node. `hearth up` shows a core of the region, and adds the region's `name`, `zones`, `nodes`, `store` and `cut_from`."
      security: []
      responses:
        "200":
          description: As it is at this moment. More fields may come.
          content:
            application/json:
              schema:
                type: object
                required: [node, id, region, role, version, state, draining, ready, reasons, peers_up, peers_missing]
                properties:
                  node: { type: string, description: "Such as `eu-west/core/1`." }
                  id: { type: string, description: "The same inside and in its certificate, such as `r1/core/1`." }
                  region: { type: string }
                  role: { type: string, enum: [core, edge, worker] }
                  version: { type: string }
                  state: { type: string, enum: [starting, serving, draining, drained, ending, killed] }
                  draining: { type: boolean, description: "It gives away what it has, or has done so." }
                  ready: { type: boolean }
                  reasons: { type: array, items: { type: string } }
                  peers_up:
                    type: array
                    description: Other nodes that are alive.
                    items:
                      type: object
                      required: [node, draining]
                      properties:
                        node: { type: string }
                        draining: { type: boolean }
                        features: { type: string, description: "What it can do, as in `moves`. When there is a direct link." }
                        rtt_ms: { type: number, description: "When there is a direct link." }
                  peers_missing: { type: array, items: { type: string }, description: "Nodes of `nodes.toml` that are not alive." }
                  shards:
                    type: array
                    description: "Cores: every shard that it serves or may have to serve."
                    items:
                      type: object
                      required: [shard, stage, owner, epoch, committed, projected]
                      properties:
                        shard: { type: string }
                        stage: { type: string, enum: [starting, elsewhere, claiming, serving, handing-over] }
                        owner: { type: [string, "null"], description: As far as it knows. }
                        epoch: { type: integer, description: The last term in which it served the shard; 0 if it never did. }
                        committed: { type: [integer, "null"], description: The highest slot that it has acknowledged. }
                        projected: { type: [integer, "null"] }
                        forks: { type: integer, description: "Lost regions that still hold what is to be salvaged of it; left out when there are none." }
                  replication:
                    type: array
                    description: "Cores: the single-region shards of other regions that it replicates."
                    items:
                      type: object
                      required: [shard, lag_frames, last_ts_ms]
                      properties:
                        shard: { type: string }
                        lag_frames: { type: integer, description: Acknowledged frames that are not here yet. }
                        last_ts_ms: { type: [integer, "null"], description: When the last one that is here was ordered. }
                  sessions: { type: integer, description: "Edges: open sessions." }
                  links:
                    type: array
                    description: "Edges: the shards that it has asked so far."
                    items:
                      type: object
                      required: [shard, owner, pending, watched]
                      properties:
                        shard: { type: string }
                        owner: { type: [string, "null"] }
                        pending: { type: integer, description: Requests without an answer. }
                        watched: { type: integer, description: Conversations. }
  /drain:
    servers: *admin
    post:
      operationId: drainNode
      tags: [admin]
      summary: Give away shards or sessions, and take nothing new
      description: "Only nodes of a real deployment have this route. `/status` tells how far it is."
      security: &operators
        - operatorToken: []
      responses:
        "202":
          description: It has begun, or did before.
          content: &draining
            application/json:
              schema:
                type: object
                required: [draining]
                properties:
                  draining: { type: boolean }
        "401": &refused
          description: Not done; the message says why and what to do.
          content:
            application/json:
              schema:
                type: object
                required: [message]
                properties:
                  message: { type: string }
        "403": *refused
        "409": *refused
  /undrain:
    servers: *admin
    post:
      operationId: undrainNode
      tags: [admin]
      summary: Take work again
      security: *operators
      responses:
        "200":
          description: It does.
          content: *draining
        "401": *refused
        "403": *refused
        "409": *refused
  /conversations/{id}/move/{region}:
    servers: *admin
    post:
      operationId: moveConversation
      tags: [admin]
      summary: Give a conversation another home while people write in it
      description: "Of any core of its zone. Answers when the new home serves it; what takes longer than 60 s goes on by itself."
      security: *operators
      parameters:
        - name: id
          in: path
          required: true
          schema: { type: string }
        - name: region
          in: path
          required: true
          description: As the world file names it.
          schema: { type: string }
      responses:
        "200":
          description: It lives there.
          content:
            application/json:
              schema:
                type: object
                required: [conversation_id, region, shard, moves]
                properties:
                  conversation_id: { type: string }
                  region: { type: string }
                  shard: { type: string }
                  moves: { type: integer, description: How often it has moved so far. }
        "401": *refused
        "403": *refused
        "409": *refused
  /regions/{region}/failover:
    servers: *admin
    post:
      operationId: failRegionOver
      tags: [admin]
      summary: Let other regions serve what lives in a region in class `region`
      description: "Of a core of another region. Answers when they do, or, of a lost region whose loss nobody accepts, what would be missing."
      security: *operators
      parameters:
        - name: region
          in: path
          required: true
          description: As the world file names it.
          schema: { type: string }
        - name: accept_loss
          in: query
          description: The region is lost, and what had not come over may be missing until it returns.
          schema: { type: boolean, default: false }
      responses:
        "200": &failed
          description: How it stands with each shard.
          content:
            application/json:
              schema:
                type: object
                required: [region, zones, decided, planned, shards]
                properties:
                  region: { type: string }
                  zones: { type: array, items: { type: string }, description: In which it was decided. }
                  decided: { type: boolean, description: "False: the region is lost, and nothing has changed." }
                  planned: { type: boolean, description: Every shard was handed over in order. }
                  shards:
                    type: array
                    items:
                      type: object
                      required: [shard, missing_frames_min]
                      properties:
                        shard: { type: string }
                        owner: { type: [string, "null"] }
                        missing_frames_min: { type: integer, description: At least so many acknowledged frames are missing. }
                        window_ms: { type: [integer, "null"], description: For so long nothing has come over. }
                        since_ms: { type: [integer, "null"], description: "The same as a moment, milliseconds since 1970." }
        "401": *refused
        "403": *refused
        "409": *refused
  /regions/{region}/failback:
    servers: *admin
    post:
      operationId: failRegionBack
      tags: [admin]
      summary: Let a region that was failed over serve again what lives there
      description: "Of a core of another region. Waits until the region has caught up; nothing is lost by it."
      security: *operators
      parameters:
        - name: region
          in: path
          required: true
          description: As the world file names it.
          schema: { type: string }
      responses:
        "200": *failed
        "401": *refused
        "403": *refused
        "409": *refused
  /reload:
    servers: *admin
    post:
      operationId: reloadNode
      tags: [admin]
      summary: Read its files again
      security: *operators
      responses:
        "200":
          description: All of it was taken.
          content: &reloaded
            application/json:
              schema:
                type: object
                required: [taken, refused]
                properties:
                  taken: { type: array, items: { type: string }, description: What holds from now on. }
                  refused: { type: array, items: { type: string }, description: "What stays as it was, with the reason and the cure." }
        "401": *refused
        "403": *refused
        "409":
          description: Something was refused.
          content: *reloaded
  /sessions/end:
    servers: *admin
    post:
      operationId: endSessions
      tags: [admin]
      summary: End the sessions of a tenant, or of one of its users, at this edge
      security: *operators
      parameters:
        - { name: tenant, in: query, required: true, schema: { type: string } }
        - { name: user, in: query, schema: { type: string } }
      responses:
        "200":
          description: They are closed with 4001.
          content:
            application/json:
              schema:
                type: object
                required: [sessions]
                properties:
                  sessions: { type: integer, description: How many there were. }
        "401": *refused
        "403": *refused
        "409": *refused
  /metrics:
    servers: *admin
    get:
      operationId: readMetrics
      tags: [admin]
      summary: Figures for Prometheus
      security: []
      responses:
        "200":
          description: All metrics of the process.
          content:
            text/plain:
              schema: { type: string }
  /console:
    servers: *admin
    get:
      operationId: findConsole
      tags: [admin]
      summary: The way to the console
      security: []
      responses:
        "307":
          description: "To `/console/`."
        default: *refused
  /console/:
    servers: *admin
    get:
      operationId: readConsole
      tags: [admin]
      summary: The page of the console
      security: []
      responses:
        "200":
          description: "The page."
          content:
            text/html:
              schema: { type: string }
        default: *refused
  /console/{file}:
    servers: *admin
    get:
      operationId: readConsoleFile
      tags: [admin]
      summary: A file of that page
      security: []
      parameters:
        - { name: file, in: path, required: true, schema: { type: string } }
      responses:
        "200":
          description: "The file."
        default: *refused
  /v1/mesh:
    servers: *admin
    get:
      operationId: readMesh
      tags: [admin]
      summary: The whole mesh
      security: []
      responses:
        "200":
          description: "docs/console.md lists the fields."
          content:
            application/json:
              schema: { type: object }
        default: *refused
  /v1/mesh/stream:
    servers: *admin
    get:
      operationId: watchMesh
      tags: [admin]
      summary: The whole mesh, live
      security: []
      responses:
        "200":
          description: "Events `snapshot`, `patch`, `event` and `order`."
          content:
            text/event-stream:
              schema: { type: string }
        default: *refused
  /v1/mesh/events:
    servers: *admin
    get:
      operationId: listMeshEvents
      tags: [admin]
      summary: What the nodes have seen and done
      security: []
      parameters:
        - { name: after, in: query, schema: { type: integer } }
        - { name: limit, in: query, schema: { type: integer } }
      responses:
        "200":
          description: "docs/console.md lists the fields."
          content:
            application/json:
              schema: { type: array, items: { type: object } }
        default: *refused
  /v1/mesh/history:
    servers: *admin
    get:
      operationId: readMeshHistory
      tags: [admin]
      summary: Figures of each second
      security: []
      parameters:
        - { name: window_s, in: query, schema: { type: integer } }
      responses:
        "200":
          description: "docs/console.md lists the fields."
          content:
            application/json:
              schema: { type: array, items: { type: object } }
        default: *refused
  /v1/mesh/latency:
    servers: *admin
    get:
      operationId: readMeshLatency
      tags: [admin]
      summary: Latency from edge regions to homes
      security: []
      responses:
        "200":
          description: "docs/console.md lists the fields."
          content:
            application/json:
              schema: { type: array, items: { type: object } }
        default: *refused
  /v1/orders/{id}:
    servers: *admin
    get:
      operationId: readOrder
      tags: [admin]
      summary: One order
      security: []
      parameters:
        - { name: id, in: path, required: true, schema: { type: integer } }
      responses:
        "200":
          description: "docs/console.md lists the fields."
          content:
            application/json:
              schema: { type: object }
        default: *refused
  /v1/orders:
    servers: *admin
    get:
      operationId: listOrders
      tags: [admin]
      summary: The orders that this console has taken
      security: []
      responses:
        "200":
          description: "docs/console.md lists the fields."
          content:
            application/json:
              schema: { type: array, items: { type: object } }
        default: *refused
    post:
      operationId: giveOrder
      tags: [admin]
      summary: Give an order, or ask what it would do
      security: *operators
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
                to: { type: string, description: A region. }
                accept_loss: { type: boolean }
                dry_run: { type: boolean }
                reason: { type: string, maxLength: 200, description: "Required, except in a dry run." }
      responses:
        "200": { description: "Of a dry run: `{plan}`. Nothing has changed." }
        "202": { description: "`{order}`. It is being carried out." }
        default: *refused
components:
  securitySchemes:
    identityToken:
      type: http
      scheme: bearer
      bearerFormat: JWT
      description: "Of the tenant's identity provider, or of `hearth token`. Claims: `iss`, `aud` = `hearth`, `sub` = the user, `tenant`, `exp`, `iat`, optional `device`. EdDSA, ES256 or RS256, pinned by the key."
    streamToken:
      type: http
      scheme: bearer
      bearerFormat: JWT
      description: Of `POST /v1/ws/token`.
    operatorToken:
      type: http
      scheme: bearer
      description: "What stands in the file that `[admin] token_file` of the node names."
  parameters:
    InviteCode:
      name: code
      in: path
      required: true
      schema: { type: string, minLength: 1, maxLength: 128 }
      example: inv_ceaacaacaabqaaicamcakbqhbaequcymbuha6
    AtLeastVer:
      name: at_least_ver
      in: query
      description: The last `ver` that the client knows. The answer is no older.
      schema: { type: integer, minimum: 0, maximum: 18446744073709551615 }
    Presence:
      name: presence
      in: query
      description: How others see this device; `online` when not given.
      schema: { type: string, enum: [online, away, dnd, invisible] }
    Device:
      name: device_id
      in: query
      description: The device, when the token names none.
      schema: { type: string, minLength: 1, maxLength: 128 }
    ConversationId:
      name: id
      in: path
      required: true
      schema: { $ref: "#/components/schemas/ConversationId" }
    UserId:
      name: user
      in: path
      required: true
      description: 1..128 bytes. One with a slash is written with `%2F`.
      schema: { type: string, minLength: 1, maxLength: 128, pattern: "^[A-Za-z0-9_@-][A-Za-z0-9._@-]*$" }
    Seq:
      name: seq
      in: path
      required: true
      description: Number of the message.
      schema: { type: integer, minimum: 1, maximum: 18446744073709551615 }
    Emoji:
      name: emoji
      in: path
      required: true
      description: 1..64 bytes of UTF-8 without control characters.
      schema: { type: string, minLength: 1, maxLength: 64, pattern: "^[^\\x00-\\x1f\\x7f-\\x9f/]+$" }
    ClientMsgId:
      name: client_msg_id
      in: query
      description: The caller's own name for the change. Repeated under one name it is one change.
      schema: { type: string, pattern: "^[A-Za-z0-9_-]{1,64}$" }
    Limit:
      name: limit
      in: query
      schema: { type: integer, minimum: 1, maximum: 200, default: 50 }
  responses:
    Ack:
      description: The change is durable at the class that the answer names.
      content:
        application/json:
          schema: { $ref: "#/components/schemas/AckPayload" }
    Problem:
      description: It was not done, or (`home_unavailable`) it is unknown whether it was.
      headers:
        Retry-After:
          description: Seconds; with 429 and 503.
          schema: { type: integer }
      content:
        application/problem+json:
          schema: { $ref: "#/components/schemas/Problem" }
  schemas:
    ConversationId:
      type: string
      pattern: ^cnv_[a-z2-7]{37}$
      description: Opaque to clients. Inside it stand kind, zone, durability class, birth region and birth shard.
      examples: [cnv_ceaacaacaabqaaicamcakbqhbaequcymbuha6]
    ConversationKind:
      type: string
      enum: [group, direct, user, people, channel, registry]
      description: "`user` is a user's own stream, `people` a tenant's directory; neither ever shows in an inbox."
    Durability:
      type: string
      enum: [region, multi-region]
      description: "`region`: a quorum inside the home datacenter. `multi-region`: a quorum across the zone's datacenters."
    Role:
      type: string
      enum: [member, admin, owner]
    PostPolicy:
      type: string
      enum: [all, admins]
      description: "Who posts. `all`: every member. `admins`: admins and owners."
    JoinPolicy:
      type: string
      enum: [invite, link]
      description: "Who makes invite links. `invite`: admins and owners. `link`: every member."
    ErrorCode:
      type: string
      description: For programs. `protocol.md` says what each means.
      enum:
        - bad_frame
        - unknown_type
        - too_large
        - unauthenticated
        - token_expired
        - forbidden
        - not_a_member
        - blocked
        - not_found
        - bad_request
        - rate_limited
        - quota_exceeded
        - client_msg_id_reused
        - invite_expired
        - invite_used_up
        - unsupported
        - conflict
        - resume_invalid
        - cursor_expired
        - home_unavailable
        - residency_denied
        - wrong_zone
        - draining
        - overloaded
        - internal
    StreamTokenRequest:
      type: object
      additionalProperties: false
      properties:
        device_id:
          type: [string, "null"]
          minLength: 1
          maxLength: 128
          # No control characters, none that turn the direction of text or break lines, no non-characters.
          pattern: &printable "^[^\\u0000-\\u001F\\u007F-\\u009F\\u061C\\u200E\\u200F\\u2028-\\u202E\\u2066-\\u2069\\uFDD0-\\uFDEF\\uFFFE\\uFFFF\U0001FFFE-\U0001FFFF\U0002FFFE-\U0002FFFF\U0003FFFE-\U0003FFFF\U0004FFFE-\U0004FFFF\U0005FFFE-\U0005FFFF\U0006FFFE-\U0006FFFF\U0007FFFE-\U0007FFFF\U0008FFFE-\U0008FFFF\U0009FFFE-\U0009FFFF\U000AFFFE-\U000AFFFF\U000BFFFE-\U000BFFFF\U000CFFFE-\U000CFFFF\U000DFFFE-\U000DFFFF\U000EFFFE-\U000EFFFF\U000FFFFE-\U000FFFFF\U0010FFFE-\U0010FFFF]+$"
          description: The device that the stream is for; 1..128 bytes. Without it, the device of the identity token, or one that the edge draws.
      examples:
        - device_id: phone-1
    StreamTokenResponse:
      type: object
      required: [token, expires_at_ms, url]
      properties:
        token: { type: string, description: The stream token. }
        expires_at_ms: { type: integer, description: Milliseconds since 1970. }
        url: { type: string, description: Where to open the stream. }
      examples:
        - token: eyJhbGciOiJFZERTQSJ9.e30.c2lnbmF0dXJl
          expires_at_ms: 1767225660000
          url: ws://127.0.0.1:8080/v1/stream
    OpenConversation:
      type: object
      additionalProperties: false
      required: [kind, user_id]
      properties:
        kind:
          $ref: "#/components/schemas/ConversationKind"
          description: Only `direct`.
        user_id: { type: string, minLength: 1, maxLength: 128, pattern: *printable, description: "The other, not oneself." }
      examples:
        - kind: direct
          user_id: bob
    CreateGroup:
      type: object
      additionalProperties: false
      required: [name]
      properties:
        name: { type: string, minLength: 1, maxLength: 256, pattern: *printable, description: 1..256 bytes. }
        members:
          type: array
          items: &user { type: string, minLength: 1, maxLength: 128, pattern: *printable }
          maxItems: 1000
          description: Users besides the caller. May be empty.
        kind:
          anyOf:
            - $ref: "#/components/schemas/ConversationKind"
            - type: "null"
          enum: [group, channel, null]
          description: A group (also when absent) has up to 10,000 members. A channel has up to 1,000,000, who do not see each other.
        home_region: { type: [string, "null"], description: By name. When absent, the nearest region in the tenant's zone. }
        durability:
          anyOf:
            - $ref: "#/components/schemas/Durability"
            - type: "null"
          description: When absent, the tenant's class.
      examples:
        - name: lighthouse keepers
          members: [bob, carol]
          kind: group
          home_region: us-east
          durability: multi-region
    ChangeMembers:
      type: object
      additionalProperties: false
      properties:
        add: { type: array, items: *user, description: Come in as members. }
        remove: { type: array, items: *user, description: Go out. }
        roles:
          type: object
          propertyNames: *user
          additionalProperties: { $ref: "#/components/schemas/Role" }
          description: Users who get this role.
      examples:
        - add: [dave]
          remove: [bob]
          roles: { carol: admin }
    PostMessage:
      type: object
      additionalProperties: false
      required: [conversation_id, client_msg_id, body]
      properties:
        conversation_id: { type: string, pattern: "^cnv_[a-z2-7]{37}$", description: Where. }
        client_msg_id:
          type: string
          pattern: ^[A-Za-z0-9_-]{1,64}$
          description: The sender's own name for the message. Remembered 30 days.
        body: { type: string, maxLength: 16384, description: Up to 16384 bytes of UTF-8. Empty only with attachments. }
        reply_to: { type: [integer, "null"], minimum: 1, maximum: 18446744073709551615, description: The seq that it replies to. }
        thread: { type: [integer, "null"], minimum: 1, maximum: 18446744073709551615, description: The seq that started its thread. }
        mentions: { type: array, items: *user, maxItems: 64, description: Users who are meant. }
        meta: { description: "Any JSON of the sender's own, up to 4096 bytes." }
        attachments: { type: array, items: { $ref: "#/components/schemas/AttachmentPayload" }, maxItems: 10, description: Ready files that the sender may read. }
      examples:
        - conversation_id: cnv_ceaacaacaabqaaicamcakbqhbaequcymbuha6
          client_msg_id: a-1
          body: The lamp is lit.
          mentions: [bob]
          meta: { mood: calm }
    AckPayload:
      type: object
      required: [seq, epoch, ts_ms, durability, duplicate]
      properties:
        message_id: { type: string, description: "Of a new message, the same for every retry." }
        seq: { type: integer, description: Number of the message in its conversation, dense from 1. }
        ver: { type: integer, description: "Number of the change in its conversation, dense from 1. Absent where an older node decided it." }
        epoch: { type: integer, description: The term in which it was committed. Never falls within a conversation. }
        ts_ms: { type: integer, description: "When it was ordered, milliseconds since 1970." }
        durability:
          $ref: "#/components/schemas/Durability"
          description: How far the message is durable now.
        duplicate: { type: boolean, description: An earlier send with this client_msg_id counted. }
      examples:
        - message_id: msg_4nqhvh6bgzr6kzv2e5nqc6x3aa
          seq: 42
          ver: 45
          epoch: 3
          ts_ms: 1767225600123
          durability: multi-region
          duplicate: false
    MessagePayload:
      type: object
      required: [message_id, seq, ver, epoch, sender, device_id, ts_ms, body]
      properties:
        message_id: { type: string, description: The same for every retry. }
        seq: { type: integer, description: Number of the message in its conversation, dense from 1. }
        ver: { type: integer, description: "Number of the change in its conversation, dense from 1. Changes of members count too." }
        epoch: { type: integer, description: The term in which it was committed. Never falls within a conversation. }
        sender: { type: string, description: The user. }
        bot: { type: boolean, description: The sender is a bot or an incoming webhook. No user can forge it. }
        username: { type: string, description: The name under which a hook posted it. }
        device_id: { type: string, description: From which device; empty when the sender's token named none. }
        ts_ms: { type: integer, description: "When it was ordered, milliseconds since 1970." }
        body: { type: string, description: The text; empty when there is a body_kind. }
        body_kind: { type: string, description: "Why there is no text: sealed, opaque or unknown." }
        client_msg_id: { type: string, description: The sender's own name for it. }
        reply_to: { type: integer, description: The seq that it replies to. }
        thread: { type: integer, description: The seq that started its thread. }
        mentions: { type: array, items: { type: string }, description: Users who are meant. }
        meta: { description: "The sender's own JSON, byte for byte." }
        attachments: { type: array, items: { $ref: "#/components/schemas/AttachmentPayload" }, maxItems: 10, description: Its files. }
        recovered: { type: boolean, description: "Appended again, with a new seq, after the loss and return of a region." }
        edited_ts_ms: { type: integer, description: "When it was last edited, milliseconds since 1970." }
        deleted: { type: boolean, description: "It was deleted: it has no content any more." }
        deleted_by: { type: string, description: Who deleted it. }
        reactions: { type: array, items: { $ref: "#/components/schemas/ReactionEntry" }, description: In history only. }
        thread_replies: { type: integer, description: Replies in the thread that it started. In history only. }
        thread_last_seq: { type: integer, description: The last of them. In history only. }
      examples:
        - message_id: msg_4nqhvh6bgzr6kzv2e5nqc6x3aa
          seq: 42
          ver: 45
          epoch: 3
          sender: alice
          device_id: phone-1
          ts_ms: 1767225600123
          body: The lamp is lit.
          mentions: [bob]
    ReactionEntry:
      type: object
      required: [emoji, count, me]
      properties:
        emoji: { type: string }
        count: { type: integer, description: Users who react so. }
        me: { type: boolean, description: The caller is one of them. }
      examples:
        - { emoji: "👍", count: 2, me: true }
    EditMessage:
      type: object
      additionalProperties: false
      required: [client_msg_id, body]
      properties:
        client_msg_id: { type: string, pattern: "^[A-Za-z0-9_-]{1,64}$", description: The caller's own name for the edit. }
        body: { type: string, minLength: 1, maxLength: 16384, description: "What it says from now on: 1..16384 bytes of UTF-8." }
        mentions: { type: array, items: *user, maxItems: 64, description: Users who are meant from now on. }
        meta: { description: "Any JSON of the sender's own, up to 4096 bytes." }
      examples:
        - { client_msg_id: b-4, body: "Ship passed the cape at dawn." }
    GroupPayload:
      type: object
      description: A conversation of any kind, as its members see it.
      required: [conversation_id, kind, name, zone, home_region, acting_region, durability, epoch, head_seq, member_count, members, topic, avatar_media_id, post_policy, join_policy, pins]
      properties:
        conversation_id: { $ref: "#/components/schemas/ConversationId" }
        kind: { $ref: "#/components/schemas/ConversationKind" }
        name: { type: [string, "null"], description: Null for a direct conversation. }
        zone: { type: string, description: The residency zone in which it rests. }
        home_region: { type: string, description: Where it lives. }
        acting_region: { type: string, description: Where it is served now. }
        durability: { $ref: "#/components/schemas/Durability" }
        epoch: { type: integer, description: Of the last change. }
        head_seq: { type: integer, description: Number of the last message; 0 when there is none. }
        member_count: { type: integer, description: All its members. }
        members: { type: array, items: { $ref: "#/components/schemas/MemberPayload" }, description: A page of them. }
        members_next: { type: string, description: "Ask with `members_after` for more. Absent on the last page." }
        topic: { type: [string, "null"], description: "What it is about; null: nothing is said." }
        avatar_media_id: { type: [string, "null"], description: "Its picture; null: none." }
        post_policy: { $ref: "#/components/schemas/PostPolicy" }
        join_policy: { $ref: "#/components/schemas/JoinPolicy" }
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
          head_seq: 42
          member_count: 2
          members:
            - { user_id: alice, role: owner, joined_seq: 1 }
            - { user_id: bob, role: member, joined_seq: 1 }
          topic: who lights the lamp
          avatar_media_id: null
          post_policy: all
          join_policy: invite
          pins: [7]
    SettingsPayload:
      type: object
      description: What the members of a conversation agree on. Part of others.
      required: [topic, avatar_media_id, post_policy, join_policy, pins]
      properties:
        topic: { type: [string, "null"], description: "What it is about; null: nothing is said." }
        avatar_media_id: { type: [string, "null"], description: "Its picture; null: none." }
        post_policy: { $ref: "#/components/schemas/PostPolicy" }
        join_policy: { $ref: "#/components/schemas/JoinPolicy" }
        pins: { type: array, items: { type: integer }, description: "Pinned messages, the one pinned last at the end." }
      examples:
        - { topic: who lights the lamp, avatar_media_id: null, post_policy: all, join_policy: invite, pins: [7] }
    ChangeSettings:
      type: object
      additionalProperties: false
      description: What is left out stays.
      properties:
        name: { type: [string, "null"], minLength: 1, maxLength: 256 }
        topic: { type: [string, "null"], maxLength: 1024, description: "What it is about; empty: nothing is said." }
        avatar_media_id: { type: [string, "null"], pattern: "^[A-Za-z0-9_-]{0,64}$", description: "Its picture; empty: none." }
        post_policy: { anyOf: [{ $ref: "#/components/schemas/PostPolicy" }, { type: "null" }] }
        join_policy: { anyOf: [{ $ref: "#/components/schemas/JoinPolicy" }, { type: "null" }] }
      examples:
        - { topic: who lights the lamp, post_policy: admins }
    CreateInvite:
      type: object
      additionalProperties: false
      properties:
        max_uses: { type: [integer, "null"], minimum: 1, maximum: 4294967295, description: "So many users may join by it; when absent, any number." }
        ttl_s: { type: [integer, "null"], minimum: 1, maximum: 31536000, description: "It lasts so long; when absent, a week." }
      examples:
        - { max_uses: 5, ttl_s: 86400 }
    InviteResponse:
      type: object
      required: [code, url, expires_at_ms]
      properties:
        code: { type: string, description: "A secret: it is shown once." }
        url: { type: string, description: Where to post it. }
        expires_at_ms: { type: integer }
      examples:
        - code: inv_ceaacaacaabqaaicamcakbqhbaequcymbuha6
          url: http://127.0.0.1:8080/v1/invites/inv_ceaacaacaabqaaicamcakbqhbaequcymbuha6
          expires_at_ms: 1767312000000
    MemberPayload:
      type: object
      required: [user_id, role, joined_seq]
      properties:
        user_id: { type: string }
        role: { $ref: "#/components/schemas/Role" }
        joined_seq: { type: integer, description: The first seq that counts as unread for this member. }
      examples:
        - { user_id: alice, role: owner, joined_seq: 1 }
    HistoryResponse:
      type: object
      required: [messages, head_seq, ver, has_more]
      properties:
        messages: { type: array, items: { $ref: "#/components/schemas/MessagePayload" }, description: Oldest first. }
        head_seq: { type: integer, description: Number of the conversation's last message. }
        ver: { type: integer, description: "Number of the conversation's last change: the page shows the messages as of then." }
        has_more: { type: boolean, description: There is more in the direction of the page. }
      examples:
        - messages: []
          head_seq: 0
          ver: 1
          has_more: false
    ReceiptsResponse:
      type: object
      required: [members]
      properties:
        members: { type: array, items: { $ref: "#/components/schemas/ReceiptsEntry" } }
        read_count: { type: integer, description: "Members who have read the message that was asked about with `seq`." }
      examples:
        - members: []
          read_count: 0
    ReceiptsEntry:
      type: object
      required: [user_id, delivered_seq, devices]
      properties:
        user_id: { type: string }
        read_seq: { type: integer, description: All up to it is read; own messages count. Absent where the caller is not shown it. }
        delivered_seq: { type: integer, description: All up to it has reached one of their devices. }
        devices: { type: array, items: { $ref: "#/components/schemas/DeviceReceipt" }, description: Those with a name of their own. }
      examples:
        - { user_id: bob, read_seq: 40, delivered_seq: 41, devices: [{ device_id: phone-1, delivered_seq: 41 }] }
    DeviceReceipt:
      type: object
      required: [device_id, delivered_seq]
      properties:
        device_id: { type: string }
        delivered_seq: { type: integer, description: All up to it has reached the device. }
      examples:
        - { device_id: phone-1, delivered_seq: 41 }
    ChangesResponse:
      type: object
      required: [changes, ver, has_more]
      properties:
        changes: { type: array, items: {}, description: "Frames, as a stream has them (`asyncapi.yaml`)." }
        ver: { type: integer, description: "Number of the last change that is covered: go on after it." }
        has_more: { type: boolean, description: There are more. }
      examples:
        - { changes: [], ver: 5, has_more: false }
    InboxResponse:
      type: object
      required: [conversations, next]
      properties:
        conversations: { type: array, items: { $ref: "#/components/schemas/InboxEntry" } }
        next: { type: [string, "null"], description: "The `cursor` of the next page; null on the last." }
      examples:
        - conversations: []
          next: null
    ConfigResponse:
      type: object
      required: [region, edges, dev_login, issuers, features]
      properties:
        region: { type: string, description: The region of the edge that answers. }
        edges: { type: array, items: { $ref: "#/components/schemas/EdgeEntry" } }
        dev_login: { type: boolean, description: Whether `POST /v1/dev/token` gives tokens. }
        issuers: { type: array, items: { $ref: "#/components/schemas/IssuerEntry" }, description: Where users sign in. }
        features: { type: array, items: { type: string }, description: What the mesh can do now beside messages. }
      examples:
        - region: eu-west
          edges: [{ region: eu-west, url: "https://eu.chat.example" }]
          dev_login: false
          issuers: []
          features: [edits, reactions, typing, receipts, threads, pins, invites, profiles, blocks, presence, resume, channels]
    IssuerEntry:
      type: object
      required: [name, issuer, client_id, scopes, resource]
      properties:
        name: { type: string, description: Of its tenant. }
        issuer: { type: string, description: The `iss` of its tokens. }
        client_id: { type: string, description: A client without a secret. }
        scopes: { type: array, items: { type: string } }
        resource: { type: [string, "null"], description: The resource indicator (RFC 8707). }
      examples:
        - { name: acme, issuer: "https://id.acme.example", client_id: hearth-web, scopes: [openid], resource: "https://chat.example" }
    EdgeEntry:
      type: object
      required: [region, url]
      properties:
        region: { type: string }
        url: { type: string, description: Without a slash at the end. }
      examples:
        - region: eu-west
          url: https://eu.chat.example
    DevTokenRequest:
      type: object
      additionalProperties: false
      required: [user]
      properties:
        user: { type: string, minLength: 1, maxLength: 128, pattern: *printable }
        tenant: { type: [string, "null"], description: The first tenant of the world when not given. }
        roles: { type: array, items: { type: string }, description: "Their roles in the tenant, such as `tenant_admin` and `moderator`." }
      examples:
        - user: alice
          tenant: demo
    DevTokenResponse:
      type: object
      required: [token, expires_at_ms]
      properties:
        token: { type: string, description: An identity token. }
        expires_at_ms: { type: integer, description: Milliseconds since 1970; an hour from now. }
      examples:
        - token: eyJhbGciOiJFZERTQSJ9.eyJzdWIiOiJhbGljZSJ9.c2ln
          expires_at_ms: 1767229200000
    DevicesResponse:
      type: object
      required: [devices]
      properties:
        devices: { type: array, items: { $ref: "#/components/schemas/DeviceView" } }
      examples:
        - devices: [{ device_id: phone-1, last_seen_ms: 1760000000000, region: eu-west }]
    DeviceView:
      type: object
      required: [device_id, last_seen_ms, region]
      properties:
        device_id: { type: string }
        last_seen_ms: { type: integer, description: "When a session of it was open, milliseconds since 1970; up to half a minute old while one is." }
        region: { type: string, description: Where. }
      examples:
        - { device_id: phone-1, last_seen_ms: 1760000000000, region: eu-west }
    PollResponse:
      type: object
      required: [events, cursor]
      properties:
        events: { type: array, items: { description: "A frame, as on the stream." } }
        cursor: { type: string, description: "The `cursor` of the next request, at any edge." }
      examples:
        - events: []
          cursor: gq3kZ7i4G6m2B5d7
    LimitsResponse:
      type: object
      required: [sends_per_second, sends_burst, conversations_per_minute, conversations_burst, members_added_per_hour, requests_per_minute, frames_per_second, sessions_per_device_type, conversations_per_user, group_members, members_per_change, frame_bytes, body_bytes, http_body_bytes]
      properties:
        sends_per_second: { type: integer, description: Messages a second. }
        sends_burst: { type: integer, description: Messages at once. }
        conversations_per_minute: { type: integer, description: New conversations a minute. }
        conversations_burst: { type: integer, description: New conversations at once. }
        members_added_per_hour: { type: integer, description: "Users added to conversations, an hour." }
        requests_per_minute: { type: integer, description: HTTP requests a minute. }
        frames_per_second: { type: integer, description: Frames other than messages a second. }
        sessions_per_device_type: { type: integer, description: Sessions from devices of one type. }
        conversations_per_user: { type: integer, description: Conversations that the user may be in when they open another. }
        group_members: { type: integer, description: Members of a group. }
        members_per_change: { type: integer, description: Users named by one change of members. }
        frame_bytes: { type: integer, description: Largest text frame from a client. }
        body_bytes: { type: integer, description: Largest body of a message. }
        http_body_bytes: { type: integer, description: Largest request body. }
      examples:
        - sends_per_second: 20
          sends_burst: 60
          conversations_per_minute: 5
          conversations_burst: 50
          members_added_per_hour: 10000
          requests_per_minute: 600
          frames_per_second: 50
          sessions_per_device_type: 10
          conversations_per_user: 10000
          group_members: 10000
          members_per_change: 1000
          frame_bytes: 65536
          body_bytes: 16384
          http_body_bytes: 262144
    InboxEntry:
      type: object
      required: [conversation_id, kind, name, head_seq, read_seq, unread, last_ts_ms, mentions, settings]
      properties:
        conversation_id: { $ref: "#/components/schemas/ConversationId" }
        kind: { $ref: "#/components/schemas/ConversationKind" }
        name: { type: [string, "null"], description: Null for a direct conversation. }
        head_seq: { type: integer, description: Number of its last message. }
        read_seq: { type: integer, description: Everything up to it is read. }
        unread: { type: integer, description: "`head_seq` less what is read or was there before the user joined." }
        last_ts_ms: { type: integer, description: "When it was last active, milliseconds since 1970: its last message was ordered or, if that was later, the user joined." }
        mentions: { type: integer, description: "Unread messages that mention the user, at most 50." }
        last: { $ref: "#/components/schemas/LastEntry" }
        counterpart: { type: string, description: The other user of a direct conversation. }
        settings: { $ref: "#/components/schemas/ConversationSettingsPayload" }
      examples:
        - conversation_id: cnv_ceaacaacaabqaaicamcakbqhbaequcymbuha6
          kind: group
          name: lighthouse keepers
          head_seq: 42
          read_seq: 40
          unread: 2
          last_ts_ms: 1767225600123
          mentions: 1
          last: { seq: 42, sender: bob, preview: "Fog from the west, @alice", ts_ms: 1767225600123 }
          settings: { muted_until_ms: null, notify: all, archived: false, pinned: true }
    LastEntry:
      type: object
      description: A conversation's last message. Absent when nothing was ever sent.
      required: [seq, sender, preview, ts_ms]
      properties:
        seq: { type: integer, description: Its number. }
        sender: { type: string, description: Who sent it. }
        preview: { type: string, description: "Its first 120 characters; empty when it is deleted, or no text that a server can read." }
        ts_ms: { type: integer, description: "When it was ordered, milliseconds since 1970." }
      examples:
        - { seq: 42, sender: bob, preview: "Fog from the west, @alice", ts_ms: 1767225600123 }
    Notify:
      type: string
      enum: [all, mentions, none]
    PushPreview:
      type: string
      enum: [none, sender, full]
    UserPayload:
      type: object
      required: [user_id, display_name, avatar_media_id, status_text]
      properties:
        user_id: { type: string, description: Who. }
        display_name: { type: [string, "null"], description: "What they want to be called; null: they have not said." }
        avatar_media_id: { type: [string, "null"], description: Their picture. }
        status_text: { type: [string, "null"], description: A line of their own. }
        bot: { type: boolean, description: It is a bot or an incoming webhook. }
      examples:
        - &alice { user_id: alice, display_name: Alice Moreau, avatar_media_id: null, status_text: On watch }
    MePayload:
      type: object
      required: [user_id, display_name, avatar_media_id, status_text, settings]
      properties:
        user_id: { type: string, description: Who. }
        display_name: { type: [string, "null"], description: "What they want to be called; null: they have not said." }
        avatar_media_id: { type: [string, "null"], description: Their picture. }
        status_text: { type: [string, "null"], description: A line of their own. }
        bot: { type: boolean, description: It is a bot or an incoming webhook. }
        settings: { $ref: "#/components/schemas/UserSettingsPayload" }
      examples:
        - { user_id: alice, display_name: Alice Moreau, avatar_media_id: null, status_text: On watch, settings: { read_receipts: true, show_last_seen: false, push_preview: sender } }
    UserSettingsPayload:
      type: object
      required: [read_receipts, show_last_seen, push_preview]
      properties:
        read_receipts: { type: boolean, description: "Others see what they have read, and they see what others have read." }
        show_last_seen: { type: boolean, description: Others see when they were last there. }
        push_preview: { $ref: "#/components/schemas/PushPreview" }
      examples:
        - { read_receipts: true, show_last_seen: false, push_preview: sender }
    PatchMe:
      type: object
      additionalProperties: false
      properties:
        display_name: { type: [string, "null"], maxLength: 128, pattern: &printable_or_empty "^[^\\u0000-\\u001F\\u007F-\\u009F\\u061C\\u200E\\u200F\\u2028-\\u202E\\u2066-\\u2069\\uFDD0-\\uFDEF\\uFFFE\\uFFFF\U0001FFFE-\U0001FFFF\U0002FFFE-\U0002FFFF\U0003FFFE-\U0003FFFF\U0004FFFE-\U0004FFFF\U0005FFFE-\U0005FFFF\U0006FFFE-\U0006FFFF\U0007FFFE-\U0007FFFF\U0008FFFE-\U0008FFFF\U0009FFFE-\U0009FFFF\U000AFFFE-\U000AFFFF\U000BFFFE-\U000BFFFF\U000CFFFE-\U000CFFFF\U000DFFFE-\U000DFFFF\U000EFFFE-\U000EFFFF\U000FFFFE-\U000FFFFF\U0010FFFE-\U0010FFFF]*$", description: At most 128 bytes; no control characters and none that turn the direction of text. }
        avatar_media_id: { type: [string, "null"], pattern: "^[A-Za-z0-9_-]{0,64}$" }
        status_text: { type: [string, "null"], maxLength: 512, pattern: *printable_or_empty, description: At most 512 bytes. }
        settings:
          anyOf:
            - $ref: "#/components/schemas/PatchUserSettings"
            - type: "null"
      examples:
        - { display_name: Alice Moreau, status_text: null }
    PatchUserSettings:
      type: object
      additionalProperties: false
      properties:
        read_receipts: { type: [boolean, "null"] }
        show_last_seen: { type: [boolean, "null"] }
        push_preview:
          anyOf:
            - $ref: "#/components/schemas/PushPreview"
            - type: "null"
      examples:
        - { show_last_seen: false }
    UsersResponse:
      type: object
      required: [users]
      properties:
        users: { type: array, items: { $ref: "#/components/schemas/UserPayload" } }
      examples:
        - users: [*alice]
    BlocksResponse:
      type: object
      required: [user_ids]
      properties:
        user_ids: { type: array, items: { type: string }, description: In the order of ids. }
      examples:
        - user_ids: [mallory]
    ConversationSettingsPayload:
      type: object
      description: What a user wants of a conversation; it concerns nobody else.
      required: [muted_until_ms, notify, archived, pinned]
      properties:
        muted_until_ms: { type: [integer, "null"], description: "No notifications before, milliseconds since 1970; null: not muted." }
        notify: { $ref: "#/components/schemas/Notify" }
        archived: { type: boolean, description: Put away. }
        pinned: { type: boolean, description: It stands before all that are not. }
      examples:
        - { muted_until_ms: 1767312000000, notify: mentions, archived: false, pinned: true }
    PatchConversationSettings:
      type: object
      additionalProperties: false
      properties:
        muted_until_ms: { type: [integer, "null"], minimum: 0, maximum: 18446744073709551615, description: "Null or 0: not muted." }
        notify:
          anyOf:
            - $ref: "#/components/schemas/Notify"
            - type: "null"
        archived: { type: [boolean, "null"] }
        pinned: { type: [boolean, "null"] }
      examples:
        - { pinned: true }
    Problem:
      type: object
      description: RFC 9457.
      required: [type, title, status, code, detail]
      properties:
        type: { type: string, description: "Always `about:blank`: the code says it all." }
        title: { type: string, description: For people; what the code means. }
        status: { type: integer, description: As in the status line. }
        code: { $ref: "#/components/schemas/ErrorCode" }
        detail: { type: string, description: For people; this case. }
        retry_after_ms: { type: integer, description: When it may be worth trying again. }
        alternatives: { type: array, items: { type: string }, description: "With `wrong_zone` and `draining`: URLs of edges to go to." }
      examples:
        - type: about:blank
          title: Wrong zone
          status: 421
          code: wrong_zone
          detail: this edge may not serve the tenant's zone
          alternatives: ["http://127.0.0.1:8081"]
    # push
    # search
    SearchResponse:
      x-service: search
      type: object
      required: [hits, next, complete]
      properties:
        hits: { type: array, items: { $ref: "#/components/schemas/SearchHit" } }
        next: { type: [string, "null"], description: The cursor of the next page; null on the last. }
        complete: { type: boolean, description: False when hits may be missing. }
      examples:
        - { hits: [], next: null, complete: true }
    SearchHit:
      x-service: search
      type: object
      required: [conversation_id, seq, sender, ts_ms, snippet, highlights]
      properties:
        conversation_id: { $ref: "#/components/schemas/ConversationId" }
        seq: { type: integer, minimum: 1 }
        sender: { type: string }
        ts_ms: { type: integer, description: When the message was sent. }
        snippet: { type: string, description: At most 200 characters of the message as plain text. }
        highlights:
          type: array
          description: Start and exclusive end of each match in UTF-16 code units of the snippet. Ascending and without overlap.
          items: { type: array, items: { type: integer, minimum: 0 }, minItems: 2, maxItems: 2 }
      examples:
        - { conversation_id: cnv_ceaacaacaabqaaicamcakbqhbaequcymbuha6, seq: 42, sender: bob, ts_ms: 1767225600123, snippet: Fog from the west, highlights: [[0, 3]] }
    # media
    AttachmentPayload:
      type: object
      description: In a send only `media_id` counts. A delivered message has name, type and size too, and never a URL.
      required: [media_id]
      properties:
        media_id: { type: string, minLength: 1, maxLength: 64 }
        name: { type: string, description: As its uploader gave it. }
        content_type: { type: string, description: Detected from the content. }
        bytes: { type: integer, minimum: 0, description: The size of the download. }
        width: { type: integer, minimum: 0, description: "Of an image, pixels." }
        height: { type: integer, minimum: 0, description: "Of an image, pixels." }
      examples:
        - { media_id: med_0001514c7be1a09d44c2f6e83b5d1907, name: lamp.jpg, content_type: image/jpeg, bytes: 48213, width: 800, height: 600 }
    CreateMedia:
      type: object
      additionalProperties: false
      required: [name, content_type, bytes]
      properties:
        name: { type: string, minLength: 1, maxLength: 255, description: "1..255 bytes, without control characters." }
        content_type: { type: string, maxLength: 255, description: A hint. The content decides. }
        bytes: { type: integer, minimum: 1, description: The exact size. At most 1 GiB by default. }
        sha256: { type: [string, "null"], pattern: "^[0-9a-fA-F]{64}$", description: Other content is rejected. }
        part_bytes: { type: [integer, "null"], minimum: 65536, description: Asks for parts of at least this size. Files over 64 MiB always get parts. }
      examples:
        - { name: lamp.jpg, content_type: image/jpeg, bytes: 48213 }
    UploadResponse:
      type: object
      required: [media_id, upload]
      properties:
        media_id: { type: string }
        upload: { $ref: "#/components/schemas/Upload" }
      examples:
        - media_id: med_0001514c7be1a09d44c2f6e83b5d1907
          upload: &upload { method: PUT, url: "https://edge.example.org/v1/blobs/TICKET", headers: {}, expires_at_ms: 1767225900000 }
    Upload:
      type: object
      required: [method, url, headers, expires_at_ms]
      properties:
        method: { type: string, description: PUT. }
        url: { type: string, description: "For the whole file. Signed: it takes no token." }
        headers: { type: object, additionalProperties: { type: string }, description: Each request carries them. }
        expires_at_ms: { type: integer, description: When the URLs expire. }
        parts: { type: array, items: { $ref: "#/components/schemas/UploadPart" }, description: "All parts, in order. Absent for a small file." }
      examples: [*upload]
    UploadPart:
      type: object
      required: [offset, bytes, url, uploaded]
      properties:
        offset: { type: integer, description: Of its first byte in the file. }
        bytes: { type: integer, description: Its exact size. }
        url: { type: string, description: "Signed: it takes no token." }
        uploaded: { type: boolean, description: "It has arrived whole, so a resumed upload skips it." }
      examples:
        - { offset: 0, bytes: 8388608, url: "https://edge.example.org/v1/blobs/TICKET", uploaded: false }
    MediaState:
      type: string
      enum: [uploading, scanning, ready, rejected]
    MediaPayload:
      type: object
      required: [media_id, state, name, content_type, bytes]
      properties:
        media_id: { type: string }
        state: { $ref: "#/components/schemas/MediaState" }
        name: { type: string, description: As its uploader gave it. }
        content_type: { type: string, description: "Once ready: detected from the content." }
        bytes: { type: integer, description: "Once ready: the size of the download." }
        sha256: { type: string, description: "Of the download, in hex." }
        width: { type: integer, description: "Of an image, pixels." }
        height: { type: integer, description: "Of an image, pixels." }
        url: { type: string, description: "Once ready. Signed: it takes no token." }
        thumbnail_url: { type: string, description: Of an image. At most 480 pixels on each side. }
        expires_at_ms: { type: integer, description: When the URLs expire. }
        reason: { type: string, description: "Why it was rejected: size_mismatch, sha256_mismatch, type_denied, image_too_large or scanner." }
      examples:
        - { media_id: med_0001514c7be1a09d44c2f6e83b5d1907, state: scanning, name: lamp.jpg, content_type: image/jpeg, bytes: 48213 }
    # hooks
    Named:
      x-service: hooks
      type: object
      additionalProperties: false
      properties:
        name: { type: [string, "null"], minLength: 1, maxLength: 128, description: "A hook's default `username`, or a bot's display name." }
      examples:
        - { name: CI }
    Hook:
      x-service: hooks
      type: object
      required: [hook_id, user_id, name, created_by, created_ms]
      properties:
        hook_id: { type: string }
        user_id: { type: string, description: The `sender` of its messages. }
        name: { type: [string, "null"] }
        url: { type: string, description: Only when it is made. }
        created_by: { type: string }
        created_ms: { type: integer }
      examples:
        - &hook { hook_id: fe71e094a1c22f66, user_id: "hook:fe71e094a1c22f66", name: CI, created_by: alice, created_ms: 1767225600123 }
    HookList:
      x-service: hooks
      type: object
      required: [hooks]
      properties:
        hooks: { type: array, items: { $ref: "#/components/schemas/Hook" } }
      examples:
        - { hooks: [*hook] }
    HookPost:
      x-service: hooks
      type: object
      description: Without `body` it is read as Slack's or Discord's message.
      properties:
        body: { type: string }
        text: { type: string }
        client_msg_id: { type: string }
        username: { type: string }
      examples:
        - { body: Build 7 passed., client_msg_id: build-7 }
    WebhookEvent:
      type: string
      enum: [message.new, message.edited, message.deleted, reaction, conversation.updated]
    CreateSubscription:
      x-service: hooks
      type: object
      additionalProperties: false
      required: [url, events]
      properties:
        url: { type: string, maxLength: 2048 }
        events: { type: array, minItems: 1, items: { $ref: "#/components/schemas/WebhookEvent" } }
        conversation_id: { type: [string, "null"], description: Left out for the whole tenant. }
      examples:
        - { url: "https://bot.example/events", events: [message.new] }
    Subscription:
      x-service: hooks
      type: object
      required: [subscription_id, url, events, conversation_id, state, created_by, created_ms]
      properties:
        subscription_id: { type: string }
        url: { type: string }
        events: { type: array, items: { $ref: "#/components/schemas/WebhookEvent" } }
        conversation_id: { type: [string, "null"] }
        state: { type: string, enum: [active, gone, left], description: "`gone`: the receiver answered 410. `left`: its maker left the conversation." }
        secret: { type: string, description: Only when it is made. }
        created_by: { type: string }
        created_ms: { type: integer }
      examples:
        - &subscription { subscription_id: sub_5d0c7a91e3b24f6a8c1d9e07, url: "https://bot.example/events", events: [message.new], conversation_id: null, state: active, created_by: alice, created_ms: 1767225600123 }
    SubscriptionList:
      x-service: hooks
      type: object
      required: [subscriptions]
      properties:
        subscriptions: { type: array, items: { $ref: "#/components/schemas/Subscription" } }
      examples:
        - { subscriptions: [*subscription] }
    SubscriptionTest:
      x-service: hooks
      type: object
      required: [delivered, status, error]
      properties:
        delivered: { type: boolean }
        status: { type: [integer, "null"], description: The receiver's HTTP status. }
        error: { type: [string, "null"], description: "`status`, `unreachable` or `address_forbidden`." }
      examples:
        - { delivered: true, status: 204, error: null }
    DeadLetter:
      x-service: hooks
      type: object
      required: [conversation_id, from_ver, to_ver, failed_ms, status, error]
      properties:
        conversation_id: { type: string }
        from_ver: { type: integer, description: The first event that was given up. }
        to_ver: { type: integer, description: The last one. }
        failed_ms: { type: integer }
        status: { type: [integer, "null"], description: As in a test. }
        error: { type: string, description: As in a test. }
      examples:
        - &letter { conversation_id: cnv_daaacaabaabsnmvetfo2ennx3aznrgopi4bcw, from_ver: 7, to_ver: 9, failed_ms: 1767312000123, status: 500, error: status }
    DeadLetterList:
      x-service: hooks
      type: object
      required: [dead_letters]
      properties:
        dead_letters: { type: array, items: { $ref: "#/components/schemas/DeadLetter" } }
      examples:
        - { dead_letters: [*letter] }
    Bot:
      x-service: hooks
      type: object
      required: [user_id, name, created_by, created_ms]
      properties:
        user_id: { type: string }
        name: { type: [string, "null"] }
        token: { type: string, description: Only when it is made. }
        created_by: { type: string }
        created_ms: { type: integer }
      examples:
        - &bot { user_id: "bot:55ccc0756b6b64e8", name: Echo, created_by: alice, created_ms: 1767225600123 }
    BotList:
      x-service: hooks
      type: object
      required: [bots]
      properties:
        bots: { type: array, items: { $ref: "#/components/schemas/Bot" } }
      examples:
        - { bots: [*bot] }
    # moderation
    CreateReport:
      x-service: moderation
      type: object
      additionalProperties: false
      required: [conversation_id, seq, reason]
      properties:
        conversation_id: { $ref: "#/components/schemas/ConversationId" }
        seq: { type: integer, minimum: 1, maximum: 18446744073709551615 }
        reason: { type: string, minLength: 1, maxLength: 256, description: One line of at most 256 bytes. }
        note: { type: [string, "null"], maxLength: 2048 }
      examples:
        - { conversation_id: cnv_ceaacaacaabqaaicamcakbqhbaequcymbuha6, seq: 7, reason: harassment }
    ReportCreated:
      x-service: moderation
      type: object
      required: [report_id]
      properties:
        report_id: { type: string }
      examples:
        - { report_id: 0-fe5a1c2b3d4e9f86d081884c7d659a2f }
    ResolveReport:
      x-service: moderation
      type: object
      additionalProperties: false
      required: [action]
      properties:
        action: { type: string, enum: [dismiss, delete_message, suspend_user, release] }
        reason: { type: [string, "null"], maxLength: 256, description: The suspended user sees it. }
        duration_s: { type: [integer, "null"], minimum: 1, maximum: 4294967295, description: Without it the suspension lasts until it is lifted. }
      examples:
        - { action: suspend_user, reason: threats, duration_s: 86400 }
    ReportPage:
      x-service: moderation
      type: object
      required: [reports, next]
      properties:
        reports: { type: array, items: { $ref: "#/components/schemas/ReportView" } }
        next: { type: [string, "null"] }
      examples:
        - { reports: [], next: null }
    ReportView:
      x-service: moderation
      type: object
      required: [report_id, state, conversation_id, seq, sender, reason, ts_ms, actions]
      properties:
        report_id: { type: string }
        state: { type: string, enum: [open, resolved] }
        conversation_id: { $ref: "#/components/schemas/ConversationId" }
        seq: { type: integer }
        sender: { type: string }
        reason: { type: string, description: "The reporter's, or the name of the rule." }
        ts_ms: { type: integer }
        actions: { type: array, items: { $ref: "#/components/schemas/ReportDecision" } }
        reporter: { type: string }
        verdict: { type: string, enum: [flag, hold, delete] }
        note: { type: string }
        message: { $ref: "#/components/schemas/MessageCopy" }
        context: { type: array, items: { $ref: "#/components/schemas/MessageCopy" } }
      examples:
        - { report_id: 0-fe5a1c2b3d4e9f86d081884c7d659a2f, state: open, conversation_id: cnv_ceaacaacaabqaaicamcakbqhbaequcymbuha6, seq: 7, sender: mal, reporter: ann, reason: spam, ts_ms: 1767225600000, actions: [] }
    ReportDecision:
      x-service: moderation
      type: object
      required: [action, by, ts_ms]
      properties:
        action: { type: string, enum: [dismiss, delete_message, suspend_user, release] }
        by: { type: string }
        ts_ms: { type: integer }
      examples:
        - { action: dismiss, by: ada, ts_ms: 1767225600000 }
    MessageCopy:
      x-service: moderation
      type: object
      required: [seq, sender, ts_ms, body]
      properties:
        seq: { type: integer }
        sender: { type: string }
        ts_ms: { type: integer }
        body: { type: string }
        reply_to: { type: integer }
        thread: { type: integer }
        mentions: { type: array, items: { type: string } }
        meta_json: { type: string }
        media_ids: { type: array, items: { type: string } }
      examples:
        - { seq: 7, sender: mal, ts_ms: 1767225600000, body: free money }
    SuspendUser:
      x-service: moderation
      type: object
      additionalProperties: false
      required: [reason]
      properties:
        reason: { type: string, minLength: 1, maxLength: 256, description: One line of at most 256 bytes. }
        duration_s: { type: [integer, "null"], minimum: 1, maximum: 4294967295, description: Without it the suspension lasts until it is lifted. }
      examples:
        - { reason: spam }
    Suspension:
      x-service: moderation
      type: object
      required: [user_id, reason, by, ts_ms]
      properties:
        user_id: { type: string }
        reason: { type: string }
        by: { type: string }
        ts_ms: { type: integer }
        until_ms: { type: integer }
      examples:
        - { user_id: mal, reason: spam, by: ada, ts_ms: 1767225600000 }
    SuspensionList:
      x-service: moderation
      type: object
      required: [suspensions]
      properties:
        suspensions: { type: array, items: { $ref: "#/components/schemas/Suspension" } }
      examples:
        - { suspensions: [] }
    RuleList:
      x-service: moderation
      type: object
      additionalProperties: false
      required: [rules]
      properties:
        rules: { type: array, maxItems: 32, items: { $ref: "#/components/schemas/Rule" } }
      examples:
        - { rules: [] }
    Rule:
      x-service: moderation
      type: object
      additionalProperties: false
      required: [name, action, when]
      properties:
        name: { type: string, minLength: 1, maxLength: 64 }
        action: { type: string, enum: [flag, hold, delete] }
        when: { $ref: "#/components/schemas/RuleCondition" }
      examples:
        - { name: scams, action: hold, when: { kind: words, words: [free money] } }
    RuleCondition:
      oneOf:
        - { $ref: "#/components/schemas/WordsCondition" }
        - { $ref: "#/components/schemas/LinksCondition" }
        - { $ref: "#/components/schemas/RateCondition" }
        - { $ref: "#/components/schemas/ClassifierCondition" }
    WordsCondition:
      x-service: moderation
      type: object
      additionalProperties: false
      required: [kind, words]
      properties:
        kind: { type: string, enum: [words] }
        words: { type: array, items: { type: string } }
      examples:
        - { kind: words, words: ["scam*"] }
    LinksCondition:
      x-service: moderation
      type: object
      additionalProperties: false
      required: [kind]
      properties:
        kind: { type: string, enum: [links] }
        deny: { type: array, items: { type: string } }
        allow: { type: array, items: { type: string } }
      examples:
        - { kind: links, allow: [example.org] }
    RateCondition:
      x-service: moderation
      type: object
      additionalProperties: false
      required: [kind, messages, window_s]
      properties:
        kind: { type: string, enum: [rate] }
        messages: { type: integer, minimum: 1, maximum: 100 }
        window_s: { type: integer, minimum: 1, maximum: 3600 }
      examples:
        - { kind: rate, messages: 20, window_s: 10 }
    ClassifierCondition:
      x-service: moderation
      type: object
      additionalProperties: false
      required: [kind, url, threshold]
      properties:
        kind: { type: string, enum: [classifier] }
        url: { type: string }
        threshold: { type: number, minimum: 0, maximum: 1 }
        token: { type: string }
      examples:
        - { kind: classifier, url: "https://ml.example.org/score", threshold: 0.9 }
    AuditPage:
      x-service: moderation
      type: object
      required: [entries, next]
      properties:
        entries: { type: array, items: { $ref: "#/components/schemas/AuditEntry" } }
        next: { type: [string, "null"] }
      examples:
        - { entries: [], next: null }
    AuditEntry:
      x-service: moderation
      type: object
      required: [ts_ms, action, detail]
      properties:
        ts_ms: { type: integer }
        action: { type: string }
        detail: { type: object, additionalProperties: true }
        by: { type: string }
      examples:
        - { ts_ms: 1767225600000, by: ada, action: user.reinstate, detail: { user_id: mal } }
