# The paths are written by hand, and tests/tidy compares them with the routers.
# The schemas at the end are generated from the Rust types by tests/api.
openapi: 3.1.0
info:
  title: Hearth
  version: 1.0.0
  license:
    name: Apache-2.0
    identifier: Apache-2.0
  description: The HTTP API of a Hearth edge. `asyncapi.yaml` describes the WebSocket stream, `protocol.md` explains both, and `errors.md` lists the error codes. `admin.openapi.yaml` has the operator's routes.
servers:
  - url: http://127.0.0.1:8080
    description: Any edge that is allowed to serve the tenant's zone.
security:
  - identityToken: []
tags:
  - name: stream
    description: Connecting and receiving live events
  - name: conversations
    description: Direct conversations and groups
  - name: messages
    description: Sending messages over HTTP and reading history
  - name: devices
    description: The caller's devices
  - name: encryption
    description: Key packages and MLS groups of end-to-end encrypted conversations
  - name: people
    description: Profiles, settings and blocks
  - name: accounts
    description: Built-in accounts, invitations and logins
  - name: push
    description: Push notifications for offline devices
  - name: search
    description: Full-text message search
  - name: media
    description: File and image uploads
  - name: hooks
    description: Webhooks and bots
  - name: moderation
    description: Reports, suspensions and automatic rules
  - name: compliance
    description: Erasure, retention, legal holds, takeouts and the audit log
  - name: callbacks
    description: Requests that Hearth sends to an application
paths:
  /v1/ws/token:
    post:
      operationId: createStreamToken
      tags: [stream]
      summary: Exchange an identity token for a stream token
      description: A stream token is valid for at most 60 seconds and opens streams for one user and device. Browsers must pass the token in a subprotocol, and should always use a stream token there instead of the identity token.
      requestBody:
        required: false
        content:
          application/json:
            schema: { $ref: "#/components/schemas/StreamTokenRequest" }
      responses:
        "200":
          description: The stream token.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/StreamTokenResponse" }
        default: { $ref: "#/components/responses/Problem" }
  /v1/stream:
    get:
      operationId: openStream
      tags: [stream]
      summary: Upgrade to the WebSocket stream
      description: "`asyncapi.yaml` describes the frames. The token is verified before the upgrade. Send it as `Authorization: Bearer` or, from a browser, as the second of two subprotocols (`hearth.v1, hearth.token.<jwt>`). It is never accepted in the URL."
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
          description: The connection was upgraded, and the first frame is `hello`. If the client offered subprotocols, `hearth.v1` is selected.
        "401": { $ref: "#/components/responses/Problem" }
        "403": { $ref: "#/components/responses/Problem" }
        "421": { $ref: "#/components/responses/Problem" }
        "426": { $ref: "#/components/responses/Problem" }
        "429": { $ref: "#/components/responses/Problem" }
        "503": { $ref: "#/components/responses/Problem" }
  /v1/mqtt:
    get:
      operationId: openMqtt
      tags: [stream]
      summary: Upgrade to MQTT over WebSocket
      description: The client must offer the subprotocol `mqtt`. The token is the password of the CONNECT packet.
      security:
        - {}
      parameters:
        - name: Sec-WebSocket-Protocol
          in: header
          schema: { type: string }
          example: mqtt
      responses:
        "101":
          description: The connection was upgraded.
        "426": { $ref: "#/components/responses/Problem" }
        default: { $ref: "#/components/responses/Problem" }
  /v1/conversations:
    get:
      operationId: listConversations
      tags: [conversations]
      summary: Find a group by its external id, or list the tenant's conversations
      description: Only for `app:`. The list scans the tenant's zone, so it suits reconciliation and not a screen.
      parameters:
        - name: external_id
          in: query
          description: Returns only the group with this external id, or none. Cannot be combined with `cursor`.
          schema: { type: string, minLength: 1, maxLength: 256 }
        - name: limit
          in: query
          description: The maximum number of conversations.
          schema: { type: integer, format: int64, minimum: 1, maximum: 1000, default: 100 }
        - name: cursor
          in: query
          description: The `next` value from the previous page.
          schema: { type: string }
        - $ref: "#/components/parameters/HearthUser"
      responses:
        "200":
          description: A page of groups, channels and direct conversations.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/ConversationsResponse" }
        default: { $ref: "#/components/responses/Problem" }
    post:
      operationId: openConversation
      tags: [conversations]
      summary: Open the direct conversation with another user
      description: Both users get the same conversation, regardless of who opens it first or from which region.
      parameters:
        - $ref: "#/components/parameters/HearthUser"
      requestBody:
        required: true
        content:
          application/json:
            schema: { $ref: "#/components/schemas/OpenConversation" }
      responses:
        "200":
          description: The conversation already exists.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/GroupPayload" }
        "201":
          description: The conversation was created.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/GroupPayload" }
        default: { $ref: "#/components/responses/Problem" }
  /v1/groups:
    get:
      operationId: listGroups
      tags: [conversations]
      summary: List or search for open groups and channels
      description: Fails with `forbidden` if the tenant's directory is disabled.
      parameters:
        - name: query
          in: query
          description: The start of any word of the name, ignoring case and accents.
          schema: { type: string, maxLength: 256 }
        - name: all
          in: query
          description: Includes the groups that are not open. Requires the role `tenant_admin`.
          schema: { type: boolean }
        - $ref: "#/components/parameters/Limit"
        - name: cursor
          in: query
          description: The `next` value from the previous page.
          schema: { type: string }
        - $ref: "#/components/parameters/HearthUser"
      responses:
        "200":
          description: A page, ordered by name or by the matching word. Without `all`, groups whose home is currently unreachable are omitted.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/GroupsResponse" }
        default: { $ref: "#/components/responses/Problem" }
    post:
      operationId: createGroup
      tags: [conversations]
      summary: Create a group
      description: The caller becomes the group's owner, unless it is `app:`.
      parameters:
        - $ref: "#/components/parameters/HearthUser"
      requestBody:
        required: true
        content:
          application/json:
            schema: { $ref: "#/components/schemas/CreateGroup" }
      responses:
        "200":
          description: The group that an earlier request with this `client_group_id` or `external_id` has created.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/GroupPayload" }
        "201":
          description: The new group.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/GroupPayload" }
        default: { $ref: "#/components/responses/Problem" }
  /v1/groups/{id}:
    get:
      operationId: readGroup
      tags: [conversations]
      summary: Get a conversation and a page of its members
      description: For members, and for tenant admins unless the conversation is direct.
      parameters:
        - $ref: "#/components/parameters/ConversationId"
        - name: members_after
          in: query
          description: Returns the members after this user id. Use `members_next` from the previous page.
          schema: { type: string, minLength: 1, maxLength: 128, pattern: "^[^\\u0000-\\u001F\\u007F-\\u009F\\u061C\\u200E\\u200F\\u2028-\\u202E\\u2066-\\u2069\\uFDD0-\\uFDEF\\uFFFE\\uFFFF\U0001FFFE-\U0001FFFF\U0002FFFE-\U0002FFFF\U0003FFFE-\U0003FFFF\U0004FFFE-\U0004FFFF\U0005FFFE-\U0005FFFF\U0006FFFE-\U0006FFFF\U0007FFFE-\U0007FFFF\U0008FFFE-\U0008FFFF\U0009FFFE-\U0009FFFF\U000AFFFE-\U000AFFFF\U000BFFFE-\U000BFFFF\U000CFFFE-\U000CFFFF\U000DFFFE-\U000DFFFF\U000EFFFE-\U000EFFFF\U000FFFFE-\U000FFFFF\U0010FFFE-\U0010FFFF]+$", example: alice }
        - $ref: "#/components/parameters/HearthUser"
      responses:
        "200":
          description: The conversation, with at most 1,000 members per page.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/GroupPayload" }
        default: { $ref: "#/components/responses/Problem" }
    patch:
      operationId: changeSettings
      tags: [conversations]
      summary: Change a group's name, topic, avatar or policies
      description: Requires the admin or owner role. A tenant admin needs neither for `join_policy` and `auto_join`, or in the default group. Only `app:` sets `meta` and `frozen`. Omitted fields are left unchanged.
      parameters:
        - $ref: "#/components/parameters/ConversationId"
        - $ref: "#/components/parameters/HearthUser"
      requestBody:
        required: true
        content:
          application/json:
            schema: { $ref: "#/components/schemas/ChangeSettings" }
      responses:
        "200":
          description: The updated group.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/GroupPayload" }
        default: { $ref: "#/components/responses/Problem" }
  /v1/groups/{id}/join:
    post:
      operationId: joinGroup
      tags: [conversations]
      summary: Join an open group or channel
      description: Fails with `forbidden` if the group is not open, the caller is banned, or the tenant's directory is disabled.
      parameters:
        - $ref: "#/components/parameters/ConversationId"
        - $ref: "#/components/parameters/HearthUser"
      responses:
        "200":
          description: The group, also if the caller was already a member.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/GroupPayload" }
        default: { $ref: "#/components/responses/Problem" }
  /v1/groups/{id}/leave:
    post:
      operationId: leaveGroup
      tags: [conversations]
      summary: Leave a group
      description: If the last owner leaves, ownership passes to the longest-standing admin or, if there are no admins, to the longest-standing member. Bots, muted and suspended users, and a channel's readers never inherit it.
      parameters:
        - $ref: "#/components/parameters/ConversationId"
        - $ref: "#/components/parameters/HearthUser"
      responses:
        "204": { description: The caller is no longer a member. }
        default: { $ref: "#/components/responses/Problem" }
  /v1/groups/{id}/permissions:
    get:
      operationId: readPermissions
      tags: [conversations]
      summary: Check whether the caller may post in a group
      parameters:
        - $ref: "#/components/parameters/ConversationId"
        - $ref: "#/components/parameters/HearthUser"
      responses:
        "200":
          description: The caller's current permissions.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/PermissionsResponse" }
        default: { $ref: "#/components/responses/Problem" }
  /v1/groups/{id}/bans:
    get:
      operationId: listBans
      tags: [conversations]
      summary: List the bans and mutes of a group
      description: Requires the admin or owner role.
      parameters:
        - $ref: "#/components/parameters/ConversationId"
        - $ref: "#/components/parameters/UserCursor"
        - $ref: "#/components/parameters/UserLimit"
        - $ref: "#/components/parameters/HearthUser"
      responses:
        "200":
          description: A page of bans and mutes.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/BansResponse" }
        default: { $ref: "#/components/responses/Problem" }
  /v1/groups/{id}/bans/{user}:
    put:
      operationId: ban
      tags: [conversations]
      summary: Ban or mute a user
      description: Replaces the user's earlier ban or mute. Admins can restrict members and non-members, and owners anyone but themselves.
      parameters:
        - $ref: "#/components/parameters/ConversationId"
        - $ref: "#/components/parameters/UserId"
        - $ref: "#/components/parameters/HearthUser"
      requestBody:
        required: true
        content:
          application/json:
            schema: { $ref: "#/components/schemas/PutBan" }
      responses:
        "204": { description: The restriction is in force. }
        default: { $ref: "#/components/responses/Problem" }
    delete:
      operationId: liftBan
      tags: [conversations]
      summary: Lift a ban or mute
      description: Succeeds if there is none.
      parameters:
        - $ref: "#/components/parameters/ConversationId"
        - $ref: "#/components/parameters/UserId"
        - $ref: "#/components/parameters/HearthUser"
      responses:
        "204": { description: The user is not restricted. }
        default: { $ref: "#/components/responses/Problem" }
  /v1/groups/{id}/invites:
    get:
      operationId: listInvites
      tags: [conversations]
      summary: List the usable invite links of a group
      description: Requires the admin or owner role.
      parameters:
        - $ref: "#/components/parameters/ConversationId"
        - $ref: "#/components/parameters/HearthUser"
      responses:
        "200":
          description: The links, without their codes.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/InvitesResponse" }
        default: { $ref: "#/components/responses/Problem" }
    post:
      operationId: createInvite
      tags: [conversations]
      summary: Create an invite link
      description: Requires the admin or owner role, unless `join_policy` is `link` or `open`. The code is returned only once.
      parameters:
        - $ref: "#/components/parameters/ConversationId"
        - $ref: "#/components/parameters/IdempotencyKey"
        - $ref: "#/components/parameters/HearthUser"
      requestBody:
        content:
          application/json:
            schema: { $ref: "#/components/schemas/CreateInvite" }
      responses:
        "201":
          description: The new invite link.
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
        - $ref: "#/components/parameters/HearthUser"
      responses:
        "204": { description: The invite links were revoked. }
        default: { $ref: "#/components/responses/Problem" }
  /v1/groups/{id}/invites/{invite_id}:
    delete:
      operationId: revokeListedInvite
      tags: [conversations]
      summary: Revoke a listed invite link
      description: Allowed for admins, owners, tenant admins and the link's creator.
      parameters:
        - $ref: "#/components/parameters/ConversationId"
        - $ref: "#/components/parameters/InviteId"
        - $ref: "#/components/parameters/HearthUser"
      responses:
        "204": { description: The invite link was revoked. }
        default: { $ref: "#/components/responses/Problem" }
  /v1/groups/{id}/invites/{invite_id}/resume:
    post:
      operationId: resumeInvite
      tags: [conversations]
      summary: Resume a paused invite link
      description: Allowed for admins, owners and tenant admins. It is a `conflict` while the link's creator cannot use their account.
      parameters:
        - $ref: "#/components/parameters/ConversationId"
        - $ref: "#/components/parameters/InviteId"
        - $ref: "#/components/parameters/HearthUser"
      responses:
        "204": { description: The invite link works again. }
        default: { $ref: "#/components/responses/Problem" }
  /v1/paused-invites:
    get:
      operationId: listPausedInvites
      tags: [conversations]
      summary: List the tenant's paused invite links
      description: Requires the `tenant_admin` role, which can also resume or revoke them.
      parameters:
        - { name: limit, in: query, description: The number of conversations that a page examines., schema: { type: integer, format: int64, minimum: 1, maximum: 1000, default: 1000 } }
        - { name: cursor, in: query, schema: { type: string } }
        - $ref: "#/components/parameters/HearthUser"
      responses:
        "200":
          description: The links, without their codes.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/PausedInvitesResponse" }
        default: { $ref: "#/components/responses/Problem" }
  /v1/invites/{code}:
    get:
      operationId: previewInvite
      tags: [conversations]
      summary: Describe the group behind an invite link
      description: Fails with the same errors as joining.
      parameters:
        - $ref: "#/components/parameters/InviteCode"
        - $ref: "#/components/parameters/HearthUser"
      responses:
        "200":
          description: The preview.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/InvitePreview" }
        default: { $ref: "#/components/responses/Problem" }
    post:
      operationId: joinByInvite
      tags: [conversations]
      summary: Join a group with an invite link
      description: Fails with `not_found` if the code is invalid, revoked, or belongs to another tenant.
      parameters:
        - $ref: "#/components/parameters/InviteCode"
        - $ref: "#/components/parameters/HearthUser"
      responses:
        "200":
          description: The group that the caller joined.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/GroupPayload" }
        default: { $ref: "#/components/responses/Problem" }
    delete:
      operationId: revokeInvite
      tags: [conversations]
      summary: Revoke an invite link
      description: Allowed for admins, owners and the link's creator.
      parameters:
        - $ref: "#/components/parameters/InviteCode"
        - $ref: "#/components/parameters/HearthUser"
      responses:
        "204": { description: The invite link was revoked. }
        default: { $ref: "#/components/responses/Problem" }
  /v1/conversations/{id}/pins/{seq}:
    put:
      operationId: pinMessage
      tags: [messages]
      summary: Pin a message
      description: Any member who may post may also pin. Pinning an already pinned message succeeds.
      parameters:
        - $ref: "#/components/parameters/ConversationId"
        - $ref: "#/components/parameters/Seq"
        - $ref: "#/components/parameters/HearthUser"
      responses:
        "200":
          description: The updated conversation.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/GroupPayload" }
        default: { $ref: "#/components/responses/Problem" }
    delete:
      operationId: unpinMessage
      tags: [messages]
      summary: Unpin a message
      parameters:
        - $ref: "#/components/parameters/ConversationId"
        - $ref: "#/components/parameters/Seq"
        - $ref: "#/components/parameters/HearthUser"
      responses:
        "200":
          description: The updated conversation.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/GroupPayload" }
        default: { $ref: "#/components/responses/Problem" }
  /v1/threads:
    get:
      operationId: listFollowedThreads
      tags: [messages]
      summary: List the caller's followed threads, newest activity first
      parameters:
        - $ref: "#/components/parameters/Limit"
        - name: cursor
          in: query
          description: The `next` value from the previous page.
          schema: { type: string, pattern: "^([0-9]{1,19}[.][0-9]{1,19}[.][0-9]{1,4})?$" }
        - $ref: "#/components/parameters/HearthUser"
      responses:
        "200":
          description: A page of threads.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/ThreadsResponse" }
        default: { $ref: "#/components/responses/Problem" }
  /v1/mentions:
    get:
      operationId: listMentions
      tags: [messages]
      summary: List the messages that mention the caller, newest first
      parameters:
        - $ref: "#/components/parameters/Limit"
        - name: cursor
          in: query
          description: The `next` value from the previous page.
          schema: { type: string, pattern: "^([0-9]{1,19}[.][0-9]{1,19}[.][0-9]{1,4})?$" }
        - $ref: "#/components/parameters/HearthUser"
      responses:
        "200":
          description: A page of mentions.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/MentionsResponse" }
        default: { $ref: "#/components/responses/Problem" }
  /v1/conversations/{id}/threads:
    get:
      operationId: listThreads
      tags: [messages]
      summary: List the threads of a conversation, newest root first
      parameters:
        - $ref: "#/components/parameters/ConversationId"
        - $ref: "#/components/parameters/Limit"
        - name: cursor
          in: query
          description: The `next` value from the previous page.
          schema: { type: string, pattern: "^[0-9]{1,19}$" }
        - $ref: "#/components/parameters/HearthUser"
      responses:
        "200":
          description: A page of threads.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/ConversationThreadsResponse" }
        default: { $ref: "#/components/responses/Problem" }
  /v1/conversations/{id}/threads/{seq}:
    get:
      operationId: readThreadState
      tags: [messages]
      summary: Get whether the caller follows a thread, and their read cursor
      parameters:
        - $ref: "#/components/parameters/ConversationId"
        - $ref: "#/components/parameters/Seq"
        - $ref: "#/components/parameters/HearthUser"
      responses:
        "200":
          description: The caller's state.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/ThreadPayload" }
        default: { $ref: "#/components/responses/Problem" }
  /v1/conversations/{id}/threads/{seq}/follow:
    put:
      operationId: followThread
      tags: [messages]
      summary: Follow a thread
      parameters:
        - $ref: "#/components/parameters/ConversationId"
        - $ref: "#/components/parameters/Seq"
        - $ref: "#/components/parameters/HearthUser"
      responses:
        "204":
          description: The caller follows the thread.
        default: { $ref: "#/components/responses/Problem" }
    delete:
      operationId: unfollowThread
      tags: [messages]
      summary: Unfollow a thread until the caller replies or is mentioned
      parameters:
        - $ref: "#/components/parameters/ConversationId"
        - $ref: "#/components/parameters/Seq"
        - $ref: "#/components/parameters/HearthUser"
      responses:
        "204":
          description: The caller does not follow the thread.
        default: { $ref: "#/components/responses/Problem" }
  /v1/conversations/{id}/threads/{seq}/messages:
    get:
      operationId: readThread
      tags: [messages]
      summary: Get a page of a thread
      description: Returns the root message and then its replies, oldest first. Paging works as for the conversation's history.
      parameters:
        - $ref: "#/components/parameters/ConversationId"
        - $ref: "#/components/parameters/Seq"
        - name: before
          in: query
          description: Returns the page that ends before this `seq`.
          schema: { type: integer, format: int64, minimum: 0, maximum: 9223372036854775807 }
        - name: after
          in: query
          description: Returns the page that starts after this `seq`.
          schema: { type: integer, format: int64, minimum: 0, maximum: 9223372036854775807 }
        - $ref: "#/components/parameters/Limit"
        - $ref: "#/components/parameters/AtLeastVer"
        - $ref: "#/components/parameters/HearthUser"
      responses:
        "200":
          description: The requested page.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/HistoryResponse" }
        default: { $ref: "#/components/responses/Problem" }
  /v1/conversations/{id}/changes:
    get:
      operationId: readChanges
      tags: [messages]
      summary: Get a page of changes
      description: Returns the same changes as a `sync` by `ver`, oldest first.
      parameters:
        - $ref: "#/components/parameters/ConversationId"
        - name: after_ver
          in: query
          description: Returns the changes after this `ver`. By default, starts at the first change.
          schema: { type: integer, format: int64, minimum: 0, maximum: 9223372036854775807 }
        - $ref: "#/components/parameters/Limit"
        - $ref: "#/components/parameters/AtLeastVer"
        - $ref: "#/components/parameters/HearthUser"
      responses:
        "200":
          description: The requested page.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/ChangesResponse" }
        default: { $ref: "#/components/responses/Problem" }
  /v1/groups/{id}/members:
    post:
      operationId: changeMembers
      tags: [conversations]
      summary: Add members, remove members or assign roles
      description: The change is atomic. Admins can add and remove members, and owners can also assign roles. Any member except the last owner can remove themselves. A tenant admin can change the members and roles of any group or channel.
      parameters:
        - $ref: "#/components/parameters/ConversationId"
        - $ref: "#/components/parameters/HearthUser"
      requestBody:
        required: true
        content:
          application/json:
            schema: { $ref: "#/components/schemas/ChangeMembers" }
      responses:
        "200":
          description: The updated group.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/GroupPayload" }
        default: { $ref: "#/components/responses/Problem" }
  /v1/conversations/{id}/messages:
    get:
      operationId: readHistory
      tags: [messages]
      summary: Get a page of messages
      description: Returns messages oldest first. Specify at most one of `before`, `after`, `around` and `at_ms`. `before` and `after` are exclusive. With none, the newest page is returned.
      parameters:
        - $ref: "#/components/parameters/ConversationId"
        - name: around
          in: query
          description: Returns the page that is centred on this `seq`.
          schema: { type: integer, format: int64, minimum: 0, maximum: 9223372036854775807 }
        - name: at_ms
          in: query
          description: Returns the page that is centred on the first message at or after this time, in Unix milliseconds.
          schema: { type: integer, format: int64, minimum: 0, maximum: 9223372036854775807 }
        - name: before
          in: query
          description: Returns the page that ends before this `seq`.
          schema: { type: integer, format: int64, minimum: 0, maximum: 9223372036854775807 }
        - name: after
          in: query
          description: Returns the page that starts after this `seq`.
          schema: { type: integer, format: int64, minimum: 0, maximum: 9223372036854775807 }
        - $ref: "#/components/parameters/Limit"
        - $ref: "#/components/parameters/AtLeastVer"
        - $ref: "#/components/parameters/HearthUser"
      responses:
        "200":
          description: The requested page.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/HistoryResponse" }
        default: { $ref: "#/components/responses/Problem" }
  /v1/conversations/{id}/receipts:
    get:
      operationId: readReceipts
      tags: [messages]
      summary: Get read and delivery receipts
      description: Returns each member's read position and each device's delivery position. In a conversation with more than 200 members, only the caller's are returned.
      parameters:
        - $ref: "#/components/parameters/ConversationId"
        - name: seq
          in: query
          description: Also counts the members who have read this message.
          schema: { type: integer, format: int64, minimum: 0, maximum: 9223372036854775807 }
        - $ref: "#/components/parameters/HearthUser"
      responses:
        "200":
          description: The members, ordered by user id.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/ReceiptsResponse" }
        default: { $ref: "#/components/responses/Problem" }
    post:
      operationId: sendReceipt
      tags: [messages]
      summary: Send a read or delivery receipt
      description: The HTTP form of `receipt.send`. A read receipt also clears `marked_unread`.
      parameters:
        - $ref: "#/components/parameters/ConversationId"
        - $ref: "#/components/parameters/Device"
        - $ref: "#/components/parameters/HearthUser"
      requestBody:
        required: true
        content:
          application/json:
            schema: { $ref: "#/components/schemas/PostReceipt" }
      responses:
        "204":
          description: Accepted.
        default: { $ref: "#/components/responses/Problem" }
  /v1/conversations/{id}/typing:
    post:
      operationId: sendTyping
      tags: [messages]
      summary: Send a typing signal
      description: The HTTP form of `typing.send`. Bots and `app:` stream a reply by adding a `draft`, up to 20 times a second. Wait for each response to keep their order.
      parameters:
        - $ref: "#/components/parameters/ConversationId"
        - $ref: "#/components/parameters/HearthUser"
      requestBody:
        required: true
        content:
          application/json:
            schema: { $ref: "#/components/schemas/PostTyping" }
      responses:
        "204":
          description: Accepted.
        default: { $ref: "#/components/responses/Problem" }
  /v1/conversations/{id}/messages/{seq}:
    patch:
      operationId: editMessage
      tags: [messages]
      summary: Edit a message
      description: Only the author can edit a message. Retries with the same `client_msg_id` are deduplicated. The tenant's send check can cause `message_refused` or `check_unavailable`.
      parameters:
        - $ref: "#/components/parameters/ConversationId"
        - $ref: "#/components/parameters/Seq"
        - $ref: "#/components/parameters/Device"
        - $ref: "#/components/parameters/HearthUser"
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
      description: Allowed for the author and for the group's admins and owners. The message keeps its `seq` but loses its content and reactions.
      parameters:
        - $ref: "#/components/parameters/ConversationId"
        - $ref: "#/components/parameters/Seq"
        - $ref: "#/components/parameters/ClientMsgId"
        - $ref: "#/components/parameters/HearthUser"
      responses:
        "200": { $ref: "#/components/responses/Ack" }
        default: { $ref: "#/components/responses/Problem" }
  /v1/conversations/{id}/messages/{seq}/reactions/{emoji}:
    get:
      operationId: listReactors
      tags: [messages]
      summary: List the users who reacted with an emoji
      description: In a channel, ordinary readers see only themselves.
      parameters:
        - $ref: "#/components/parameters/ConversationId"
        - $ref: "#/components/parameters/Seq"
        - $ref: "#/components/parameters/Emoji"
        - $ref: "#/components/parameters/UserCursor"
        - $ref: "#/components/parameters/UserLimit"
        - $ref: "#/components/parameters/HearthUser"
      responses:
        "200":
          description: A page of users.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/ReactorsResponse" }
        default: { $ref: "#/components/responses/Problem" }
    put:
      operationId: react
      tags: [messages]
      summary: Add a reaction
      description: Adding a reaction that already exists succeeds.
      parameters:
        - $ref: "#/components/parameters/ConversationId"
        - $ref: "#/components/parameters/Seq"
        - $ref: "#/components/parameters/Emoji"
        - $ref: "#/components/parameters/ClientMsgId"
        - $ref: "#/components/parameters/HearthUser"
      responses:
        "200": { $ref: "#/components/responses/Ack" }
        default: { $ref: "#/components/responses/Problem" }
    delete:
      operationId: takeReactionBack
      tags: [messages]
      summary: Remove a reaction
      description: Removes the caller's reaction. Admins and owners can remove those of other users with `user_id` or `all`.
      parameters:
        - name: user_id
          in: query
          description: The user whose reaction to remove.
          schema: { type: string, minLength: 1, maxLength: 128 }
        - name: all
          in: query
          description: Whether to remove this reaction for all users. Cannot be combined with `user_id`.
          schema: { type: boolean }
        - $ref: "#/components/parameters/ConversationId"
        - $ref: "#/components/parameters/Seq"
        - $ref: "#/components/parameters/Emoji"
        - $ref: "#/components/parameters/ClientMsgId"
        - $ref: "#/components/parameters/HearthUser"
      responses:
        "200": { $ref: "#/components/responses/Ack" }
        default: { $ref: "#/components/responses/Problem" }
  /v1/messages:
    post:
      operationId: postMessage
      tags: [messages]
      summary: Send a message over HTTP
      description: For 30 days, a retry with the same `client_msg_id` returns the original result with `duplicate` set. If no response arrives, the outcome is unknown, so send the same request again. The tenant's send check can cause `message_refused` or `check_unavailable`.
      requestBody:
        required: true
        content:
          application/json:
            schema: { $ref: "#/components/schemas/PostMessage" }
      parameters:
        - $ref: "#/components/parameters/Device"
        - $ref: "#/components/parameters/HearthUser"
      responses:
        "200":
          description: A message with this `client_msg_id` was already committed.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/AckPayload" }
        "201":
          description: The message was committed with the durability stated in the response.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/AckPayload" }
        default: { $ref: "#/components/responses/Problem" }
  /v1/inbox:
    get:
      operationId: readInbox
      tags: [messages]
      summary: List the caller's conversations, most recently active first
      parameters:
        - $ref: "#/components/parameters/Limit"
        - name: cursor
          in: query
          description: The `next` value from the previous page.
          schema: { type: string, pattern: "^(p?[0-9]{1,19}[.][0-9]{1,19}[.])?cnv_[a-z2-7]{37}$" }
        - $ref: "#/components/parameters/HearthUser"
      responses:
        "200":
          description: A page of conversations.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/InboxResponse" }
        default: { $ref: "#/components/responses/Problem" }
  /v1/unread:
    get:
      operationId: readUnread
      tags: [messages]
      summary: Get the unread totals of the caller's unmuted conversations
      parameters:
        - $ref: "#/components/parameters/HearthUser"
      responses:
        "200":
          description: The totals.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/UnreadResponse" }
        default: { $ref: "#/components/responses/Problem" }
  /v1/conversations/{id}/settings:
    patch:
      operationId: configureConversation
      tags: [people]
      summary: Change the caller's settings for a conversation
      description: Omitted fields are left unchanged. The settings are private to the caller, whose other devices receive `conversation.settings`.
      parameters:
        - $ref: "#/components/parameters/ConversationId"
        - $ref: "#/components/parameters/HearthUser"
      requestBody:
        required: true
        content:
          application/json:
            schema: { $ref: "#/components/schemas/PatchConversationSettings" }
      responses:
        "200":
          description: The complete updated settings.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/ConversationSettingsPayload" }
        default: { $ref: "#/components/responses/Problem" }
  /v1/users/me:
    delete:
      operationId: eraseMe
      tags: [compliance]
      summary: Erase the caller's account permanently, if the tenant allows it
      parameters:
        - $ref: "#/components/parameters/HearthUser"
      responses:
        "202":
          description: The erasure.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/Erasure" }
        default: { $ref: "#/components/responses/Problem" }
    get:
      operationId: readMe
      tags: [people]
      summary: Get the caller's profile and settings
      parameters:
        - $ref: "#/components/parameters/HearthUser"
      responses:
        "200":
          description: The current profile and settings.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/MePayload" }
        default: { $ref: "#/components/responses/Problem" }
    patch:
      operationId: changeMe
      tags: [people]
      summary: Update the caller's profile and settings
      description: Null or an empty string clears a text field. The caller's other devices receive `user.updated`.
      parameters:
        - $ref: "#/components/parameters/HearthUser"
      requestBody:
        required: true
        content:
          application/json:
            schema: { $ref: "#/components/schemas/PatchMe" }
      responses:
        "200":
          description: The current profile and settings.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/MePayload" }
        default: { $ref: "#/components/responses/Problem" }
  /v1/users/{user}:
    get:
      operationId: readUser
      tags: [people]
      summary: Get a user's profile
      description: With the tenant's directory off, this needs a shared conversation or the role `tenant_admin` or `moderator`. A hidden or unknown user has an empty profile.
      parameters:
        - $ref: "#/components/parameters/UserId"
        - $ref: "#/components/parameters/HearthUser"
      responses:
        "200":
          description: The profile.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/UserPayload" }
        default: { $ref: "#/components/responses/Problem" }
  /v1/users/me/sign-out:
    post:
      operationId: signOutMe
      tags: [people]
      summary: Sign out everywhere
      description: Revokes all of the caller's tokens so far, and ends their sessions and push registrations.
      parameters:
        - $ref: "#/components/parameters/HearthUser"
      responses:
        "204": { description: Earlier tokens are revoked. }
        default: { $ref: "#/components/responses/Problem" }
  /v1/users/{user}/sign-out:
    post:
      operationId: signOutUser
      tags: [people]
      summary: Sign a user out everywhere
      description: Requires the `tenant_admin` role. Revokes all of the user's tokens so far, and ends their sessions and push registrations.
      parameters:
        - { name: user, in: path, required: true, schema: { type: string, minLength: 1 } }
        - $ref: "#/components/parameters/HearthUser"
      responses:
        "204": { description: Earlier tokens are revoked. }
        default: { $ref: "#/components/responses/Problem" }
  /v1/users:
    get:
      operationId: readUsers
      tags: [people]
      summary: Get, list or search for user profiles
      description: Without `ids`, returns a page of the users who have signed in, or fails with `forbidden` if the tenant's directory is disabled.
      parameters:
        - name: query
          in: query
          description: The start of a user id or of any word of a display name or username, ignoring case and accents.
          schema: { type: string, maxLength: 128 }
        - name: limit
          in: query
          description: The page size. Defaults to 20 with a query, and to 50 without one.
          schema: { type: integer, format: int64, minimum: 1, maximum: 200 }
        - name: cursor
          in: query
          description: The `next` value from the previous page.
          schema: { type: string }
        - name: ids
          in: query
          description: Up to 200 comma-separated user ids. Write a comma within an id as a tab (`%09`).
          schema: { type: string, minLength: 1, pattern: "^[^\\u0000-\\u0008\\u000A-\\u001F\\u007F-\\u009F\\u061C\\u200E\\u200F\\u2028-\\u202E\\u2066-\\u2069\\uFDD0-\\uFDEF\\uFFFE\\uFFFF\U0001FFFE-\U0001FFFF\U0002FFFE-\U0002FFFF\U0003FFFE-\U0003FFFF\U0004FFFE-\U0004FFFF\U0005FFFE-\U0005FFFF\U0006FFFE-\U0006FFFF\U0007FFFE-\U0007FFFF\U0008FFFE-\U0008FFFF\U0009FFFE-\U0009FFFF\U000AFFFE-\U000AFFFF\U000BFFFE-\U000BFFFF\U000CFFFE-\U000CFFFF\U000DFFFE-\U000DFFFF\U000EFFFE-\U000EFFFF\U000FFFFE-\U000FFFFF\U0010FFFE-\U0010FFFF,]{1,128}(,[^\\u0000-\\u0008\\u000A-\\u001F\\u007F-\\u009F\\u061C\\u200E\\u200F\\u2028-\\u202E\\u2066-\\u2069\\uFDD0-\\uFDEF\\uFFFE\\uFFFF\U0001FFFE-\U0001FFFF\U0002FFFE-\U0002FFFF\U0003FFFE-\U0003FFFF\U0004FFFE-\U0004FFFF\U0005FFFE-\U0005FFFF\U0006FFFE-\U0006FFFF\U0007FFFE-\U0007FFFF\U0008FFFE-\U0008FFFF\U0009FFFE-\U0009FFFF\U000AFFFE-\U000AFFFF\U000BFFFE-\U000BFFFF\U000CFFFE-\U000CFFFF\U000DFFFE-\U000DFFFF\U000EFFFE-\U000EFFFF\U000FFFFE-\U000FFFFF\U0010FFFE-\U0010FFFF,]{1,128}){0,199}$", example: alice }
        - $ref: "#/components/parameters/HearthUser"
      responses:
        "200":
          description: The profiles, ordered by `ids` or by the matching name. Users whose home is currently unreachable are omitted.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/UsersResponse" }
        default: { $ref: "#/components/responses/Problem" }
  /v1/presence:
    get:
      operationId: readPresence
      tags: [people]
      summary: Get the current presence of users
      description: A user who hides their presence from the caller is `offline`, without `last_seen_ms`.
      parameters:
        - name: ids
          in: query
          required: true
          description: Up to 200 comma-separated user ids. Write a comma within an id as a tab (`%09`).
          schema: { type: string, minLength: 1, pattern: "^[^\\u0000-\\u0008\\u000A-\\u001F\\u007F-\\u009F\\u061C\\u200E\\u200F\\u2028-\\u202E\\u2066-\\u2069\\uFDD0-\\uFDEF\\uFFFE\\uFFFF\U0001FFFE-\U0001FFFF\U0002FFFE-\U0002FFFF\U0003FFFE-\U0003FFFF\U0004FFFE-\U0004FFFF\U0005FFFE-\U0005FFFF\U0006FFFE-\U0006FFFF\U0007FFFE-\U0007FFFF\U0008FFFE-\U0008FFFF\U0009FFFE-\U0009FFFF\U000AFFFE-\U000AFFFF\U000BFFFE-\U000BFFFF\U000CFFFE-\U000CFFFF\U000DFFFE-\U000DFFFF\U000EFFFE-\U000EFFFF\U000FFFFE-\U000FFFFF\U0010FFFE-\U0010FFFF,]{1,128}(,[^\\u0000-\\u0008\\u000A-\\u001F\\u007F-\\u009F\\u061C\\u200E\\u200F\\u2028-\\u202E\\u2066-\\u2069\\uFDD0-\\uFDEF\\uFFFE\\uFFFF\U0001FFFE-\U0001FFFF\U0002FFFE-\U0002FFFF\U0003FFFE-\U0003FFFF\U0004FFFE-\U0004FFFF\U0005FFFE-\U0005FFFF\U0006FFFE-\U0006FFFF\U0007FFFE-\U0007FFFF\U0008FFFE-\U0008FFFF\U0009FFFE-\U0009FFFF\U000AFFFE-\U000AFFFF\U000BFFFE-\U000BFFFF\U000CFFFE-\U000CFFFF\U000DFFFE-\U000DFFFF\U000EFFFE-\U000EFFFF\U000FFFFE-\U000FFFFF\U0010FFFE-\U0010FFFF,]{1,128}){0,199}$", example: alice }
        - $ref: "#/components/parameters/HearthUser"
      responses:
        "200":
          description: The presence of each user.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/PresenceResponse" }
        default: { $ref: "#/components/responses/Problem" }
  /v1/blocks:
    get:
      operationId: readBlocks
      tags: [people]
      summary: List the users that the caller has blocked
      parameters:
        - $ref: "#/components/parameters/HearthUser"
      responses:
        "200":
          description: The complete list.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/BlocksResponse" }
        default: { $ref: "#/components/responses/Problem" }
  /v1/blocks/{user}:
    put:
      operationId: blockUser
      tags: [people]
      summary: Block a user
      description: The blocked user can neither open a direct conversation with the caller nor send to an existing one. None of their direct messages are accepted after this request returns.
      parameters:
        - $ref: "#/components/parameters/UserId"
        - $ref: "#/components/parameters/HearthUser"
      responses:
        "204": { description: The user is blocked. }
        default: { $ref: "#/components/responses/Problem" }
    delete:
      operationId: unblockUser
      tags: [people]
      summary: Unblock a user
      parameters:
        - $ref: "#/components/parameters/UserId"
        - $ref: "#/components/parameters/HearthUser"
      responses:
        "204": { description: The user is not blocked. }
        default: { $ref: "#/components/responses/Problem" }
  /v1/events:
    get:
      operationId: readEvents
      tags: [stream]
      summary: Receive live events as server-sent events
      description: A fallback for networks that block WebSockets. Each event's `id` is the client's cursor, `event` is the frame type, and `data` is the frame as described in `asyncapi.yaml`.
      parameters:
        - $ref: "#/components/parameters/Device"
        - $ref: "#/components/parameters/Presence"
        - $ref: "#/components/parameters/Watch"
        - $ref: "#/components/parameters/List"
        - name: Last-Event-ID
          in: header
          description: The `id` of the last event received. The stream resumes after it. Valid for 24 hours at any edge.
          schema: { type: string, pattern: "^[A-Za-z0-9_-]*$" }
      responses:
        "200":
          description: A stream of events that lasts until the connection closes.
          content:
            text/event-stream:
              schema: { type: string }
        default: { $ref: "#/components/responses/Problem" }
  /v1/poll:
    get:
      operationId: poll
      tags: [stream]
      summary: Receive live events by long polling
      parameters:
        - $ref: "#/components/parameters/Device"
        - $ref: "#/components/parameters/Presence"
        - $ref: "#/components/parameters/Watch"
        - $ref: "#/components/parameters/List"
        - name: cursor
          in: query
          description: The cursor from the previous response, valid for 24 hours at any edge. Without it, only new events are returned.
          schema: { type: string, pattern: "^[A-Za-z0-9_-]+$" }
        - name: wait_ms
          in: query
          description: Maximum time to wait for the first event, in milliseconds.
          schema: { type: integer, format: int64, minimum: 0, maximum: 30000, default: 25000 }
      responses:
        "200":
          description: The events since the cursor. The list is empty if the wait timed out.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/PollResponse" }
        default: { $ref: "#/components/responses/Problem" }
  /v1/limits:
    get:
      operationId: readLimits
      tags: [messages]
      summary: Get the caller's rate and size limits
      parameters:
        - $ref: "#/components/parameters/HearthUser"
      responses:
        "200":
          description: The limits.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/LimitsResponse" }
        default: { $ref: "#/components/responses/Problem" }
  /v1/backups:
    get:
      operationId: readBackups
      tags: [compliance]
      summary: Get the state of the backup (tenant admins)
      parameters:
        - $ref: "#/components/parameters/HearthUser"
      responses:
        "200":
          description: The state of the backups of the tenant's zone.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/BackupsResponse" }
        default: { $ref: "#/components/responses/Problem" }
  /v1/config:
    get:
      operationId: readConfig
      tags: [stream]
      summary: Discover edges and identity providers
      description: Requires no token. The SDKs measure the latency to each listed edge and connect to the nearest.
      security: []
      responses:
        "200":
          description: The client configuration, including the edges that currently accept clients.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/ConfigResponse" }
        default: { $ref: "#/components/responses/Problem" }
  /v1/dev/token:
    post:
      operationId: createDevToken
      tags: [stream]
      summary: Issue an identity token for any user of a local mesh
      description: Available only under `hearth up`, and only to clients on the same machine. The route does not exist elsewhere.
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
      summary: List the caller's devices
      parameters:
        - $ref: "#/components/parameters/HearthUser"
      responses:
        "200":
          description: The devices seen in this edge's region and all devices with a push registration or a login, most recently seen first. Devices without an id are omitted.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/DeviceList" }
        default: { $ref: "#/components/responses/Problem" }
  /v1/devices/{device_id}:
    delete:
      operationId: removeDevice
      tags: [devices]
      summary: Remove a device
      description: Revokes the earlier tokens that name the device, closes its sessions with code 4003 in every region, deletes its push registration and key packages, and proposes its removal from MLS groups. Retrying is safe.
      parameters:
        - name: device_id
          in: path
          required: true
          schema: { type: string, minLength: 1, maxLength: 128 }
        - $ref: "#/components/parameters/HearthUser"
      responses:
        "204": { description: The device has no sessions. }
        default: { $ref: "#/components/responses/Problem" }
  # encryption
  /v1/identity:
    get:
      operationId: readIdentity
      tags: [encryption]
      summary: Get the caller's identity
      description: Returns the identity key, the recovery data and the encryption state of each device.
      parameters:
        - $ref: "#/components/parameters/Device"
      responses:
        "200":
          description: The identity.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/IdentityResponse" }
        default: { $ref: "#/components/responses/Problem" }
    put:
      operationId: setIdentity
      tags: [encryption]
      summary: Set or replace the caller's identity key
      description: Fails with `conflict` unless the stored key is `identity_key` or `replaces`. A replacement proposes the removal of all of the caller's devices from their groups.
      parameters:
        - $ref: "#/components/parameters/Device"
      requestBody:
        required: true
        content:
          application/json:
            schema: { $ref: "#/components/schemas/PutIdentity" }
      responses:
        "204":
          description: The key is stored.
        default: { $ref: "#/components/responses/Problem" }
  /v1/identities/query:
    post:
      operationId: queryIdentities
      tags: [encryption]
      summary: Look up identity keys
      description: Unknown and erased users look like users without a key.
      requestBody:
        required: true
        content:
          application/json:
            schema: { $ref: "#/components/schemas/QueryIdentities" }
      responses:
        "200":
          description: The identities.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/Identities" }
        default: { $ref: "#/components/responses/Problem" }
  /v1/devices/{device_id}/approval:
    put:
      operationId: setDeviceApproval
      tags: [encryption]
      summary: Request or grant a device's approval
      description: The device stores a request, and another device of the user stores a grant. Both appear in `GET /v1/identity`.
      parameters:
        - $ref: "#/components/parameters/DeviceId"
        - $ref: "#/components/parameters/Device"
      requestBody:
        required: true
        content:
          application/json:
            schema: { $ref: "#/components/schemas/PutApproval" }
      responses:
        "204":
          description: The request or grant is stored.
        default: { $ref: "#/components/responses/Problem" }
  /v1/devices/{device_id}/key-packages:
    put:
      operationId: publishKeyPackages
      tags: [encryption]
      summary: Publish key packages
      description: Adds MLS key packages of one of the caller's devices. Packages with a new signature key replace all earlier ones.
      parameters:
        - $ref: "#/components/parameters/DeviceId"
      requestBody:
        required: true
        content:
          application/json:
            schema: { $ref: "#/components/schemas/PutKeyPackages" }
      responses:
        "200":
          description: The key packages that the device has left.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/KeyPackageCount" }
        default: { $ref: "#/components/responses/Problem" }
    get:
      operationId: countKeyPackages
      tags: [encryption]
      summary: Count key packages
      description: A device calls this to find out when to publish more.
      parameters:
        - $ref: "#/components/parameters/DeviceId"
      responses:
        "200":
          description: The key packages that the device has left.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/KeyPackageCount" }
        default: { $ref: "#/components/responses/Problem" }
  /v1/key-packages/claim:
    post:
      operationId: claimKeyPackages
      tags: [encryption]
      summary: Claim key packages
      description: Takes one key package of each device of the users. Each is handed out once, except for the last-resort package. Users whom the caller may neither message nor add are omitted.
      requestBody:
        required: true
        content:
          application/json:
            schema: { $ref: "#/components/schemas/ClaimKeyPackages" }
      responses:
        "200":
          description: The key packages.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/ClaimedKeyPackages" }
        default: { $ref: "#/components/responses/Problem" }
  /v1/conversations/{id}/mls:
    get:
      operationId: readMlsGroup
      tags: [encryption]
      summary: Get the MLS group
      description: Returns the current epoch, the pending proposals and the Welcome of the caller's device.
      parameters:
        - $ref: "#/components/parameters/ConversationId"
        - $ref: "#/components/parameters/Device"
      responses:
        "200":
          description: The group.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/MlsGroupResponse" }
        default: { $ref: "#/components/responses/Problem" }
    post:
      operationId: postMlsCommit
      tags: [encryption]
      summary: Append an MLS commit
      description: The body may have up to 1 MiB. One commit is accepted for each MLS epoch, and any other gets `mls_stale_epoch`.
      parameters:
        - $ref: "#/components/parameters/ConversationId"
        - $ref: "#/components/parameters/Device"
      requestBody:
        required: true
        content:
          application/json:
            schema: { $ref: "#/components/schemas/PostCommit" }
      responses:
        "200":
          description: A commit with this `client_msg_id` was already accepted.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/CommitAck" }
        "201":
          description: The commit was accepted.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/CommitAck" }
        default: { $ref: "#/components/responses/Problem" }
  /v1/conversations/{id}/mls/commits/{ver}:
    get:
      operationId: readMlsCommit
      tags: [encryption]
      summary: Get a commit and its Welcome
      description: For events that omit them because of their size.
      parameters:
        - $ref: "#/components/parameters/ConversationId"
        - $ref: "#/components/parameters/HandshakeVer"
      responses:
        "200":
          description: The messages.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/HandshakeResponse" }
        default: { $ref: "#/components/responses/Problem" }
  /v1/conversations/{id}/mls/commits/{ver}/sealed:
    get:
      operationId: readSealedMlsCommit
      tags: [encryption]
      summary: Get the sealed copy of a commit
      description: For a device that has not processed a commit that an erasure has removed.
      parameters:
        - $ref: "#/components/parameters/ConversationId"
        - $ref: "#/components/parameters/HandshakeVer"
      responses:
        "200":
          description: The sealed commit.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/SealedCommitResponse" }
        default: { $ref: "#/components/responses/Problem" }
  /v1/conversations/{id}/mls/join:
    post:
      operationId: joinMlsGroup
      tags: [encryption]
      summary: Request to be added to the MLS group
      description: Produces an `mls.proposal` that any device in the group can commit.
      parameters:
        - $ref: "#/components/parameters/ConversationId"
        - $ref: "#/components/parameters/Device"
      requestBody:
        required: true
        content:
          application/json:
            schema: { $ref: "#/components/schemas/PostJoin" }
      responses:
        "200":
          description: The request is pending.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/AckPayload" }
        default: { $ref: "#/components/responses/Problem" }
  /v1/conversations/{id}/mls/reset:
    post:
      operationId: resetMlsGroup
      tags: [encryption]
      summary: Reset the MLS group
      description: Owners and admins always may. Other resets are limited to one in ten minutes for each conversation.
      parameters:
        - $ref: "#/components/parameters/ConversationId"
      requestBody:
        required: true
        content:
          application/json:
            schema: { $ref: "#/components/schemas/PostReset" }
      responses:
        "204":
          description: The generation is over, or has no group yet.
        default: { $ref: "#/components/responses/Problem" }
  /v1/conversations/{id}/mls/unreadable:
    post:
      operationId: reportUnreadableMessages
      tags: [encryption]
      summary: Report messages that a device cannot decrypt
      description: Produces an `mls.unreadable` event.
      parameters:
        - $ref: "#/components/parameters/ConversationId"
      requestBody:
        required: true
        content:
          application/json:
            schema: { $ref: "#/components/schemas/PostUnreadable" }
      responses:
        "204":
          description: The report was handled.
        default: { $ref: "#/components/responses/Problem" }
  /v1/conversations/{id}/mls/unprocessable:
    post:
      operationId: reportMlsCommit
      tags: [encryption]
      summary: Report a commit that cannot be processed
      description: Resets the group, unless it was reset or the device has joined again since that commit.
      parameters:
        - $ref: "#/components/parameters/ConversationId"
      requestBody:
        required: true
        content:
          application/json:
            schema: { $ref: "#/components/schemas/PostUnprocessable" }
      responses:
        "204":
          description: The report was handled.
        default: { $ref: "#/components/responses/Problem" }
  # push
  /v1/devices/{device_id}/push:
    put:
      operationId: registerPush
      tags: [push]
      summary: Register a device for push notifications
      description: Replaces the device's existing registration. A user can have 16 registrations; a further one replaces the oldest.
      parameters:
        - $ref: "#/components/parameters/DeviceId"
        - $ref: "#/components/parameters/HearthUser"
      requestBody:
        required: true
        content:
          application/json:
            schema: { $ref: "#/components/schemas/PushRegistration" }
      responses:
        "204": { description: The device is registered. }
        default: { $ref: "#/components/responses/Problem" }
    delete:
      operationId: unregisterPush
      tags: [push]
      summary: Unregister a device from push notifications
      parameters:
        - $ref: "#/components/parameters/DeviceId"
        - $ref: "#/components/parameters/HearthUser"
      responses:
        "204": { description: The device is not registered. }
        default: { $ref: "#/components/responses/Problem" }
  /v1/push/vapid:
    get:
      operationId: readVapidKey
      tags: [push]
      summary: Get the VAPID public key for Web Push subscriptions
      parameters:
        - $ref: "#/components/parameters/HearthUser"
      responses:
        "200":
          description: The key, which is the same at every edge.
          content:
            application/json:
              schema:
                type: object
                required: [public_key]
                additionalProperties: true
                properties:
                  public_key: { type: string, description: "The `applicationServerKey`, a P-256 point in base64url." }
        default: { $ref: "#/components/responses/Problem" }
  /v1/unsubscribe/{ticket}:
    get:
      operationId: readUnsubscribeForm
      tags: [push]
      summary: Show the form behind the unsubscribe link of an email digest
      security: []
      parameters:
        - { name: ticket, in: path, required: true, schema: { type: string } }
      responses:
        "200": { description: A form that posts to the same URL., content: { text/html: {} } }
        default: { $ref: "#/components/responses/Problem" }
    post:
      operationId: unsubscribeFromDigests
      tags: [push]
      summary: Turn email digests off with one click (RFC 8058)
      security: []
      parameters:
        - { name: ticket, in: path, required: true, schema: { type: string } }
      responses:
        "200": { description: The setting is off., content: { text/html: {} } }
        default: { $ref: "#/components/responses/Problem" }
  # search
  /v1/search:
    get:
      operationId: searchMessages
      tags: [search]
      summary: Search the messages that the caller can read
      description: The search guide describes the query syntax and indexing delay.
      parameters:
        - name: q
          in: query
          description: 'At most 32 words, `"phrases"` and `prefixes*`. A message''s text and file names must match all of them. The last word also matches as a prefix. Required unless `sender` or `has` is given.'
          schema: { type: string, minLength: 1, maxLength: 256 }
        - { name: has, in: query, description: Only messages with such an attachment., schema: { type: string, enum: [file, image, video, audio] } }
        - { name: conversation_id, in: query, schema: { $ref: "#/components/schemas/ConversationId" } }
        - { name: sender, in: query, schema: { type: string, minLength: 1, maxLength: 128 } }
        - { name: before_ms, in: query, description: "An exclusive bound, in Unix milliseconds.", schema: { type: integer, format: int64, minimum: 0 } }
        - { name: after_ms, in: query, description: "An exclusive bound, in Unix milliseconds.", schema: { type: integer, format: int64, minimum: 0 } }
        - { name: order, in: query, schema: { type: string, enum: [newest, best], default: newest } }
        - { name: limit, in: query, description: The page size. Values above 100 are treated as 100., schema: { type: integer, format: int64, minimum: 1, default: 20 } }
        - { name: cursor, in: query, description: The `next` value from the previous page., schema: { type: string } }
        - $ref: "#/components/parameters/HearthUser"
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
      summary: Get the status of the nearest search index (tenant admins)
      parameters:
        - $ref: "#/components/parameters/HearthUser"
      responses:
        "200":
          description: The status of the index on the responding node.
          content:
            application/json:
              schema:
                type: object
                required: [engine, region, generation, current, rebuilding]
                additionalProperties: true
                properties:
                  engine: { type: string, x-extensible-enum: [embedded, opensearch] }
                  region: { type: string }
                  generation: { type: integer, format: int64, description: Increases with each rebuild. }
                  current: { type: boolean, description: Whether the index has caught up with the logs. }
                  rebuilding: { type: boolean }
        default: { $ref: "#/components/responses/Problem" }
  /v1/search/rebuild:
    post:
      operationId: rebuildSearch
      tags: [search]
      summary: Rebuild the zone's search indexes (tenant admins)
      description: Queries continue during the rebuild. Allowed at most once per hour.
      parameters:
        - $ref: "#/components/parameters/HearthUser"
      responses:
        "202":
          description: The rebuild request was committed.
          content:
            application/json:
              schema:
                type: object
                required: [ordered_ms]
                additionalProperties: true
                properties:
                  ordered_ms: { type: integer, format: int64 }
        default: { $ref: "#/components/responses/Problem" }
  # media
  /v1/media:
    post:
      operationId: createMedia
      tags: [media]
      summary: Start a file upload
      description: Send the whole file to `upload.url`, or each of `upload.parts` to its own URL, and then complete the upload.
      parameters:
        - $ref: "#/components/parameters/MediaProxy"
        - $ref: "#/components/parameters/HearthUser"
      requestBody:
        required: true
        content:
          application/json:
            schema: { $ref: "#/components/schemas/CreateMedia" }
      responses:
        "201":
          description: The upload instructions.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/UploadResponse" }
        default: { $ref: "#/components/responses/Problem" }
  /v1/media/{id}:
    get:
      operationId: readMedia
      tags: [media]
      summary: Get a file's metadata and download URLs
      description: Allowed for the uploader and for users who can see a message or avatar that uses the file. Other users get `not_found`.
      parameters:
        - $ref: "#/components/parameters/MediaId"
        - $ref: "#/components/parameters/MediaProxy"
        - $ref: "#/components/parameters/HearthUser"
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
      summary: Resume an upload
      description: Returns fresh URLs and marks the parts that were received. Fails with `conflict` if the upload is already complete.
      parameters:
        - $ref: "#/components/parameters/MediaId"
        - $ref: "#/components/parameters/MediaProxy"
        - $ref: "#/components/parameters/HearthUser"
      responses:
        "200":
          description: The upload instructions.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/UploadResponse" }
        default: { $ref: "#/components/responses/Problem" }
  /v1/media/{id}/complete:
    post:
      operationId: completeUpload
      tags: [media]
      summary: Complete an upload
      description: The request is idempotent. It fails with `conflict` if data is missing. Repeat it while the state is `scanning`.
      parameters:
        - $ref: "#/components/parameters/MediaId"
        - $ref: "#/components/parameters/MediaProxy"
        - $ref: "#/components/parameters/HearthUser"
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
      summary: Download a file with a signed URL
      description: Supports a `Range` header with a single range.
      security: []
      parameters:
        - $ref: "#/components/parameters/BlobTicket"
      responses:
        "200": { description: The file., content: { "*/*": {} } }
        "206": { description: The requested range., content: { "*/*": {} } }
        "416": { description: The range starts beyond the end of the file. }
        default: { $ref: "#/components/responses/Problem" }
    put:
      operationId: writeBlob
      tags: [media]
      summary: Upload data with a signed URL
      security: []
      parameters:
        - $ref: "#/components/parameters/BlobTicket"
      requestBody:
        content:
          application/octet-stream:
            schema: { type: string, format: binary }
      responses:
        "200": { description: The data was stored. }
        default: { $ref: "#/components/responses/Problem" }
  # hooks
  /v1/conversations/{id}/hooks:
    post:
      operationId: createHook
      tags: [hooks]
      summary: Create an incoming webhook
      description: Requires the admin or owner role in a group or channel. The URL is returned only once.
      parameters:
        - $ref: "#/components/parameters/ConversationId"
        - $ref: "#/components/parameters/IdempotencyKey"
        - $ref: "#/components/parameters/HearthUser"
      requestBody:
        content:
          application/json:
            schema: { $ref: "#/components/schemas/Named" }
      responses:
        "201":
          description: The webhook, including its URL.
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
        - $ref: "#/components/parameters/HearthUser"
      responses:
        "200":
          description: The webhooks, without their URLs.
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
        - $ref: "#/components/parameters/HearthUser"
      responses:
        "204":
          description: The webhook was deleted and its URL no longer works.
        default: { $ref: "#/components/responses/Problem" }
  /v1/conversations/{id}/hooks/{hook_id}/resume:
    post:
      operationId: resumeHook
      tags: [hooks]
      summary: Resume a paused incoming webhook
      description: If it cannot run for its creator, the caller takes it over.
      parameters:
        - $ref: "#/components/parameters/ConversationId"
        - { name: hook_id, in: path, required: true, schema: { type: string, minLength: 1 } }
        - $ref: "#/components/parameters/HearthUser"
      responses:
        "204":
          description: Its URL works again.
        default: { $ref: "#/components/responses/Problem" }
  /v1/paused-hooks:
    get:
      operationId: listPausedHooks
      tags: [hooks]
      summary: List the tenant's paused incoming webhooks
      description: Requires the `tenant_admin` role, which can also resume or delete them.
      parameters:
        - $ref: "#/components/parameters/HearthUser"
      responses:
        "200":
          description: The webhooks, without their URLs.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/HookList" }
        default: { $ref: "#/components/responses/Problem" }
  /v1/hooks/{secret}:
    post:
      operationId: postToHook
      tags: [hooks]
      summary: Post a message through an incoming webhook
      description: The URL is the credential. The JSON can also be sent in the form field `payload`.
      security: []
      parameters:
        - { name: secret, in: path, required: true, schema: { type: string, minLength: 1 } }
        - { name: Idempotency-Key, in: header, description: Used as the `client_msg_id`., schema: { type: string } }
      requestBody:
        required: true
        content:
          application/json:
            schema: { $ref: "#/components/schemas/HookPost" }
      responses:
        "200":
          description: The acknowledgement, or the text `ok` for a request in Slack's format. With `?wait=true`, Slack's and Discord's formats return a Discord message object instead.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/AckPayload" }
            text/plain:
              schema: { type: string }
        "204":
          description: A request in Discord's format without `?wait=true` was posted.
        default: { $ref: "#/components/responses/Problem" }
  /v1/hooks/{secret}/{format}:
    post:
      operationId: postToHookWithSuffix
      tags: [hooks]
      summary: Post a message through an incoming webhook
      description: For senders that append `/slack` or `/discord` to the URL. The format is detected from the body.
      security: []
      parameters:
        - { name: secret, in: path, required: true, schema: { type: string, minLength: 1 } }
        - { name: format, in: path, required: true, schema: { type: string, minLength: 1 } }
        - { name: Idempotency-Key, in: header, description: Used as the `client_msg_id`., schema: { type: string } }
      requestBody:
        required: true
        content:
          application/json:
            schema: { $ref: "#/components/schemas/HookPost" }
      responses:
        "200":
          description: The acknowledgement, or the text `ok` for a request in Slack's format. With `?wait=true`, Slack's and Discord's formats return a Discord message object instead.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/AckPayload" }
            text/plain:
              schema: { type: string }
        "204":
          description: A request in Discord's format without `?wait=true` was posted.
        default: { $ref: "#/components/responses/Problem" }
  /v1/subscriptions:
    post:
      operationId: subscribe
      tags: [hooks]
      summary: Create an outgoing webhook
      description: Members can subscribe to a conversation, and tenant admins to the whole tenant. The secret is returned only once.
      parameters:
        - $ref: "#/components/parameters/IdempotencyKey"
        - $ref: "#/components/parameters/HearthUser"
      requestBody:
        required: true
        content:
          application/json:
            schema: { $ref: "#/components/schemas/CreateSubscription" }
      responses:
        "201":
          description: The subscription, including its secret.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/Subscription" }
        default: { $ref: "#/components/responses/Problem" }
    get:
      operationId: listSubscriptions
      tags: [hooks]
      summary: List outgoing webhooks
      parameters:
        - $ref: "#/components/parameters/HearthUser"
      responses:
        "200":
          description: The caller's subscriptions, or all subscriptions for a tenant admin.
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
        - $ref: "#/components/parameters/HearthUser"
      responses:
        "204":
          description: The subscription was deleted, and no further deliveries start.
        default: { $ref: "#/components/responses/Problem" }
  /v1/subscriptions/{id}/test:
    post:
      operationId: testSubscription
      tags: [hooks]
      summary: Send a test event
      parameters:
        - { name: id, in: path, required: true, schema: { type: string, minLength: 1 } }
        - $ref: "#/components/parameters/HearthUser"
      responses:
        "200":
          description: The result of the delivery attempt.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/SubscriptionTest" }
        default: { $ref: "#/components/responses/Problem" }
  /v1/subscriptions/{id}/skip:
    post:
      operationId: skipFailingEvents
      tags: [hooks]
      summary: Make dead letters of the events that are failing
      parameters:
        - { name: id, in: path, required: true, schema: { type: string, minLength: 1 } }
        - $ref: "#/components/parameters/HearthUser"
      responses:
        "202":
          description: The request is stored, but some events are not dead letters yet.
          content:
            application/json:
              schema: { type: object }
        "204":
          description: The events are dead letters, and later events are being delivered.
        default: { $ref: "#/components/responses/Problem" }
  /v1/subscriptions/{id}/resend:
    post:
      operationId: resendDeadLetters
      tags: [hooks]
      summary: Queue the dead letters again
      parameters:
        - { name: id, in: path, required: true, schema: { type: string, minLength: 1 } }
        - $ref: "#/components/parameters/HearthUser"
      responses:
        "204":
          description: The events are queued, and are retried for another 24 hours.
        default: { $ref: "#/components/responses/Problem" }
  /v1/subscriptions/{id}/resume:
    post:
      operationId: resumeSubscription
      tags: [hooks]
      summary: Resume a paused outgoing webhook
      description: If it cannot run for its creator, the caller takes it over, and must be allowed to create it.
      parameters:
        - { name: id, in: path, required: true, schema: { type: string, minLength: 1 } }
        - $ref: "#/components/parameters/HearthUser"
      responses:
        "204":
          description: The events that were held back are delivered.
        default: { $ref: "#/components/responses/Problem" }
  /v1/subscriptions/{id}/dead-letters:
    get:
      operationId: listDeadLetters
      tags: [hooks]
      summary: List events that could not be delivered
      parameters:
        - { name: id, in: path, required: true, schema: { type: string, minLength: 1 } }
        - $ref: "#/components/parameters/HearthUser"
      responses:
        "200":
          description: The 200 most recent ranges of events, oldest first.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/DeadLetterList" }
        default: { $ref: "#/components/responses/Problem" }
  /v1/conversations/{id}/messages/{seq}/preview:
    get:
      operationId: getLinkPreview
      tags: [hooks]
      summary: Get a preview of the first link in a message
      description: The server fetches the page and its image, subject to the egress rules of the tenant's zone.
      parameters:
        - $ref: "#/components/parameters/ConversationId"
        - $ref: "#/components/parameters/Seq"
        - $ref: "#/components/parameters/HearthUser"
      responses:
        "200":
          description: The preview, if there is one.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/LinkPreviewResponse" }
        default: { $ref: "#/components/responses/Problem" }
  /v1/bots:
    post:
      operationId: createBot
      tags: [hooks]
      summary: Create a bot
      description: Requires the `tenant_admin` role. The token is returned only once.
      parameters:
        - $ref: "#/components/parameters/IdempotencyKey"
        - $ref: "#/components/parameters/HearthUser"
      requestBody:
        content:
          application/json:
            schema: { $ref: "#/components/schemas/Named" }
      responses:
        "201":
          description: The bot, including its token.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/Bot" }
        default: { $ref: "#/components/responses/Problem" }
    get:
      operationId: listBots
      tags: [hooks]
      summary: List bots
      description: Requires the `tenant_admin` role.
      parameters:
        - $ref: "#/components/parameters/HearthUser"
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
      description: Requires the `tenant_admin` role.
      parameters:
        - { name: user, in: path, required: true, schema: { type: string, minLength: 1 } }
        - $ref: "#/components/parameters/HearthUser"
      responses:
        "204":
          description: The bot was deleted, along with its token, sessions and subscriptions.
        default: { $ref: "#/components/responses/Problem" }
  /v1/bots/{user}/resume:
    post:
      operationId: resumeBot
      tags: [hooks]
      summary: Resume a paused bot
      description: Requires the `tenant_admin` role. The caller becomes its creator.
      parameters:
        - { name: user, in: path, required: true, schema: { type: string, minLength: 1 } }
        - $ref: "#/components/parameters/HearthUser"
      responses:
        "204":
          description: Its token works again.
        default: { $ref: "#/components/responses/Problem" }
  /v1/bots/{user}/token:
    post:
      operationId: replaceBotToken
      tags: [hooks]
      summary: Replace a bot's token
      description: Requires the `tenant_admin` role.
      parameters:
        - { name: user, in: path, required: true, schema: { type: string, minLength: 1 } }
        - $ref: "#/components/parameters/HearthUser"
      responses:
        "200":
          description: Earlier tokens are revoked.
          content:
            application/json:
              schema:
                type: object
                required: [token]
                additionalProperties: true
                properties:
                  token: { type: string, description: The new token. }
        default: { $ref: "#/components/responses/Problem" }
  # accounts
  /v1/accounts:
    post:
      operationId: createAccount
      tags: [accounts]
      summary: Register with an invitation or the setup code
      description: A wrong or used code is `forbidden`, and a username that is taken is a `conflict`.
      security: []
      requestBody:
        required: true
        content:
          application/json:
            schema: { $ref: "#/components/schemas/CreateAccount" }
      responses:
        "201":
          description: The account exists.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/AccountCreated" }
        default: { $ref: "#/components/responses/Problem" }
    get:
      operationId: listAccounts
      tags: [accounts]
      summary: List accounts
      description: Requires the `tenant_admin` role.
      parameters:
        - { $ref: "#/components/parameters/UserLimit" }
        - { name: cursor, in: query, schema: { type: string, pattern: "^([0-9a-f]{32})?$" } }
        - $ref: "#/components/parameters/HearthUser"
      responses:
        "200":
          description: A page of accounts.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/AccountsResponse" }
        default: { $ref: "#/components/responses/Problem" }
  /v1/accounts/{user}:
    get:
      operationId: readAccount
      tags: [accounts]
      summary: Read an account
      description: Requires the `tenant_admin` role.
      parameters:
        - { name: user, in: path, required: true, schema: { type: string, minLength: 1 } }
        - $ref: "#/components/parameters/HearthUser"
      responses:
        "200":
          description: The account.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/AccountEntry" }
        default: { $ref: "#/components/responses/Problem" }
    patch:
      operationId: changeAccount
      tags: [accounts]
      summary: Replace an account's roles, or deactivate it
      description: Requires the `tenant_admin` role. Demoting the last admin or deactivating oneself is a `conflict`.
      parameters:
        - { name: user, in: path, required: true, schema: { type: string, minLength: 1 } }
        - $ref: "#/components/parameters/HearthUser"
      requestBody:
        required: true
        content:
          application/json:
            schema: { $ref: "#/components/schemas/PatchAccount" }
      responses:
        "200":
          description: The change applies at every edge within 5 s.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/AccountEntry" }
        default: { $ref: "#/components/responses/Problem" }
  /v1/accounts/{user}/reset:
    post:
      operationId: createResetCode
      tags: [accounts]
      summary: Issue a password reset code
      description: Requires the `tenant_admin` role.
      parameters:
        - { name: user, in: path, required: true, schema: { type: string, minLength: 1 } }
        - $ref: "#/components/parameters/HearthUser"
      responses:
        "201":
          description: The code, which replaces any earlier one.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/AccountCode" }
        default: { $ref: "#/components/responses/Problem" }
  /v1/accounts/{user}/reset/resume:
    post:
      operationId: resumeResetCode
      tags: [accounts]
      summary: Resume a paused password reset code
      description: Requires the `tenant_admin` role.
      parameters:
        - { name: user, in: path, required: true, schema: { type: string, minLength: 1 } }
        - $ref: "#/components/parameters/HearthUser"
      responses:
        "204":
          description: The code works again.
        default: { $ref: "#/components/responses/Problem" }
  /v1/accounts/me/password:
    put:
      operationId: changePassword
      tags: [accounts]
      summary: Change the caller's password
      description: A wrong current password is `forbidden`.
      parameters:
        - $ref: "#/components/parameters/HearthUser"
      requestBody:
        required: true
        content:
          application/json:
            schema: { $ref: "#/components/schemas/ChangePassword" }
      responses:
        "204":
          description: All other logins have ended.
        default: { $ref: "#/components/responses/Problem" }
  /v1/invitations/check:
    post:
      operationId: checkInvitation
      tags: [accounts]
      summary: Check an invitation without using it
      description: A wrong, expired or used code is `forbidden`.
      security: []
      requestBody:
        required: true
        content:
          application/json:
            schema: { $ref: "#/components/schemas/CheckInvitation" }
      responses:
        "204":
          description: The code can be used.
        default: { $ref: "#/components/responses/Problem" }
  /v1/password-resets:
    post:
      operationId: resetPassword
      tags: [accounts]
      summary: Set a password with a reset code
      description: A wrong or used code is `forbidden`.
      security: []
      requestBody:
        required: true
        content:
          application/json:
            schema: { $ref: "#/components/schemas/ResetPassword" }
      responses:
        "204":
          description: All logins have ended.
        default: { $ref: "#/components/responses/Problem" }
  /v1/password-resets/check:
    post:
      operationId: checkResetCode
      tags: [accounts]
      summary: Check a reset code without using it
      description: A wrong, expired or used code is `forbidden`.
      security: []
      requestBody:
        required: true
        content:
          application/json:
            schema: { $ref: "#/components/schemas/CheckInvitation" }
      responses:
        "204":
          description: The code can be used.
        default: { $ref: "#/components/responses/Problem" }
  /v1/login:
    post:
      operationId: logIn
      tags: [accounts]
      summary: Sign in with a password
      description: An unknown user and a wrong password are both `unauthenticated`. Guessing is `rate_limited`.
      security: []
      requestBody:
        required: true
        content:
          application/json:
            schema: { $ref: "#/components/schemas/LoginRequest" }
      responses:
        "200":
          description: The tokens of the new login.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/LoginResponse" }
        default: { $ref: "#/components/responses/Problem" }
  /v1/login/refresh:
    post:
      operationId: refreshLogin
      tags: [accounts]
      summary: Replace the tokens of a login
      description: A login that has ended is `unauthenticated`. If its device was signed out or removed, even later, `WWW-Authenticate` has `error="signed_out"`, and the device should delete its data.
      security: []
      requestBody:
        required: true
        content:
          application/json:
            schema: { $ref: "#/components/schemas/RefreshRequest" }
      responses:
        "200":
          description: The new tokens.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/LoginResponse" }
        default: { $ref: "#/components/responses/Problem" }
  /v1/logout:
    post:
      operationId: logOut
      tags: [accounts]
      summary: End a login
      description: An invalid token is not an error.
      security: []
      requestBody:
        required: true
        content:
          application/json:
            schema: { $ref: "#/components/schemas/RefreshRequest" }
      responses:
        "204":
          description: The login has ended with its tokens and sessions.
        default: { $ref: "#/components/responses/Problem" }
  /v1/invitations:
    post:
      operationId: createInvitation
      tags: [accounts]
      summary: Invite people to register
      description: Requires the `tenant_admin` role.
      parameters:
        - $ref: "#/components/parameters/IdempotencyKey"
        - $ref: "#/components/parameters/HearthUser"
      requestBody:
        content:
          application/json:
            schema: { $ref: "#/components/schemas/CreateInvitation" }
      responses:
        "201":
          description: The invitation with its code.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/InvitationResponse" }
        default: { $ref: "#/components/responses/Problem" }
    get:
      operationId: listInvitations
      tags: [accounts]
      summary: List open invitations
      description: Requires the `tenant_admin` role.
      parameters:
        - { $ref: "#/components/parameters/UserLimit" }
        - { name: cursor, in: query, schema: { type: string, pattern: "^([0-9a-f]{32})?$" } }
        - $ref: "#/components/parameters/HearthUser"
      responses:
        "200":
          description: A page of invitations, without their codes.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/InvitationsResponse" }
        default: { $ref: "#/components/responses/Problem" }
  /v1/invitations/{id}:
    delete:
      operationId: revokeInvitation
      tags: [accounts]
      summary: Revoke an invitation
      description: Requires the `tenant_admin` role.
      parameters:
        - { name: id, in: path, required: true, schema: { type: string, minLength: 1 } }
        - $ref: "#/components/parameters/HearthUser"
      responses:
        "204":
          description: Its code no longer works.
        default: { $ref: "#/components/responses/Problem" }
  /v1/invitations/{id}/resume:
    post:
      operationId: resumeInvitation
      tags: [accounts]
      summary: Resume a paused invitation
      description: Requires the `tenant_admin` role.
      parameters:
        - { name: id, in: path, required: true, schema: { type: string, minLength: 1 } }
        - $ref: "#/components/parameters/HearthUser"
      responses:
        "204":
          description: Its code works again.
        default: { $ref: "#/components/responses/Problem" }
  # moderation
  /v1/reports:
    post:
      operationId: createReport
      tags: [moderation]
      summary: Report a message to the moderators
      parameters:
        - $ref: "#/components/parameters/HearthUser"
      requestBody:
        required: true
        content:
          application/json:
            schema: { $ref: "#/components/schemas/CreateReport" }
      responses:
        "201":
          description: The report was filed with a copy of the message. A repeated report returns the same id.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/ReportCreated" }
        default: { $ref: "#/components/responses/Problem" }
  /v1/moderation/reports:
    get:
      operationId: readReports
      tags: [moderation]
      summary: List reports, newest first (moderators)
      parameters:
        - { name: state, in: query, schema: { type: string, enum: [open, resolved] } }
        - { name: limit, in: query, schema: { type: integer, format: int64, minimum: 1, maximum: 50, default: 50 } }
        - { name: cursor, in: query, schema: { type: string } }
        - $ref: "#/components/parameters/HearthUser"
      responses:
        "200":
          description: A page of reports. When filtering by `state`, a page can be empty even though more pages follow.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/ReportPage" }
        default: { $ref: "#/components/responses/Problem" }
  /v1/moderation/reports/{id}:
    post:
      operationId: resolveReport
      tags: [moderation]
      summary: Resolve a report (moderators)
      parameters:
        - { name: id, in: path, required: true, schema: { type: string, pattern: "^[0-9]{1,10}-[0-9a-f]{32}$" } }
        - $ref: "#/components/parameters/HearthUser"
      requestBody:
        required: true
        content:
          application/json:
            schema: { $ref: "#/components/schemas/ResolveReport" }
      responses:
        "200":
          description: The updated report.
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
        - $ref: "#/components/parameters/HearthUser"
      responses:
        "204":
          description: The evidence was erased. The report itself is kept.
        default: { $ref: "#/components/responses/Problem" }
  /v1/moderation/suspensions:
    get:
      operationId: readSuspensions
      tags: [moderation]
      summary: List active suspensions, ordered by user ID (moderators)
      parameters:
        - { name: limit, in: query, schema: { type: integer, format: int64, minimum: 1, maximum: 5000, default: 5000 } }
        - { name: cursor, in: query, schema: { type: string } }
        - $ref: "#/components/parameters/HearthUser"
      responses:
        "200":
          description: A page of suspensions. It can be short or empty even though more pages follow.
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
        - $ref: "#/components/parameters/HearthUser"
      requestBody:
        required: true
        content:
          application/json:
            schema: { $ref: "#/components/schemas/SuspendUser" }
      responses:
        "200":
          description: The user is suspended. All edges enforce this within about 3 seconds.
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
        - $ref: "#/components/parameters/HearthUser"
      responses:
        "204":
          description: The suspension was lifted. All edges admit the user again within about 3 seconds.
        default: { $ref: "#/components/responses/Problem" }
  /v1/moderation/rules:
    get:
      operationId: readRules
      tags: [moderation]
      summary: Get the automatic rules (tenant admins)
      parameters:
        - $ref: "#/components/parameters/HearthUser"
      responses:
        "200":
          description: The complete list.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/RuleList" }
        default: { $ref: "#/components/responses/Problem" }
    put:
      operationId: setRules
      tags: [moderation]
      summary: Replace the automatic rules (tenant admins)
      parameters:
        - $ref: "#/components/parameters/HearthUser"
      requestBody:
        required: true
        content:
          application/json:
            schema: { $ref: "#/components/schemas/RuleList" }
      responses:
        "200":
          description: The new rules, which apply to all later messages and edits.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/RuleList" }
        default: { $ref: "#/components/responses/Problem" }
  /v1/moderation/audit:
    get:
      operationId: readAudit
      tags: [moderation]
      summary: List audit entries, newest first (moderators)
      parameters:
        - { name: limit, in: query, schema: { type: integer, format: int64, minimum: 1, maximum: 50, default: 50 } }
        - { name: cursor, in: query, schema: { type: string } }
        - $ref: "#/components/parameters/HearthUser"
      responses:
        "200":
          description: The requested page.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/AuditPage" }
        default: { $ref: "#/components/responses/Problem" }
  /v1/erasures:
    post:
      operationId: createErasure
      tags: [compliance]
      summary: Erase a user, a group or a channel permanently (tenant admins)
      parameters:
        - $ref: "#/components/parameters/HearthUser"
      requestBody:
        required: true
        content:
          application/json:
            schema: { $ref: "#/components/schemas/CreateErasure" }
      responses:
        "202":
          description: The new or existing erasure.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/Erasure" }
        default: { $ref: "#/components/responses/Problem" }
    get:
      operationId: listErasures
      tags: [compliance]
      summary: List erasures, newest first (tenant admins, role compliance)
      parameters:
        - { name: limit, in: query, schema: { type: integer, format: int64, minimum: 1, maximum: 200, default: 50 } }
        - { name: cursor, in: query, schema: { type: string } }
        - $ref: "#/components/parameters/HearthUser"
      responses:
        "200":
          description: The requested page.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/ErasurePage" }
        default: { $ref: "#/components/responses/Problem" }
  /v1/erasures/{id}:
    get:
      operationId: readErasure
      tags: [compliance]
      summary: Get an erasure (tenant admins, role compliance, the erased user)
      parameters:
        - { name: id, in: path, required: true, schema: { type: string } }
        - $ref: "#/components/parameters/HearthUser"
      responses:
        "200":
          description: The erasure.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/Erasure" }
        default: { $ref: "#/components/responses/Problem" }
    delete:
      operationId: cancelErasure
      tags: [compliance]
      summary: Cancel an erasure before its `effective_ms` (tenant admins)
      parameters:
        - { name: id, in: path, required: true, schema: { type: string } }
        - $ref: "#/components/parameters/HearthUser"
      responses:
        "204": { description: The erasure is cancelled. }
        default: { $ref: "#/components/responses/Problem" }
  /v1/retention:
    get:
      operationId: readRetention
      tags: [compliance]
      summary: Get the retention policy (tenant admins)
      parameters:
        - $ref: "#/components/parameters/HearthUser"
      responses:
        "200":
          description: The policy that was set last.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/Retention" }
        default: { $ref: "#/components/responses/Problem" }
    put:
      operationId: setRetention
      tags: [compliance]
      summary: Replace the retention policy (tenant admins)
      parameters:
        - $ref: "#/components/parameters/HearthUser"
      requestBody:
        required: true
        content:
          application/json:
            schema: { $ref: "#/components/schemas/RetentionPolicy" }
      responses:
        "200":
          description: The new policy. Longer periods apply at once, and shorter ones at `effective_ms`.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/Retention" }
        default: { $ref: "#/components/responses/Problem" }
  /v1/legal-holds:
    post:
      operationId: placeLegalHold
      tags: [compliance]
      summary: Place a legal hold (role compliance)
      parameters:
        - $ref: "#/components/parameters/IdempotencyKey"
        - $ref: "#/components/parameters/HearthUser"
      requestBody:
        required: true
        content:
          application/json:
            schema: { $ref: "#/components/schemas/PlaceLegalHold" }
      responses:
        "202":
          description: The hold, which is being placed.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/LegalHold" }
        default: { $ref: "#/components/responses/Problem" }
    get:
      operationId: listLegalHolds
      tags: [compliance]
      summary: List legal holds (role compliance)
      parameters:
        - $ref: "#/components/parameters/HearthUser"
      responses:
        "200":
          description: The holds that have not been released.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/LegalHolds" }
        default: { $ref: "#/components/responses/Problem" }
  /v1/legal-holds/{id}:
    get:
      operationId: readLegalHold
      tags: [compliance]
      summary: Read a legal hold (role compliance)
      parameters:
        - { name: id, in: path, required: true, schema: { type: string } }
        - $ref: "#/components/parameters/HearthUser"
      responses:
        "200":
          description: The hold.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/LegalHold" }
        default: { $ref: "#/components/responses/Problem" }
    delete:
      operationId: releaseLegalHold
      tags: [compliance]
      summary: Release a legal hold (role compliance)
      parameters:
        - { name: id, in: path, required: true, schema: { type: string } }
        - $ref: "#/components/parameters/HearthUser"
      responses:
        "204": { description: The hold was released. Its copy and its takeouts are being deleted. }
        default: { $ref: "#/components/responses/Problem" }
  /v1/takeouts:
    post:
      operationId: createTakeout
      tags: [compliance]
      summary: Request a ZIP archive of a user's data or of a legal hold
      description: A user can request their own data once per day.
      parameters:
        - $ref: "#/components/parameters/HearthUser"
      requestBody:
        content:
          application/json:
            schema: { $ref: "#/components/schemas/CreateTakeout" }
      responses:
        "202":
          description: The takeout, which is being built.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/Takeout" }
        default: { $ref: "#/components/responses/Problem" }
  /v1/takeouts/{id}:
    get:
      operationId: readTakeout
      tags: [compliance]
      summary: Read a takeout that the caller requested
      description: The id `latest` stands for the last takeout that the caller requested of their own data.
      parameters:
        - { name: id, in: path, required: true, schema: { type: string } }
        - $ref: "#/components/parameters/HearthUser"
      responses:
        "200":
          description: The takeout, with a URL if it is ready.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/Takeout" }
        default: { $ref: "#/components/responses/Problem" }
  /v1/takeout-files/{ticket}:
    get:
      operationId: downloadTakeout
      tags: [compliance]
      summary: Download a takeout with a signed URL
      security: []
      parameters:
        - { name: ticket, in: path, required: true, schema: { type: string } }
      responses:
        "200": { description: The archive., content: { application/zip: {} } }
        "206": { description: The requested range., content: { application/zip: {} } }
        "416": { description: The range starts beyond the end of the file. }
        default: { $ref: "#/components/responses/Problem" }
  /v1/audit:
    get:
      operationId: readAuditLog
      tags: [compliance]
      summary: Read the hash-chained audit log, oldest first (role compliance)
      parameters:
        - { name: after, in: query, schema: { type: integer, format: int64, minimum: 0, maximum: 9007199254740991, default: 0 } }
        - { name: limit, in: query, schema: { type: integer, format: int64, minimum: 1, maximum: 1000, default: 1000 } }
        - $ref: "#/components/parameters/HearthUser"
      responses:
        "200":
          description: The entries after `after`, with a signed head.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/AuditLog" }
        default: { $ref: "#/components/responses/Problem" }
  /v1/attestation-keys:
    get:
      operationId: readAttestationKeys
      tags: [compliance]
      summary: List the public keys that sign attestations and audit heads
      parameters:
        - $ref: "#/components/parameters/HearthUser"
      responses:
        "200":
          description: A JWK Set with every key that the tenant's regions have used.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/AttestationKeys" }
        default: { $ref: "#/components/responses/Problem" }
webhooks:
  message.check:
    post:
      operationId: checkMessage
      tags: [callbacks]
      summary: Decide whether a message may be sent
      description: Hearth posts every plaintext send and edit, except those of `app:` itself, to the tenant's `check_url` before it is committed.
      security: []
      parameters:
        - { name: webhook-id, in: header, required: true, description: The same for every retry., schema: { type: string } }
        - { name: webhook-timestamp, in: header, required: true, description: Unix seconds., schema: { type: string } }
        - { name: webhook-signature, in: header, required: true, description: Standard Webhooks signatures made with the secrets in `check_secret_file`., schema: { type: string } }
      requestBody:
        required: true
        content:
          application/json:
            schema: { $ref: "#/components/schemas/CheckRequest" }
      responses:
        "200":
          description: The decision. After any other response the sender gets `check_unavailable`, unless the tenant's `check_failure` is `allow`.
          content:
            application/json:
              schema:
                title: CheckResponse
                type: object
                required: [allow]
                properties:
                  allow: { type: boolean }
                  reason: { type: string, description: Returned to the sender as the `detail` of `message_refused`. }
components:
  securitySchemes:
    identityToken:
      type: http
      scheme: bearer
      bearerFormat: JWT
      description: A token from the tenant's identity provider or from `hearth token`. Its claims are `iss`, `aud` (`hearth`), `sub` (the user id), `tenant`, `exp`, `iat` and optionally `device`. An application's backend uses the `sub` `app:`, which needs an issuer with `app = true` (see `app.md`). The key determines the algorithm, which is EdDSA or one of the ES, RS and PS algorithms.
    streamToken:
      type: http
      scheme: bearer
      bearerFormat: JWT
      description: A token from `POST /v1/ws/token`.
  parameters:
    HearthUser:
      name: Hearth-User
      in: header
      description: The percent-encoded id of the user as whom `app:` makes this request. Other callers and reserved ids get `forbidden`, and an erased user `erased`.
      schema: { type: string, minLength: 1 }
      example: alice
    IdempotencyKey:
      name: Idempotency-Key
      in: header
      description: A new random value for each thing to create. A repeat with the same key and body returns the same thing, including its secret.
      schema: { type: string, minLength: 1 }
      example: 6f1c0b7e9a2d4c58b3e1f07a5d9c2e84
    MediaId:
      name: id
      in: path
      required: true
      schema: { type: string, pattern: "^med_[0-9a-f]{32}$" }
    MediaProxy:
      name: proxy
      in: query
      description: Returns URLs that go through the edge even if the file is stored in a bucket. The web client needs this because its Content Security Policy allows only edges.
      schema: { type: boolean }
    BlobTicket:
      name: ticket
      in: path
      required: true
      schema: { type: string }
    InviteCode:
      name: code
      in: path
      required: true
      schema: { type: string, minLength: 1, maxLength: 128 }
      example: inv_ceaacaacaabqaaicamcakbqhbaequcymbuha6
    InviteId:
      name: invite_id
      in: path
      required: true
      schema: { type: string, pattern: "^[0-9a-f]{32}$" }
    UserCursor:
      name: cursor
      in: query
      description: The `next` value from the previous page.
      schema: { type: string, minLength: 1, maxLength: 128, pattern: "^[A-Za-z0-9_@-][A-Za-z0-9._@-]*$" }
    UserLimit:
      name: limit
      in: query
      schema: { type: integer, format: int64, minimum: 1, maximum: 1000, default: 100 }
    AtLeastVer:
      name: at_least_ver
      in: query
      description: The latest `ver` that the client has seen. The response is at least this recent.
      schema: { type: integer, format: int64, minimum: 0, maximum: 9223372036854775807 }
    List:
      name: list
      in: query
      description: Starts the response with `hello` and a `sync.done` that lists all conversations of the user in `unknown` and `vers`.
      schema: { type: boolean, default: false }
    Watch:
      name: watch
      in: query
      description: Up to 200 comma-separated ids of users to watch, as with `presence.watch`. Write a comma within an id as a tab (`%09`).
      schema: { type: string, pattern: "^$|^[^\\u0000-\\u0008\\u000A-\\u001F\\u007F-\\u009F\\u061C\\u200E\\u200F\\u2028-\\u202E\\u2066-\\u2069\\uFDD0-\\uFDEF\\uFFFE\\uFFFF\U0001FFFE-\U0001FFFF\U0002FFFE-\U0002FFFF\U0003FFFE-\U0003FFFF\U0004FFFE-\U0004FFFF\U0005FFFE-\U0005FFFF\U0006FFFE-\U0006FFFF\U0007FFFE-\U0007FFFF\U0008FFFE-\U0008FFFF\U0009FFFE-\U0009FFFF\U000AFFFE-\U000AFFFF\U000BFFFE-\U000BFFFF\U000CFFFE-\U000CFFFF\U000DFFFE-\U000DFFFF\U000EFFFE-\U000EFFFF\U000FFFFE-\U000FFFFF\U0010FFFE-\U0010FFFF,]{1,128}(,[^\\u0000-\\u0008\\u000A-\\u001F\\u007F-\\u009F\\u061C\\u200E\\u200F\\u2028-\\u202E\\u2066-\\u2069\\uFDD0-\\uFDEF\\uFFFE\\uFFFF\U0001FFFE-\U0001FFFF\U0002FFFE-\U0002FFFF\U0003FFFE-\U0003FFFF\U0004FFFE-\U0004FFFF\U0005FFFE-\U0005FFFF\U0006FFFE-\U0006FFFF\U0007FFFE-\U0007FFFF\U0008FFFE-\U0008FFFF\U0009FFFE-\U0009FFFF\U000AFFFE-\U000AFFFF\U000BFFFE-\U000BFFFF\U000CFFFE-\U000CFFFF\U000DFFFE-\U000DFFFF\U000EFFFE-\U000EFFFF\U000FFFFE-\U000FFFFF\U0010FFFE-\U0010FFFF,]{1,128}){0,199}$", example: alice }
    Presence:
      name: presence
      in: query
      description: The presence of this device. Defaults to `online`.
      schema: { type: string, enum: [online, away, dnd, invisible] }
    Device:
      name: device_id
      in: query
      description: The device id, used if the token has none.
      schema: { type: string, minLength: 1, maxLength: 128 }
    DeviceId:
      name: device_id
      in: path
      required: true
      schema: { type: string, minLength: 1, maxLength: 128 }
    HandshakeVer:
      name: ver
      in: path
      required: true
      description: The `ver` of an `mls.commit` or `mls.welcome` event.
      schema: { type: integer, format: int64, minimum: 1, maximum: 9223372036854775807 }
    ConversationId:
      name: id
      in: path
      required: true
      schema: { $ref: "#/components/schemas/ConversationId" }
    UserId:
      name: user
      in: path
      required: true
      description: A user id of 1 to 128 bytes. Encode a slash as `%2F`.
      schema: { type: string, minLength: 1, maxLength: 128, pattern: "^[A-Za-z0-9_@-][A-Za-z0-9._@-]*$" }
    Seq:
      name: seq
      in: path
      required: true
      description: The `seq` of the message.
      schema: { type: integer, format: int64, minimum: 1, maximum: 9223372036854775807 }
    Emoji:
      name: emoji
      in: path
      required: true
      description: One emoji, or the `:name:` of one of the tenant's custom reactions.
      schema: { type: string, minLength: 1, maxLength: 64, pattern: "^[^\\x00-\\x1f\\x7f-\\x9f/]+$" }
      example: 👍
    ClientMsgId:
      name: client_msg_id
      in: query
      description: An idempotency key. Retries with the same key are deduplicated.
      schema: { type: string, pattern: "^[A-Za-z0-9_-]{1,64}$" }
    Limit:
      name: limit
      in: query
      schema: { type: integer, format: int64, minimum: 1, maximum: 200, default: 50 }
  responses:
    Ack:
      description: The change was committed with the durability stated in the response.
      content:
        application/json:
          schema: { $ref: "#/components/schemas/AckPayload" }
    Problem:
      description: The request failed and had no effect, except with `home_unavailable`, where the outcome is unknown.
      headers:
        Retry-After:
          description: The delay before retrying, in seconds. Sent with 429 and 503.
          schema: { type: integer, format: int64 }
      content:
        application/problem+json:
          schema: { $ref: "#/components/schemas/Problem" }
  schemas:
    HookPost:
      type: object
      description: A message to post. Without `body`, it is parsed in Slack's or Discord's format.
      properties:
        body: { type: string }
        text: { type: string }
        client_msg_id: { type: string }
        username: { type: string }
      examples:
        - { body: Build 7 passed., client_msg_id: build-7 }
    DeviceList:
      type: object
      required: [devices]
      properties:
        devices: { type: array, items: { $ref: "#/components/schemas/DeviceEntry" } }
      additionalProperties: true
    DeviceEntry:
      allOf:
        - $ref: "#/components/schemas/DeviceView"
        - type: object
          required: [push]
          additionalProperties: true
          properties:
            push: { type: [string, "null"], description: "The device's push provider: `fcm`, `apns`, `expo` or `webpush`." }
      additionalProperties: true
    PushRegistration:
      type: object
      required: [provider]
      properties:
        preview: { $ref: "#/components/schemas/PushPreview" }
        quiet_hours:
          type: [object, "null"]
          description: The device receives no notifications between these local times.
          required: [from, to, time_zone]
          properties:
            from: { type: string, pattern: "^[0-2][0-9]:[0-5][0-9]$" }
            to: { type: string, pattern: "^[0-2][0-9]:[0-5][0-9]$" }
            time_zone: { type: string, description: "An IANA time zone name, such as `Europe/Berlin`." }
        provider: { type: string, enum: [fcm, apns, expo, webpush] }
        token: { type: string, description: "Required for `fcm`, `apns` and `expo`." }
        platform: { type: string, description: "`ios` or `android`. Optional for `expo`." }
        topic: { type: string, description: The app's bundle id. Required for `apns`. }
        environment: { type: string, description: "`production`, `sandbox` or `development`. Required for `apns`." }
        subscription: { $ref: "#/components/schemas/WebPushSubscription" }
      x-one-of:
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
          required: [provider, token]
          properties:
            provider: { const: expo }
            token: { type: string, minLength: 1, maxLength: 2048 }
            platform: { type: string, enum: [ios, android], description: "With `android`, the app displays its notifications itself." }
        - type: object
          required: [provider, subscription]
          properties:
            provider: { const: webpush }
            subscription: { $ref: "#/components/schemas/WebPushSubscription" }
    WebPushSubscription:
      type: object
      description: A browser's `PushSubscription` as JSON.
      required: [endpoint, keys]
      properties:
        endpoint: { type: string, maxLength: 2048, description: A public HTTPS URL. }
        keys:
          type: object
          required: [p256dh, auth]
          properties:
            p256dh: { type: string, description: The 65-byte public key in base64url. }
            auth: { type: string, description: The 16-byte authentication secret in base64url. }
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
    AccountCreated:
      type: "object"
      description: "Response to `POST /v1/accounts`."
      required: ["user_id"]
      additionalProperties: true
      properties:
        user_id: {"type": "string", "description": "The opaque user id."}
      examples:
        - {"user_id": "acc_5d1c0a7e93b24f6688e1c2d3a4b5f607"}
    AccountEntry:
      type: "object"
      description: "A built-in account."
      required: ["user_id", "username", "roles"]
      additionalProperties: true
      properties:
        deactivated: {"type": "boolean", "description": "True if a tenant admin has deactivated the account."}
        reset_paused: {"type": "boolean", "description": "True if its reset link is rejected because the admin who created it has lost their access."}
        roles: {"type": "array", "description": "The tenant roles.", "items": {"type": "string"}}
        user_id: {"type": "string", "description": "The opaque user id."}
        username: {"type": "string", "description": "The username as it was registered."}
      examples:
        - {"roles": ["moderator"], "user_id": "acc_5d1c0a7e93b24f6688e1c2d3a4b5f607", "username": "ann"}
    AccountsResponse:
      type: "object"
      description: "Response to `GET /v1/accounts`."
      required: ["accounts", "next"]
      additionalProperties: true
      properties:
        accounts: {"type": "array", "description": "In an arbitrary but stable order.", "items": {"$ref": "#/components/schemas/AccountEntry"}}
        next: {"type": ["string", "null"], "description": "The `cursor` for the next page, or null on the last page."}
      examples:
        - {"accounts": [{"roles": [], "user_id": "acc_5d1c0a7e93b24f6688e1c2d3a4b5f607", "username": "ann"}], "next": null}
    AckPayload:
      type: "object"
      description: "Payload of `message.ack`, and the HTTP response to a send, edit, deletion or reaction."
      required: ["seq", "epoch", "ts_ms", "durability", "duplicate"]
      additionalProperties: true
      properties:
        duplicate: {"type": "boolean", "description": "True if an earlier request with this `client_msg_id` was already committed."}
        durability: {"$ref": "#/components/schemas/Durability", "description": "The durability that the change has reached."}
        epoch: {"type": "integer", "description": "The epoch in which the change was committed. Never decreases within a conversation.", "format": "int64", "minimum": 0}
        message_id: {"type": "string", "description": "The id of a newly sent message. It is the same for every retry."}
        seq: {"type": "integer", "description": "The `seq` of the message.", "format": "int64", "minimum": 0}
        ts_ms: {"type": "integer", "description": "When the change was ordered, in Unix milliseconds.", "format": "int64", "minimum": 0}
        ver: {"type": "integer", "description": "The `ver` of the change.", "format": "int64", "minimum": 0}
      examples:
        - {"duplicate": false, "durability": "multi-region", "epoch": 3, "message_id": "msg_4nqhvh6bgzr6kzv2e5nqc6x3aa", "seq": 42, "ts_ms": 1767225600123, "ver": 45}
    AddedPayload:
      type: "object"
      description: "A member who was added to a conversation."
      required: ["user_id", "role"]
      additionalProperties: true
      properties:
        role: {"$ref": "#/components/schemas/Role", "description": "The member's role."}
        user_id: {"type": "string", "description": "The user id."}
      examples:
        - {"role": "member", "user_id": "dave"}
    AttachmentPayload:
      type: "object"
      description: "A file attached to a message. A send needs only `media_id`. A delivered message also has the name, type and size, but never a URL."
      required: ["media_id"]
      additionalProperties: true
      properties:
        bytes: {"type": "integer", "description": "The download size in bytes.", "format": "int64", "maximum": 9223372036854775807, "minimum": 0}
        content_type: {"type": "string", "description": "The media type, detected from the content."}
        duration_ms: {"type": "integer", "description": "The duration of audio or video in milliseconds.", "format": "int64", "maximum": 9223372036854775807, "minimum": 0}
        height: {"type": "integer", "description": "The displayed height of an image or video in pixels.", "format": "int64", "maximum": 4294967295, "minimum": 0}
        media_id: {"type": "string", "description": "The file's id. `GET /v1/media/{id}` returns its URL.", "maxLength": 64, "minLength": 1}
        name: {"type": "string", "description": "The file name given by the uploader."}
        width: {"type": "integer", "description": "The displayed width of an image or video in pixels.", "format": "int64", "maximum": 4294967295, "minimum": 0}
      examples:
        - {"bytes": 48213, "content_type": "image/jpeg", "height": 600, "media_id": "med_0001514c7be1a09d44c2f6e83b5d1907", "name": "lamp.jpg", "width": 800}
    Attestation:
      type: "object"
      description: "A region's signed statement that it has purged the data."
      required: ["region", "jws"]
      additionalProperties: true
      properties:
        jws: {"type": "string", "description": "A compact JWS, signed with a key from `GET /v1/attestation-keys`."}
        region: {"type": "string"}
      examples:
        - {"jws": "eyJhbGciOiJFZERTQSJ9.e30.c2ln", "region": "eu-west"}
    AttestationKey:
      type: "object"
      description: "A region's public key as a JWK."
      required: ["kty", "crv", "x", "kid", "region"]
      additionalProperties: true
      properties:
        crv: {"type": "string", "description": "Always `Ed25519`."}
        kid: {"type": "string", "description": "The key's thumbprint (RFC 7638)."}
        kty: {"type": "string", "description": "Always `OKP`."}
        region: {"type": "string", "description": "The region that holds the private key."}
        x: {"type": "string", "description": "The public key in base64url."}
      examples:
        - {"crv": "Ed25519", "kid": "kPrK_qmxVWaYVA9wwBF6Iuo3vVzz7TxHCTwXBygrS4k", "kty": "OKP", "region": "eu-west", "x": "11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo"}
    AttestationKeys:
      type: "object"
      description: "Response to `GET /v1/attestation-keys`."
      required: ["keys"]
      additionalProperties: true
      properties:
        keys: {"type": "array", "items": {"$ref": "#/components/schemas/AttestationKey"}}
      examples:
        - {"keys": []}
    AuditEntry:
      type: "object"
      description: "An entry in a tenant's audit stream."
      required: ["ts_ms", "action", "detail"]
      additionalProperties: true
      properties:
        action: {"type": "string", "description": "The action as a noun and a verb, such as `user.suspend`."}
        by: {"type": "string", "description": "The acting user. Absent if an automatic rule acted."}
        detail: {"type": "object", "description": "The ids of the affected resources.", "additionalProperties": true}
        ts_ms: {"type": "integer", "description": "When the action was taken, in Unix milliseconds.", "format": "int64", "minimum": 0}
      examples:
        - {"action": "user.reinstate", "by": "ada", "detail": {"user_id": "mal"}, "ts_ms": 1767225600000}
    AuditLine:
      type: "object"
      description: "An entry of the hash-chained audit log."
      required: ["n", "line", "hash"]
      additionalProperties: true
      properties:
        hash: {"type": "string", "description": "SHA-256, in hex, of the previous entry's `hash` followed by `line`."}
        line: {"type": "string", "description": "JSON text with `ts_ms`, `action`, `detail` and optionally `by`. Users appear as subjects."}
        n: {"type": "integer", "description": "The number of the entry. Starts at 1 and has no gaps.", "format": "int64", "minimum": 0}
      examples:
        - {"hash": "5d0c7e3a91b24f68a7c1e09b3d4f6a825d0c7e3a91b24f68a7c1e09b3d4f6a82", "line": "{\"ts_ms\":1767225600000,\"action\":\"rules.set\",\"detail\":{\"rules\":[]}}", "n": 1}
    AuditLog:
      type: "object"
      description: "Response to `GET /v1/audit`."
      required: ["entries", "head"]
      additionalProperties: true
      properties:
        entries: {"type": "array", "description": "Oldest first.", "items": {"$ref": "#/components/schemas/AuditLine"}}
        head: {"type": "string", "description": "A JWS of `tenant` and of `n` and `hash` of the page's last entry. The claims `after` and `after_hash` identify the entry before the page."}
      examples:
        - {"entries": [], "head": "eyJhbGciOiJFZERTQSJ9.e30.c2ln"}
    AuditPage:
      type: "object"
      description: "Response to `GET /v1/moderation/audit`."
      required: ["entries", "next"]
      additionalProperties: true
      properties:
        entries: {"type": "array", "items": {"$ref": "#/components/schemas/AuditEntry"}}
        next: {"type": ["string", "null"], "description": "The `cursor` for the next page, or null on the last page."}
      examples:
        - {"entries": [], "next": null}
    BackupsResponse:
      type: "object"
      description: "Response to `GET /v1/backups`: the state of the backup of the tenant's zone, and of the renewal of the server's certificate."
      required: ["configured"]
      additionalProperties: true
      properties:
        certificate_error: {"type": "string", "description": "Why the last renewal or reload of the certificate failed. Absent if it succeeded."}
        configured: {"type": "boolean", "description": "Whether the zone has a backup destination."}
        drill_error: {"type": "string", "description": "Present if that drill failed, or if the next one is overdue."}
        error: {"type": "string", "description": "Why the backup has fallen behind. Absent while it works."}
        last_drill_ms: {"type": "integer", "description": "When the server last tested a restore of the backup, in Unix milliseconds.", "format": "int64", "minimum": 0}
        last_success_ms: {"type": "integer", "description": "Every change that was acknowledged before this time is at the destination. In Unix milliseconds.", "format": "int64", "minimum": 0}
        on_data_disk: {"type": "boolean", "description": "True if the destination is on the same file system as the data."}
        prune_error: {"type": "string", "description": "Why the last backup could not delete the expired ones."}
      examples:
        - {"configured": true, "last_drill_ms": 1767139200000, "last_success_ms": 1767225600400}
    BanEntry:
      type: "object"
      description: "A ban or mute that is in force."
      required: ["user_id", "kind", "by"]
      additionalProperties: true
      properties:
        by: {"type": "string", "description": "The admin or owner who imposed it."}
        kind: {"$ref": "#/components/schemas/RestrictionKind", "description": "Whether the user is banned or muted."}
        until_ms: {"type": "integer", "description": "When the restriction ends, in Unix milliseconds. Absent if it lasts until it is lifted.", "format": "int64", "minimum": 0}
        user_id: {"type": "string", "description": "The restricted user."}
      examples:
        - {"by": "alice", "kind": "mute", "until_ms": 1767312000000, "user_id": "mallory"}
    BansResponse:
      type: "object"
      description: "Response to `GET /v1/groups/{id}/bans`."
      required: ["bans", "next"]
      additionalProperties: true
      properties:
        bans: {"type": "array", "description": "One page of the bans and mutes in force, ordered by user id.", "items": {"$ref": "#/components/schemas/BanEntry"}}
        next: {"type": ["string", "null"], "description": "The `cursor` for the next page, or null on the last page."}
      examples:
        - {"bans": [{"by": "alice", "kind": "mute", "until_ms": 1767312000000, "user_id": "mallory"}], "next": null}
    BehindPayload:
      type: "object"
      description: "Payload of `behind`."
      required: ["from_seq", "to_seq"]
      additionalProperties: true
      properties:
        from_seq: {"type": "integer", "description": "The first message that was not delivered live.", "format": "int64", "minimum": 0}
        to_seq: {"type": "integer", "description": "The last message that was not delivered live.", "format": "int64", "minimum": 0}
      examples:
        - {"from_seq": 43, "to_seq": 61}
    BlockedPayload:
      type: "object"
      description: "Payload of `user.blocked`, sent to the blocking user's own sessions."
      required: ["user_id", "blocked"]
      additionalProperties: true
      properties:
        blocked: {"type": "boolean", "description": "`true` if the user was blocked, `false` if unblocked."}
        user_id: {"type": "string", "description": "The user id."}
      examples:
        - {"blocked": true, "user_id": "mallory"}
    BlocksResponse:
      type: "object"
      description: "Response to `GET /v1/blocks`."
      required: ["user_ids"]
      additionalProperties: true
      properties:
        user_ids: {"type": "array", "description": "The blocked users, ordered by id.", "items": {"type": "string"}}
      examples:
        - {"user_ids": ["mallory"]}
    Bot:
      type: "object"
      description: "A bot user."
      required: ["user_id", "name", "created_by", "created_ms", "paused"]
      additionalProperties: true
      properties:
        created_by: {"type": "string", "description": "The admin who created the bot or last resumed it or replaced its token."}
        created_ms: {"type": "integer", "description": "When the bot was created, in Unix milliseconds.", "format": "int64", "minimum": 0}
        name: {"type": ["string", "null"], "description": "The display name."}
        paused: {"type": "boolean", "description": "Whether its token is rejected because its creator was signed out, demoted or suspended.", "readOnly": true}
        token: {"type": "string", "description": "The bot's token. Returned only on creation."}
        user_id: {"type": "string"}
      examples:
        - {"created_by": "alice", "created_ms": 1767225600123, "name": "Echo", "paused": false, "user_id": "bot:55ccc0756b6b64e8"}
    BotList:
      type: "object"
      description: "Response to `GET /v1/bots`."
      required: ["bots"]
      additionalProperties: true
      properties:
        bots: {"type": "array", "items": {"$ref": "#/components/schemas/Bot"}}
      examples:
        - {"bots": [{"created_by": "alice", "created_ms": 1767225600123, "name": "Echo", "paused": false, "user_id": "bot:55ccc0756b6b64e8"}]}
    ChangeMembers:
      type: "object"
      description: "Request body of `POST /v1/groups/{id}/members`."
      additionalProperties: false
      properties:
        add: {"type": "array", "description": "Users to add as members.", "items": {"type": "string", "example": "alice", "maxLength": 128, "minLength": 1, "pattern": "^[^\\u0000-\\u001F\\u007F-\\u009F\\u061C\\u200E\\u200F\\u2028-\\u202E\\u2066-\\u2069\\uFDD0-\\uFDEF\\uFFFE\\uFFFF\U0001FFFE-\U0001FFFF\U0002FFFE-\U0002FFFF\U0003FFFE-\U0003FFFF\U0004FFFE-\U0004FFFF\U0005FFFE-\U0005FFFF\U0006FFFE-\U0006FFFF\U0007FFFE-\U0007FFFF\U0008FFFE-\U0008FFFF\U0009FFFE-\U0009FFFF\U000AFFFE-\U000AFFFF\U000BFFFE-\U000BFFFF\U000CFFFE-\U000CFFFF\U000DFFFE-\U000DFFFF\U000EFFFE-\U000EFFFF\U000FFFFE-\U000FFFFF\U0010FFFE-\U0010FFFF]+$"}}
        remove: {"type": "array", "description": "Users to remove.", "items": {"type": "string", "example": "alice", "maxLength": 128, "minLength": 1, "pattern": "^[^\\u0000-\\u001F\\u007F-\\u009F\\u061C\\u200E\\u200F\\u2028-\\u202E\\u2066-\\u2069\\uFDD0-\\uFDEF\\uFFFE\\uFFFF\U0001FFFE-\U0001FFFF\U0002FFFE-\U0002FFFF\U0003FFFE-\U0003FFFF\U0004FFFE-\U0004FFFF\U0005FFFE-\U0005FFFF\U0006FFFE-\U0006FFFF\U0007FFFE-\U0007FFFF\U0008FFFE-\U0008FFFF\U0009FFFE-\U0009FFFF\U000AFFFE-\U000AFFFF\U000BFFFE-\U000BFFFF\U000CFFFE-\U000CFFFF\U000DFFFE-\U000DFFFF\U000EFFFE-\U000EFFFF\U000FFFFE-\U000FFFFF\U0010FFFE-\U0010FFFF]+$"}}
        roles: {"type": "object", "description": "Roles to assign, by user id.", "additionalProperties": {"$ref": "#/components/schemas/Role"}, "propertyNames": {"type": "string", "example": "alice", "maxLength": 128, "minLength": 1, "pattern": "^[^\\u0000-\\u001F\\u007F-\\u009F\\u061C\\u200E\\u200F\\u2028-\\u202E\\u2066-\\u2069\\uFDD0-\\uFDEF\\uFFFE\\uFFFF\U0001FFFE-\U0001FFFF\U0002FFFE-\U0002FFFF\U0003FFFE-\U0003FFFF\U0004FFFE-\U0004FFFF\U0005FFFE-\U0005FFFF\U0006FFFE-\U0006FFFF\U0007FFFE-\U0007FFFF\U0008FFFE-\U0008FFFF\U0009FFFE-\U0009FFFF\U000AFFFE-\U000AFFFF\U000BFFFE-\U000BFFFF\U000CFFFE-\U000CFFFF\U000DFFFE-\U000DFFFF\U000EFFFE-\U000EFFFF\U000FFFFE-\U000FFFFF\U0010FFFE-\U0010FFFF]+$"}}
      examples:
        - {"add": ["dave"], "remove": ["bob"], "roles": {"carol": "admin"}}
    ChangePassword:
      type: "object"
      description: "Body of `PUT /v1/accounts/me/password`."
      required: ["current", "password"]
      additionalProperties: false
      properties:
        current: {"type": "string", "description": "The current password."}
        password: {"type": "string", "description": "The new password: 12 to 1,024 characters, and not a common one.", "maxLength": 1024, "minLength": 12}
      examples:
        - {"current": "seven lamps in the harbour", "password": "correct horse battery staple"}
    ChangeSettings:
      type: "object"
      description: "Request body of `PATCH /v1/groups/{id}`. Omitted fields are left unchanged."
      additionalProperties: false
      properties:
        auto_join: {"type": ["boolean", "null"], "description": "Whether users join this open group at their first sign-in. Requires the role `tenant_admin`."}
        avatar_media_id: {"type": ["string", "null"], "description": "The media id of the avatar. An empty string clears it.", "pattern": "^[A-Za-z0-9_-]{0,64}$"}
        frozen: {"type": ["boolean", "null"], "description": "While true, nobody but `app:` can change the conversation. Only for `app:`."}
        history_visibility: {"description": "Whether members can see the messages from before they joined. It applies to current members too.", "anyOf": [{"$ref": "#/components/schemas/HistoryVisibility"}, {"type": "null"}]}
        join_policy: {"description": "The join policy.", "anyOf": [{"$ref": "#/components/schemas/JoinPolicy"}, {"type": "null"}]}
        meta: {"type": ["object", "null"], "description": "A JSON object of up to 4096 bytes, which replaces the previous one. Only for `app:`.", "additionalProperties": true}
        name: {"type": ["string", "null"], "description": "The group name, 1 to 256 bytes.", "maxLength": 256, "minLength": 1}
        post_policy: {"description": "The members who may post in a group.", "anyOf": [{"$ref": "#/components/schemas/PostPolicy"}, {"type": "null"}]}
        topic: {"type": ["string", "null"], "description": "The topic, up to 1024 bytes. An empty string clears it.", "maxLength": 1024}
      examples:
        - {"post_policy": "admins", "topic": "who lights the lamp"}
    ChangesResponse:
      type: "object"
      description: "Response to `GET /v1/conversations/{id}/changes`."
      required: ["changes", "ver", "has_more"]
      additionalProperties: true
      properties:
        changes: {"type": "array", "description": "The changes as stream frames (see `asyncapi.yaml`), in `ver` order.", "items": {"$ref": "#/components/schemas/ServerEvent"}}
        has_more: {"type": "boolean", "description": "Whether more changes follow."}
        ver: {"type": "integer", "description": "The last `ver` covered by this page. Pass it as `after_ver` to continue.", "format": "int64", "minimum": 0}
      examples:
        - {"changes": [], "has_more": false, "ver": 5}
    CheckInvitation:
      type: "object"
      description: "Body of `POST /v1/invitations/check` and `POST /v1/password-resets/check`."
      required: ["code"]
      additionalProperties: false
      properties:
        code: {"type": "string", "description": "The code to check."}
        tenant: {"type": ["string", "null"], "description": "Required if several tenants have accounts."}
      examples:
        - {"code": "3f9c0a7e5b1d4c68a2e4f6071b8d9c35"}
    CheckPayload:
      type: "object"
      description: "A message or an edit that has not been committed. An edit has only the fields that it replaces."
      required: ["sender", "client_msg_id", "body"]
      additionalProperties: true
      properties:
        attachments: {"type": "array", "description": "The attached files, with their names, types and sizes.", "items": {"$ref": "#/components/schemas/AttachmentPayload"}}
        body: {"type": "string", "description": "The text. It may be empty if there are attachments."}
        bot: {"type": "boolean", "description": "True if the sender is a bot or an incoming webhook."}
        client_msg_id: {"type": "string", "description": "The sender's idempotency key."}
        device_id: {"type": "string", "description": "The sending device. It is `app:` if the application acts as the sender."}
        mentions: {"type": "array", "description": "Ids of the mentioned users.", "items": {"type": "string"}}
        meta: {"description": "Arbitrary JSON from the sender."}
        reply_to: {"type": "integer", "description": "The `seq` of the message that this one replies to.", "format": "int64", "minimum": 0}
        sender: {"type": "string", "description": "The author."}
        seq: {"type": "integer", "description": "Only in an edit: the message that is edited.", "format": "int64", "minimum": 0}
        thread: {"type": "integer", "description": "The `seq` of the thread's root message.", "format": "int64", "minimum": 0}
        username: {"type": "string", "description": "The name under which an incoming webhook posts."}
      examples:
        - {"body": "Is it new?", "client_msg_id": "m1", "sender": "alice"}
    CheckRequest:
      type: "object"
      description: "The request that is posted to `check_url` before a message or an edit is committed."
      required: ["type", "conversation_id", "payload"]
      additionalProperties: true
      properties:
        conversation_id: {"$ref": "#/components/schemas/ConversationId", "description": "The conversation id."}
        external_id: {"type": "string", "description": "The application's id of the group, if it has one."}
        payload: {"$ref": "#/components/schemas/CheckPayload", "description": "The message or edit."}
        type: {"type": "string", "description": "Always `message.check`."}
      examples:
        - {"type": "message.check", "conversation_id": "cnv_ceaacaacaabqaaicamcakbqhbaequcymbuha6", "external_id": "order-1042", "payload": {"body": "Is it new?", "client_msg_id": "m1", "sender": "alice"}}
    ClaimKeyPackages:
      type: "object"
      description: "Request body of `POST /v1/key-packages/claim`."
      required: ["user_ids"]
      additionalProperties: false
      properties:
        user_ids: {"type": "array", "description": "The users whose devices will be added to a group.", "items": {"type": "string", "example": "alice", "maxLength": 128, "minLength": 1, "pattern": "^[^\\u0000-\\u001F\\u007F-\\u009F\\u061C\\u200E\\u200F\\u2028-\\u202E\\u2066-\\u2069\\uFDD0-\\uFDEF\\uFFFE\\uFFFF\U0001FFFE-\U0001FFFF\U0002FFFE-\U0002FFFF\U0003FFFE-\U0003FFFF\U0004FFFE-\U0004FFFF\U0005FFFE-\U0005FFFF\U0006FFFE-\U0006FFFF\U0007FFFE-\U0007FFFF\U0008FFFE-\U0008FFFF\U0009FFFE-\U0009FFFF\U000AFFFE-\U000AFFFF\U000BFFFE-\U000BFFFF\U000CFFFE-\U000CFFFF\U000DFFFE-\U000DFFFF\U000EFFFE-\U000EFFFF\U000FFFFE-\U000FFFFF\U0010FFFE-\U0010FFFF]+$"}, "maxItems": 200}
      examples:
        - {"user_ids": ["bob"]}
    ClaimedKeyPackage:
      type: "object"
      description: "A key package of one device."
      required: ["user_id", "device_id", "key_package"]
      additionalProperties: true
      properties:
        device_id: {"type": "string", "description": "The device id."}
        key_package: {"type": "string", "description": "The key package.", "contentEncoding": "base64"}
        user_id: {"type": "string", "description": "The user id."}
      examples:
        - {"device_id": "phone", "key_package": "AAEABQ==", "user_id": "bob"}
    ClaimedKeyPackages:
      type: "object"
      description: "Response to `POST /v1/key-packages/claim`."
      required: ["key_packages"]
      additionalProperties: true
      properties:
        key_packages: {"type": "array", "description": "One entry for each device that has a key package.", "items": {"$ref": "#/components/schemas/ClaimedKeyPackage"}}
      examples:
        - {"key_packages": [{"device_id": "phone", "key_package": "AAEABQ==", "user_id": "bob"}]}
    ClassifierCondition:
      type: "object"
      description: "The tenant's classifier scores the text at or above the threshold."
      required: ["kind", "url", "threshold"]
      additionalProperties: true
      properties:
        kind: {"type": "string", "const": "classifier"}
        threshold: {"type": "number", "format": "double", "maximum": 1, "minimum": 0}
        token: {"type": "string"}
        url: {"type": "string"}
      examples:
        - {"kind": "classifier", "threshold": 0.9, "url": "https://ml.example.org/score"}
    CommitAck:
      type: "object"
      description: "Response to `POST /v1/conversations/{id}/mls`."
      required: ["seq", "epoch", "ts_ms", "durability", "duplicate", "mls_epoch"]
      additionalProperties: true
      properties:
        duplicate: {"type": "boolean", "description": "True if an earlier request with this `client_msg_id` was already committed."}
        durability: {"$ref": "#/components/schemas/Durability", "description": "The durability that the change has reached."}
        epoch: {"type": "integer", "description": "The epoch in which the change was committed. Never decreases within a conversation.", "format": "int64", "minimum": 0}
        message_id: {"type": "string", "description": "The id of a newly sent message. It is the same for every retry."}
        mls_epoch: {"type": "integer", "description": "The MLS epoch that the commit started.", "format": "int64", "minimum": 0}
        seq: {"type": "integer", "description": "The `seq` of the message.", "format": "int64", "minimum": 0}
        ts_ms: {"type": "integer", "description": "When the change was ordered, in Unix milliseconds.", "format": "int64", "minimum": 0}
        ver: {"type": "integer", "description": "The `ver` of the change.", "format": "int64", "minimum": 0}
      examples:
        - {"duplicate": false, "durability": "multi-region", "epoch": 3, "mls_epoch": 4, "seq": 7, "ts_ms": 1767225600000, "ver": 12}
    ConfigResponse:
      type: "object"
      description: "Response to `GET /v1/config`: the information that a client needs before it has a token."
      required: ["region", "edges", "dev_login", "issuers", "features"]
      additionalProperties: true
      properties:
        accounts: {"type": "array", "description": "The tenants whose users can sign in with a password. Absent if there are none.", "items": {"type": "string"}}
        dev_login: {"type": "boolean", "description": "Whether `POST /v1/dev/token` is available. True only in a local mesh, for a local client."}
        dev_tenants: {"type": "array", "description": "The tenants that the development login offers, with the default first. Absent without it.", "items": {"type": "string"}}
        edges: {"type": "array", "description": "The edges that currently accept clients. An edge that cannot serve a tenant responds with `wrong_zone`.", "items": {"$ref": "#/components/schemas/EdgeEntry"}}
        features: {"type": "array", "description": "The optional features that the mesh currently supports, such as `receipts`.", "items": {"type": "string"}}
        issuers: {"type": "array", "description": "The identity providers at which users can sign in.", "items": {"$ref": "#/components/schemas/IssuerEntry"}}
        region: {"type": "string", "description": "The region of the responding edge."}
        team_name: {"type": "string", "description": "The `display_name` of the only tenant with accounts. Absent if it has none."}
      examples:
        - {"dev_login": false, "edges": [{"region": "eu-west", "url": "https://eu.chat.example"}], "features": ["edits", "reactions", "typing", "receipts", "threads", "pins", "invites", "profiles", "blocks", "presence", "resume", "channels"], "issuers": [], "region": "eu-west"}
    ConversationEntry:
      type: "object"
      description: "A group, channel or direct conversation of the tenant."
      required: ["conversation_id", "kind", "name"]
      additionalProperties: true
      properties:
        conversation_id: {"$ref": "#/components/schemas/ConversationId", "description": "The conversation id."}
        external_id: {"type": "string", "description": "The application's own id for the group. Absent if it has none."}
        kind: {"$ref": "#/components/schemas/ConversationKind", "description": "The kind of conversation."}
        name: {"type": ["string", "null"], "description": "The group name, or null for a direct conversation."}
      examples:
        - {"conversation_id": "cnv_ceaacaacaabqaaicamcakbqhbaequcymbuha6", "external_id": "order-1042", "kind": "group", "name": "Order 1042"}
    ConversationId:
      type: "string"
      description: "A conversation id. Clients must treat it as opaque."
      pattern: "^cnv_[a-z2-7]{37}$"
      examples:
        - "cnv_ceaacaacaabqaaicamcakbqhbaequcymbuha6"
    ConversationKind:
      type: "string"
      description: "The kind of a conversation.\n\n- `group`: A named conversation whose members have roles.\n- `direct`: The conversation between two users. Each pair has at most one.\n- `user`: A user's own stream of joins, leaves and settings. Never appears in an inbox.\n- `people`: One part of a tenant's user directory. Has no members and is hidden from clients.\n- `channel`: A group for many readers who cannot see each other.\n- `registry`: A service's table. Has no members and is hidden from clients."
      x-extensible-enum: ["group", "direct", "user", "people", "channel", "registry"]
    ConversationSettingsPayload:
      type: "object"
      description: "A user's private settings for one conversation. Also the payload of `conversation.settings`."
      required: ["muted_until_ms", "notify", "archived", "pinned", "marked_unread"]
      additionalProperties: true
      properties:
        archived: {"type": "boolean", "description": "Whether the conversation is archived."}
        marked_unread: {"type": "boolean", "description": "True if the user has marked the conversation as unread. Their next read receipt clears it."}
        muted_until_ms: {"type": ["integer", "null"], "description": "Notifications are muted until this time, in Unix milliseconds. Null if not muted.", "format": "int64", "minimum": 0}
        notify: {"$ref": "#/components/schemas/Notify", "description": "The messages that trigger a notification."}
        own_notify: {"type": "boolean", "description": "True if `notify` was set for this conversation. Otherwise it is the user's default."}
        pinned: {"type": "boolean", "description": "Whether the conversation is listed before unpinned ones."}
      examples:
        - {"archived": false, "marked_unread": false, "muted_until_ms": 1767312000000, "notify": "mentions", "pinned": true}
    ConversationThreadEntry:
      type: "object"
      description: "A thread of a conversation."
      required: ["seq", "last_seq"]
      additionalProperties: true
      properties:
        last_seq: {"type": "integer", "description": "The `seq` of the last reply.", "format": "int64", "minimum": 0}
        seq: {"type": "integer", "description": "The `seq` of the root message.", "format": "int64", "minimum": 0}
      examples:
        - {"last_seq": 12, "seq": 7}
    ConversationThreadsResponse:
      type: "object"
      description: "Response to `GET /v1/conversations/{id}/threads`."
      required: ["threads", "next"]
      additionalProperties: true
      properties:
        next: {"type": ["string", "null"], "description": "The cursor for the next page, or null on the last one. Other pages can be short or empty."}
        threads: {"type": "array", "description": "The threads, newest root first.", "items": {"$ref": "#/components/schemas/ConversationThreadEntry"}}
      examples:
        - {"next": null, "threads": [{"last_seq": 12, "seq": 7}]}
    ConversationsResponse:
      type: "object"
      description: "Response to `GET /v1/conversations`."
      required: ["conversations", "next"]
      additionalProperties: true
      properties:
        conversations: {"type": "array", "description": "One page, in no particular order. It can be short or empty even if more follow.", "items": {"$ref": "#/components/schemas/ConversationEntry"}}
        next: {"type": ["string", "null"], "description": "The `cursor` for the next page, or null on the last page."}
      examples:
        - {"conversations": [], "next": null}
    CreateAccount:
      type: "object"
      description: "Body of `POST /v1/accounts`."
      required: ["code", "username", "password"]
      additionalProperties: false
      properties:
        code: {"type": "string", "description": "An invitation, or the setup code."}
        display_name: {"type": ["string", "null"], "description": "Defaults to the username."}
        password: {"type": "string", "description": "The new password: 12 to 1,024 characters, and not a common one.", "maxLength": 1024, "minLength": 12}
        tenant: {"type": ["string", "null"], "description": "Required if several tenants have accounts."}
        username: {"type": "string", "description": "Up to 128 bytes. It is unique after Unicode normalisation and case folding."}
      examples:
        - {"code": "c41f9b7a02d35e68a1b4c7d0f3a69258", "display_name": "Ann Lee", "password": "correct horse battery staple", "username": "ann"}
    CreateErasure:
      type: "object"
      description: "Body of `POST /v1/erasures`. Exactly one field is required."
      additionalProperties: false
      properties:
        conversation_id: {"type": ["string", "null"], "description": "The group or channel to erase."}
        user_id: {"type": ["string", "null"], "description": "The user to erase. They must exist only if the tenant has nothing but built-in accounts."}
      examples:
        - {"user_id": "mallory"}
    CreateGroup:
      type: "object"
      description: "Request body of `POST /v1/groups`."
      required: ["name"]
      additionalProperties: false
      properties:
        client_group_id: {"type": ["string", "null"], "description": "The caller's idempotency key, which should be random. Repeating the request with the same key returns the existing group. The SDKs generate one if it is absent.", "pattern": "^[A-Za-z0-9_-]{1,64}$"}
        durability: {"description": "Defaults to the tenant's durability class.", "anyOf": [{"$ref": "#/components/schemas/Durability"}, {"type": "null"}]}
        encryption: {"description": "Makes the group end-to-end encrypted. Channels cannot be encrypted.", "anyOf": [{"$ref": "#/components/schemas/Encryption"}, {"type": "null"}]}
        external_id: {"type": ["string", "null"], "description": "The application's own id for the group: 1 to 256 bytes, unique in the tenant. Every later request with it returns the existing group. Only for `app:`.", "maxLength": 256, "minLength": 1}
        history_visibility: {"description": "Whether members can see the messages from before they joined. Defaults to `all`.", "anyOf": [{"$ref": "#/components/schemas/HistoryVisibility"}, {"type": "null"}]}
        home_region: {"type": ["string", "null"], "description": "Name of the home region. Defaults to the nearest region in the tenant's zone."}
        join_policy: {"description": "The join policy. Defaults to `invite`. An encrypted group cannot be `open`.", "anyOf": [{"$ref": "#/components/schemas/JoinPolicy"}, {"type": "null"}]}
        kind: {"description": "Defaults to `group`, which has up to 10,000 members. A `channel` has up to 1,000,000 members, who cannot see each other.", "anyOf": [{"$ref": "#/components/schemas/ConversationKind"}, {"type": "null"}], "enum": ["group", "channel", null]}
        members: {"type": "array", "description": "Initial members in addition to the caller.", "items": {"type": "string", "example": "alice", "maxLength": 128, "minLength": 1, "pattern": "^[^\\u0000-\\u001F\\u007F-\\u009F\\u061C\\u200E\\u200F\\u2028-\\u202E\\u2066-\\u2069\\uFDD0-\\uFDEF\\uFFFE\\uFFFF\U0001FFFE-\U0001FFFF\U0002FFFE-\U0002FFFF\U0003FFFE-\U0003FFFF\U0004FFFE-\U0004FFFF\U0005FFFE-\U0005FFFF\U0006FFFE-\U0006FFFF\U0007FFFE-\U0007FFFF\U0008FFFE-\U0008FFFF\U0009FFFE-\U0009FFFF\U000AFFFE-\U000AFFFF\U000BFFFE-\U000BFFFF\U000CFFFE-\U000CFFFF\U000DFFFE-\U000DFFFF\U000EFFFE-\U000EFFFF\U000FFFFE-\U000FFFFF\U0010FFFE-\U0010FFFF]+$"}, "maxItems": 1000}
        meta: {"type": ["object", "null"], "description": "A JSON object of up to 4096 bytes, which all members can read. Only for `app:`.", "additionalProperties": true}
        name: {"type": "string", "description": "The group name, 1 to 256 bytes.", "example": "alice", "maxLength": 256, "minLength": 1, "pattern": "^[^\\u0000-\\u001F\\u007F-\\u009F\\u061C\\u200E\\u200F\\u2028-\\u202E\\u2066-\\u2069\\uFDD0-\\uFDEF\\uFFFE\\uFFFF\U0001FFFE-\U0001FFFF\U0002FFFE-\U0002FFFF\U0003FFFE-\U0003FFFF\U0004FFFE-\U0004FFFF\U0005FFFE-\U0005FFFF\U0006FFFE-\U0006FFFF\U0007FFFE-\U0007FFFF\U0008FFFE-\U0008FFFF\U0009FFFE-\U0009FFFF\U000AFFFE-\U000AFFFF\U000BFFFE-\U000BFFFF\U000CFFFE-\U000CFFFF\U000DFFFE-\U000DFFFF\U000EFFFE-\U000EFFFF\U000FFFFE-\U000FFFFF\U0010FFFE-\U0010FFFF]+$"}
      examples:
        - {"durability": "multi-region", "home_region": "us-east", "kind": "group", "members": ["bob", "carol"], "name": "lighthouse keepers"}
    CreateInvitation:
      type: "object"
      description: "Body of `POST /v1/invitations`."
      additionalProperties: false
      properties:
        max_uses: {"type": ["integer", "null"], "description": "The number of accounts that it can create. Defaults to 1.", "format": "int64", "maximum": 1000000, "minimum": 1}
        ttl_s: {"type": ["integer", "null"], "description": "Its lifetime in seconds. Defaults to 7 days.", "format": "int64", "maximum": 31536000, "minimum": 1}
      examples:
        - {"max_uses": 10, "ttl_s": 86400}
    CreateInvite:
      type: "object"
      description: "Request body of `POST /v1/groups/{id}/invites`."
      additionalProperties: false
      properties:
        max_uses: {"type": ["integer", "null"], "description": "Maximum number of users who may join with the invite. Unlimited by default.", "format": "int64", "maximum": 4294967295, "minimum": 1}
        ttl_s: {"type": ["integer", "null"], "description": "Lifetime in seconds, at most one year. Defaults to one week.", "format": "int64", "maximum": 31536000, "minimum": 1}
      examples:
        - {"max_uses": 5, "ttl_s": 86400}
    CreateMedia:
      type: "object"
      description: "Request body of `POST /v1/media`."
      required: ["name", "content_type", "bytes"]
      additionalProperties: false
      properties:
        bytes: {"type": "integer", "description": "The exact size in bytes. The default limit is 1 GiB.", "format": "int64", "maximum": 9223372036854775807, "minimum": 1}
        content_type: {"type": "string", "description": "A hint only. The server detects the type from the content.", "maxLength": 255}
        name: {"type": "string", "description": "The file name: 1 to 255 characters, without control characters or directional overrides.", "maxLength": 255, "minLength": 1}
        part_bytes: {"type": ["integer", "null"], "description": "Requests a multipart upload with parts of at least this size. Files over 64 MiB are always multipart.", "format": "int64", "maximum": 9223372036854775807, "minimum": 65536}
        sha256: {"type": ["string", "null"], "description": "The expected SHA-256 in hex. Content that does not match is rejected.", "pattern": "^[0-9a-fA-F]{64}$"}
      examples:
        - {"bytes": 48213, "content_type": "image/jpeg", "name": "lamp.jpg"}
    CreateReport:
      type: "object"
      description: "Request body of `POST /v1/reports`."
      required: ["conversation_id", "seq", "reason"]
      additionalProperties: false
      properties:
        conversation_id: {"$ref": "#/components/schemas/ConversationId"}
        franking: {"description": "Reveals the content of an end-to-end encrypted message. Without it, the report has no text.", "anyOf": [{"$ref": "#/components/schemas/Franking"}, {"type": "null"}]}
        note: {"type": ["string", "null"], "description": "Further details for the moderators.", "maxLength": 2048}
        reason: {"type": "string", "description": "The reason: one line of at most 256 bytes.", "maxLength": 256, "minLength": 1}
        seq: {"type": "integer", "description": "The `seq` of the reported message.", "format": "int64", "maximum": 9223372036854775807, "minimum": 1}
      examples:
        - {"conversation_id": "cnv_ceaacaacaabqaaicamcakbqhbaequcymbuha6", "reason": "harassment", "seq": 7}
    CreateSubscription:
      type: "object"
      description: "Request body of `POST /v1/subscriptions`."
      required: ["url", "events"]
      additionalProperties: false
      properties:
        conversation_id: {"type": ["string", "null"], "description": "The conversation to subscribe to. Omit it to subscribe to the whole tenant."}
        events: {"type": "array", "description": "The event types to deliver.", "items": {"$ref": "#/components/schemas/WebhookEvent"}, "minItems": 1}
        url: {"type": "string", "description": "The URL to POST events to.", "maxLength": 2048}
      examples:
        - {"events": ["message.new"], "url": "https://bot.example/events"}
    CreateTakeout:
      type: "object"
      description: "Body of `POST /v1/takeouts`. Without a field, it requests the caller's own data."
      additionalProperties: false
      properties:
        legal_hold_id: {"type": ["string", "null"], "description": "Requests the copy that this legal hold keeps. Requires the role `compliance`."}
        user_id: {"type": ["string", "null"], "description": "Requests this user's data. Requires the role `tenant_admin`."}
      examples:
        - {"user_id": "alice"}
    DeadLetter:
      type: "object"
      description: "A range of undeliverable events in one conversation, with the result of the last attempt."
      required: ["from_ver", "to_ver", "failed_ms", "status", "error"]
      additionalProperties: true
      properties:
        conversation_id: {"$ref": "#/components/schemas/ConversationId", "description": "Absent for `user.erased` and `user.offline_digest`. Both versions are then 0."}
        erasure_id: {"type": "string", "description": "The erasure, if the event was `user.erased`."}
        error: {"type": "string", "description": "The cause of the failure: `status`, `unreachable`, `address_forbidden`, `backlog_full`, `expired`, `left` or `paused`."}
        event_id: {"type": "string", "description": "The `webhook-id`, if the event belongs to no conversation."}
        failed_ms: {"type": "integer", "description": "When delivery was abandoned, in Unix milliseconds.", "format": "int64", "minimum": 0}
        from_ver: {"type": "integer", "description": "The `ver` of the first event.", "format": "int64", "minimum": 0}
        status: {"type": ["integer", "null"], "description": "The receiver's HTTP status, or null if there was no response.", "format": "int64", "maximum": 65535, "minimum": 0}
        to_ver: {"type": "integer", "description": "The `ver` of the last event.", "format": "int64", "minimum": 0}
      examples:
        - {"conversation_id": "cnv_daaacaabaabsnmvetfo2ennx3aznrgopi4bcw", "error": "status", "failed_ms": 1767312000123, "from_ver": 7, "status": 500, "to_ver": 9}
    DeadLetterList:
      type: "object"
      description: "Response to `GET /v1/subscriptions/{id}/dead-letters`."
      required: ["dead_letters", "total"]
      additionalProperties: true
      properties:
        dead_letters: {"type": "array", "items": {"$ref": "#/components/schemas/DeadLetter"}}
        total: {"type": "integer", "description": "The number of entries, including those that are not listed.", "format": "int64", "minimum": 0}
      examples:
        - {"dead_letters": [{"conversation_id": "cnv_daaacaabaabsnmvetfo2ennx3aznrgopi4bcw", "error": "status", "failed_ms": 1767312000123, "from_ver": 7, "status": 500, "to_ver": 9}], "total": 1}
    DeletedPayload:
      type: "object"
      description: "Payload of `message.deleted`."
      required: ["seq", "ver", "epoch", "sender", "ts_ms"]
      additionalProperties: true
      properties:
        epoch: {"type": "integer", "description": "The epoch in which the change was committed.", "format": "int64", "minimum": 0}
        pins: {"type": "array", "description": "The remaining pins, if the deleted message was pinned.", "items": {"type": "integer", "format": "int64", "minimum": 0}}
        sender: {"type": "string", "description": "The user who deleted the message: its author or an admin."}
        seq: {"type": "integer", "description": "The `seq` of the message.", "format": "int64", "minimum": 0}
        thread: {"type": "integer", "description": "The root of the thread, if the deleted message was a reply.", "format": "int64", "minimum": 0}
        ts_ms: {"type": "integer", "description": "When the change was made, in Unix milliseconds.", "format": "int64", "minimum": 0}
        ver: {"type": "integer", "description": "Position of the change in its conversation. Starts at 1 and counts every change, not only messages.", "format": "int64", "minimum": 0}
      examples:
        - {"epoch": 3, "sender": "alice", "seq": 42, "ts_ms": 1767225620000, "ver": 47}
    DeliveryError:
      type: "object"
      description: "A failed attempt to deliver an event."
      required: ["failed_ms", "status", "error"]
      additionalProperties: true
      properties:
        error: {"type": "string", "description": "The cause of the failure: `status`, `unreachable` or `address_forbidden`."}
        failed_ms: {"type": "integer", "description": "When the attempt failed, in Unix milliseconds.", "format": "int64", "minimum": 0}
        status: {"type": ["integer", "null"], "description": "The receiver's HTTP status, or null if there was no response.", "format": "int64", "maximum": 65535, "minimum": 0}
      examples:
        - {"error": "status", "failed_ms": 1767312000123, "status": 503}
    DevTokenRequest:
      type: "object"
      description: "Request body of `POST /v1/dev/token`."
      required: ["user"]
      additionalProperties: false
      properties:
        email: {"type": ["string", "null"], "description": "The `email` claim of the token."}
        roles: {"type": "array", "description": "The user's roles in the tenant: `tenant_admin`, `moderator` or `compliance`.", "items": {"type": "string", "pattern": "^(tenant_admin|moderator|compliance)$"}}
        tenant: {"type": ["string", "null"], "description": "The user's tenant. Defaults to the first tenant in the world file."}
        user: {"type": "string", "description": "The user to issue the token for.", "example": "alice", "maxLength": 128, "minLength": 1, "pattern": "^[^\\u0000-\\u001F\\u007F-\\u009F\\u061C\\u200E\\u200F\\u2028-\\u202E\\u2066-\\u2069\\uFDD0-\\uFDEF\\uFFFE\\uFFFF\U0001FFFE-\U0001FFFF\U0002FFFE-\U0002FFFF\U0003FFFE-\U0003FFFF\U0004FFFE-\U0004FFFF\U0005FFFE-\U0005FFFF\U0006FFFE-\U0006FFFF\U0007FFFE-\U0007FFFF\U0008FFFE-\U0008FFFF\U0009FFFE-\U0009FFFF\U000AFFFE-\U000AFFFF\U000BFFFE-\U000BFFFF\U000CFFFE-\U000CFFFF\U000DFFFE-\U000DFFFF\U000EFFFE-\U000EFFFF\U000FFFFE-\U000FFFFF\U0010FFFE-\U0010FFFF]+$"}
      examples:
        - {"tenant": "demo", "user": "alice"}
    DevTokenResponse:
      type: "object"
      description: "Response to `POST /v1/dev/token`."
      required: ["token", "expires_at_ms"]
      additionalProperties: true
      properties:
        expires_at_ms: {"type": "integer", "description": "The expiry time, in Unix milliseconds.", "format": "int64", "minimum": 0}
        token: {"type": "string", "description": "An identity token that is valid for one hour."}
      examples:
        - {"expires_at_ms": 1767229200000, "token": "eyJhbGciOiJFZERTQSJ9.eyJzdWIiOiJhbGljZSJ9.c2ln"}
    DeviceReceipt:
      type: "object"
      description: "The delivery position of one device."
      required: ["device_id", "delivered_seq"]
      additionalProperties: true
      properties:
        delivered_seq: {"type": "integer", "description": "The highest `seq` delivered to the device.", "format": "int64", "minimum": 0}
        device_id: {"type": "string", "description": "The device id."}
      examples:
        - {"delivered_seq": 41, "device_id": "phone-1"}
    DeviceView:
      type: "object"
      description: "One of the caller's devices."
      required: ["device_id", "last_seen_ms", "region"]
      additionalProperties: true
      properties:
        device_id: {"type": "string", "description": "The device id."}
        last_seen_ms: {"type": "integer", "description": "When the device last had an open session, in Unix milliseconds. Lags by up to 30 seconds while a session is open.", "format": "int64", "minimum": 0}
        region: {"type": "string", "description": "The region in which the device was seen."}
      examples:
        - {"device_id": "phone-1", "last_seen_ms": 1760000000000, "region": "eu-west"}
    Durability:
      type: "string"
      description: "The replication that a change reaches before it is acknowledged.\n\n- `region`: A quorum within the home datacenter.\n- `multi-region`: A quorum across the zone's datacenters."
      x-extensible-enum: ["region", "multi-region"]
    E2ee:
      type: "string"
      description: "Whether a tenant's new conversations are end-to-end encrypted.\n\n- `allowed`: The creator chooses.\n- `required`: Only encrypted conversations can be created.\n- `off`: Only plain conversations can be created."
      x-extensible-enum: ["allowed", "required", "off"]
    EdgeEntry:
      type: "object"
      description: "An edge that accepts clients."
      required: ["region", "url"]
      additionalProperties: true
      properties:
        region: {"type": "string", "description": "The name of the edge's region."}
        url: {"type": "string", "description": "The base URL without a trailing slash, such as `https://edge.example.org`."}
      examples:
        - {"region": "eu-west", "url": "https://eu.chat.example"}
    EditMessage:
      type: "object"
      description: "Request body of `PATCH /v1/conversations/{id}/messages/{seq}`."
      required: ["client_msg_id"]
      additionalProperties: false
      properties:
        body: {"type": "string", "description": "The new text, up to 16384 bytes of UTF-8. It may be empty if the message has attachments. Required unless there is a `ciphertext`.", "maxLength": 16384}
        ciphertext: {"type": ["string", "null"], "description": "In an encrypted conversation, the MLS application message that replaces `body`, up to 32768 bytes.", "contentEncoding": "base64"}
        client_msg_id: {"type": "string", "description": "The caller's idempotency key for the edit.", "pattern": "^[A-Za-z0-9_-]{1,64}$"}
        mentions: {"type": ["array", "null"], "description": "The new list of mentioned users. If omitted, the list is unchanged.", "items": {"type": "string", "example": "alice", "maxLength": 128, "minLength": 1, "pattern": "^[^\\u0000-\\u001F\\u007F-\\u009F\\u061C\\u200E\\u200F\\u2028-\\u202E\\u2066-\\u2069\\uFDD0-\\uFDEF\\uFFFE\\uFFFF\U0001FFFE-\U0001FFFF\U0002FFFE-\U0002FFFF\U0003FFFE-\U0003FFFF\U0004FFFE-\U0004FFFF\U0005FFFE-\U0005FFFF\U0006FFFE-\U0006FFFF\U0007FFFE-\U0007FFFF\U0008FFFE-\U0008FFFF\U0009FFFE-\U0009FFFF\U000AFFFE-\U000AFFFF\U000BFFFE-\U000BFFFF\U000CFFFE-\U000CFFFF\U000DFFFE-\U000DFFFF\U000EFFFE-\U000EFFFF\U000FFFFE-\U000FFFFF\U0010FFFE-\U0010FFFF]+$"}, "maxItems": 64}
        meta: {"description": "The new `meta`: arbitrary JSON of up to 4096 bytes, or `null` to remove it. If omitted, it is unchanged."}
      examples:
        - {"body": "Ship passed the cape at dawn.", "client_msg_id": "b-4"}
    EditedPayload:
      type: "object"
      description: "Payload of `message.edited`."
      required: ["seq", "ver", "epoch", "sender", "ts_ms", "body"]
      additionalProperties: true
      properties:
        attachments: {"type": "array", "description": "Attached files. In a send, each must be ready and readable by the sender.", "items": {"$ref": "#/components/schemas/AttachmentPayload"}, "maxItems": 10}
        body: {"type": "string", "description": "The text, up to 16384 bytes of UTF-8. May be empty only if the message has attachments, a `ciphertext` or a `body_kind`, or was deleted. A request may omit it if it has a `ciphertext`.", "maxLength": 16384}
        body_kind: {"type": "string", "description": "Present if the text is unavailable: `sealed`, `opaque` or `unknown`."}
        ciphertext: {"type": "string", "description": "In an encrypted conversation, the MLS application message that replaces `body`, up to 32768 bytes.", "contentEncoding": "base64"}
        epoch: {"type": "integer", "description": "The epoch in which the change was committed.", "format": "int64", "minimum": 0}
        mentions: {"type": "array", "description": "Ids of the mentioned users. The reserved id `all:` mentions every member.", "items": {"type": "string"}, "maxItems": 64}
        meta: {"description": "Arbitrary JSON from the sender, up to 4096 bytes. Preserved byte for byte."}
        reply_to: {"type": "integer", "description": "The `seq` of the message that this one replies to.", "format": "int64", "minimum": 1}
        sender: {"type": "string", "description": "The user who edited the message."}
        seq: {"type": "integer", "description": "The `seq` of the message.", "format": "int64", "minimum": 0}
        thread: {"type": "integer", "description": "The `seq` of the thread's root message.", "format": "int64", "minimum": 1}
        ts_ms: {"type": "integer", "description": "When the change was made, in Unix milliseconds.", "format": "int64", "minimum": 0}
        ver: {"type": "integer", "description": "Position of the change in its conversation. Starts at 1 and counts every change, not only messages.", "format": "int64", "minimum": 0}
      examples:
        - {"body": "The lamp is lit again.", "epoch": 3, "sender": "alice", "seq": 42, "ts_ms": 1767225610000, "ver": 46}
    Encryption:
      type: "string"
      description: "The end-to-end encryption of a conversation. It is chosen at creation and never changes.\n\n- `mls`: Messaging Layer Security (RFC 9420)."
      x-extensible-enum: ["mls"]
    Erasure:
      type: "object"
      description: "The erasure of a user, a conversation or the whole tenant."
      required: ["erasure_id", "state", "requested_ms", "effective_ms", "waiting_for", "counts", "kept", "attestations"]
      additionalProperties: true
      properties:
        attestations: {"type": "array", "items": {"$ref": "#/components/schemas/Attestation"}}
        conversation_id: {"$ref": "#/components/schemas/ConversationId", "description": "The erased conversation."}
        counts: {"$ref": "#/components/schemas/ErasureCounts"}
        effective_ms: {"type": "integer", "description": "When its grace period ends, in Unix milliseconds. Until then it can be cancelled.", "format": "int64", "minimum": 0}
        erasure_id: {"type": "string"}
        hidden_ms: {"type": "integer", "description": "When it became `hidden`, in Unix milliseconds.", "format": "int64", "minimum": 0}
        kept: {"type": "array", "description": "Data retained by design: `audit`, `reports` or `legal_hold`.", "items": {"type": "string"}}
        purged_ms: {"type": "integer", "description": "When the last region purged it, in Unix milliseconds.", "format": "int64", "minimum": 0}
        requested_ms: {"type": "integer", "description": "When the erasure was first requested, in Unix milliseconds.", "format": "int64", "minimum": 0}
        state: {"$ref": "#/components/schemas/ErasureState"}
        subject: {"type": "string", "description": "The pseudonym of the erased user."}
        tenant: {"type": "string", "description": "The erased tenant, if the erasure covers all of it."}
        unknown_user_ids: {"type": "array", "description": "The named ids of which the tenant has no trace. Only in the response to `POST`, and absent if an outage prevented the check.", "items": {"type": "string"}}
        waiting_for: {"type": "array", "description": "The regions that delay the next state.", "items": {"type": "string"}}
      examples:
        - {"attestations": [], "counts": {"conversations": 3, "messages": 120}, "effective_ms": 1767484800000, "erasure_id": "ers_5d0c7e3a91b24f68a7c1e09b3d4f6a82", "kept": ["audit"], "requested_ms": 1767225600000, "state": "pending", "subject": "5d0c7e3a91b24f68a7c1e09b3d4f6a82", "waiting_for": ["ap-south"]}
    ErasureCounts:
      type: "object"
      description: "The extent of an erasure. The numbers are final once it is `hidden`."
      required: ["conversations", "messages"]
      additionalProperties: true
      properties:
        conversations: {"type": "integer", "description": "The conversations that the user is or was in, or 1 for the erasure of a conversation.", "format": "int64", "minimum": 0}
        messages: {"type": "integer", "description": "The erased messages, excluding those that were already deleted.", "format": "int64", "minimum": 0}
      examples:
        - {"conversations": 3, "messages": 120}
    ErasurePage:
      type: "object"
      description: "Response to `GET /v1/erasures`."
      required: ["erasures", "next"]
      additionalProperties: true
      properties:
        erasures: {"type": "array", "description": "Newest first.", "items": {"$ref": "#/components/schemas/Erasure"}}
        next: {"type": ["string", "null"], "description": "The `cursor` for the next page, or null on the last page."}
      examples:
        - {"erasures": [], "next": null}
    ErasureState:
      type: "string"
      description: "`hidden` means that the API no longer returns the data, and `purged` that no region stores it."
      x-extensible-enum: ["pending", "hidden", "purged", "cancelled"]
    ErrorCode:
      type: "string"
      description: "A stable, machine-readable error code. See `errors.md` for meanings and remedies.\n\n- `bad_frame`: The frame is not a valid envelope: invalid JSON, nested too deeply, or a missing or mistyped field.\n- `unknown_type`: The server does not support this frame type.\n- `too_large`: A frame, body or field exceeds its size limit.\n- `unauthenticated`: The token is missing or invalid.\n- `token_expired`: The token has expired.\n- `forbidden`: The user's role or token does not permit the operation.\n- `not_a_member`: The conversation exists in the user's tenant, but the user is not a member.\n- `blocked`: The other user of the direct conversation, or a user being added to a group, has blocked the caller.\n- `not_found`: The resource does not exist in the user's tenant.\n- `bad_request`: The request is well formed but invalid.\n- `rate_limited`: A rate limit was exceeded.\n- `quota_exceeded`: A tenant quota has been reached. Waiting does not help.\n- `client_msg_id_reused`: The `client_msg_id` was already used with different content.\n- `invite_expired`: The invite link has expired.\n- `invite_used_up`: The invite link has reached its maximum number of uses.\n- `conflict`: The request depends on a state that the resource does not have, such as an `at_least_ver` that was lost with a region, or an incomplete upload.\n- `resume_invalid`: The `resume` ticket was already used, has expired, or belongs to another user.\n- `cursor_expired`: The event cursor is too old, or too many events were missed.\n- `home_unavailable`: The conversation's home cannot be reached. The request may or may not have been applied.\n- `residency_denied`: The tenant's residency zone does not permit the operation.\n- `wrong_zone`: This edge is not allowed to serve the tenant's zone.\n- `draining`: This edge is draining.\n- `overloaded`: The node is overloaded.\n- `internal`: The server encountered a bug.\n- `unsupported`: The deployment is not configured for this operation.\n- `erased`: The user has been erased, and the user id can never be used again.\n- `mls_stale_epoch`: The commit or ciphertext was made for an MLS epoch that the group is not in.\n- `mls_client_mismatch`: The devices in the MLS group would not match the members of the conversation.\n- `mls_lost`: The commit or ciphertext was acknowledged, but its MLS epoch was lost with a region.\n- `message_refused`: The application's send check refused the message or edit. It was not stored.\n- `check_unavailable`: The application's send check gave no valid response in time. Nothing was stored."
      x-extensible-enum: ["bad_frame", "unknown_type", "too_large", "unauthenticated", "token_expired", "forbidden", "not_a_member", "blocked", "not_found", "bad_request", "rate_limited", "quota_exceeded", "client_msg_id_reused", "invite_expired", "invite_used_up", "conflict", "resume_invalid", "cursor_expired", "home_unavailable", "residency_denied", "wrong_zone", "draining", "overloaded", "internal", "unsupported", "erased", "mls_stale_epoch", "mls_client_mismatch", "mls_lost", "message_refused", "check_unavailable"]
    ErrorPayload:
      type: "object"
      description: "Payload of `error`."
      required: ["code", "message"]
      additionalProperties: true
      properties:
        code: {"$ref": "#/components/schemas/ErrorCode", "description": "The machine-readable error code."}
        message: {"type": "string", "description": "A human-readable description."}
        retry_after_ms: {"type": "integer", "description": "Suggested delay before retrying, in milliseconds.", "format": "int64", "minimum": 0}
      examples:
        - {"code": "not_a_member", "message": "you are not a member of this conversation"}
    EventPayload:
      type: "object"
      description: "The fields of all event payloads. The event's `type` determines which are present."
      additionalProperties: true
      properties:
        acting_region: {"type": "string", "description": "In `conversation.joined`, `conversation.updated`. The region that currently serves the conversation."}
        active: {"type": "boolean", "description": "In `reaction`. `true` adds the reaction, `false` removes it."}
        added: {"type": "array", "description": "In `conversation.updated`. Added members.", "items": {"$ref": "#/components/schemas/AddedPayload"}}
        all: {"type": "boolean", "description": "In `reaction`. Whether this reaction was removed for all users. `count` is then 0."}
        alternatives: {"type": "array", "description": "In `goaway`. URLs of other edges, best first.", "items": {"type": "string"}}
        archived: {"type": "boolean", "description": "In `conversation.settings`. Whether the conversation is archived."}
        attachments: {"type": "array", "description": "In `message.edited`, `message.new`. Attached files. In a send, each must be ready and readable by the sender.", "items": {"$ref": "#/components/schemas/AttachmentPayload"}}
        auto_join: {"type": "boolean", "description": "In `conversation.joined`, `conversation.updated`."}
        avatar_media_id: {"type": ["string", "null"], "description": "In `conversation.joined`, `conversation.updated`, `user.updated`."}
        blocked: {"type": "boolean", "description": "In `user.blocked`. `true` if the user was blocked, `false` if unblocked."}
        body: {"type": "string", "description": "In `message.edited`, `message.new`. The text, up to 16384 bytes of UTF-8. May be empty only if the message has attachments, a `ciphertext` or a `body_kind`, or was deleted. A request may omit it if it has a `ciphertext`."}
        body_kind: {"type": "string", "description": "In `message.edited`, `message.new`. Present if the text is unavailable: `sealed`, `opaque` or `unknown`."}
        bot: {"type": "boolean", "description": "In `message.new`, `user.updated`."}
        by: {"type": "string", "description": "In `conversation.left`, `conversation.updated`."}
        ciphertext: {"type": "string", "description": "In `message.edited`, `message.new`. In an encrypted conversation, the MLS application message that replaces `body`, up to 32768 bytes."}
        client_msg_id: {"type": "string", "description": "In `message.new`, `mls.commit`, `mls.lost`."}
        code: {"type": "string", "description": "In `error`. The machine-readable error code."}
        commit: {"type": "string", "description": "In `mls.commit`. The commit. If it is absent, get it from `/v1/conversations/{id}/mls/commits/{ver}`."}
        conversation_id: {"type": "string", "description": "In `conversation.joined`. The conversation id."}
        count: {"type": "integer", "description": "In `reaction`. Number of users with this reaction on the message after the change.", "format": "int64"}
        deactivated: {"type": "boolean", "description": "In `user.updated`. True if a tenant admin has deactivated the user's account, or if the user is a deleted bot."}
        deleted: {"type": "boolean", "description": "In `message.new`. True if the message was deleted. It then has no content."}
        deleted_by: {"type": "string", "description": "In `message.new`. The user who deleted the message."}
        device_id: {"type": "string", "description": "In `hello`, `message.new`, `mls.commit`, `mls.proposal`, `mls.unreadable`."}
        devices: {"type": "array", "description": "In `mls.welcome`. The devices that the Welcome is for.", "items": {"$ref": "#/components/schemas/MlsDeviceEntry"}}
        display_name: {"type": ["string", "null"], "description": "In `user.updated`. The display name, or null if none is set."}
        draft: {"$ref": "#/components/schemas/TypingDraft", "description": "In `typing`. Part of a streamed reply. Only bots and `app:` send it."}
        duplicate: {"type": "boolean", "description": "In `message.ack`. True if an earlier request with this `client_msg_id` was already committed."}
        durability: {"type": "string", "description": "In `conversation.joined`, `message.ack`."}
        edge: {"type": "string", "description": "In `hello`. Name of the edge."}
        edited_ts_ms: {"type": "integer", "description": "In `message.new`. When the message was last edited, in Unix milliseconds.", "format": "int64"}
        emoji: {"type": "string", "description": "In `reaction`. The reaction."}
        encryption: {"type": "string", "description": "In `conversation.joined`. Present if the conversation is end-to-end encrypted."}
        epoch: {"type": "integer", "description": "In `conversation.joined`, `conversation.left`, `conversation.updated`, `message.ack`, `message.deleted`, `message.edited`, `message.new`, `mls.commit`, `mls.lost`, `mls.proposal`, `mls.reset`, `mls.unreadable`, `mls.welcome`, `reaction`.", "format": "int64"}
        expires_at_ms: {"type": "integer", "description": "In `token.renewed`. When the session ends unless the token is renewed again, in Unix milliseconds.", "format": "int64"}
        expires_ms: {"type": "integer", "description": "In `typing`. Treat the user as having stopped if no further `typing` frame arrives within this many milliseconds.", "format": "int64"}
        external_id: {"type": "string", "description": "In `conversation.joined`, `conversation.updated`."}
        first_seq: {"type": "integer", "description": "In `conversation.updated`, `sync.reset`. The messages before this `seq` have expired. Discard them with their reactions and pins.", "format": "int64"}
        following: {"type": "boolean", "description": "In `thread.updated`. Whether replies notify the user."}
        from_seq: {"type": "integer", "description": "In `behind`, `mls.unreadable`.", "format": "int64"}
        frozen: {"type": "boolean", "description": "In `conversation.joined`, `conversation.updated`."}
        generation: {"type": "integer", "description": "In `mls.commit`, `mls.lost`, `mls.proposal`, `mls.reset`, `mls.unreadable`, `mls.welcome`. Number of resets of the group so far.", "format": "int64"}
        head_seq: {"type": "integer", "description": "In `conversation.joined`, `sync.reset`. The `seq` of the latest message, or 0 if there is none.", "format": "int64"}
        heads: {"type": "object", "description": "In `sync.done`. The latest `seq` of each requested conversation.", "additionalProperties": {"type": "integer", "format": "int64"}}
        heartbeat_ms: {"type": "integer", "description": "In `hello`. The heartbeat interval. A client or server that is silent for twice as long is considered disconnected.", "format": "int64"}
        history_visibility: {"type": "string", "description": "In `conversation.joined`, `conversation.updated`."}
        home_region: {"type": "string", "description": "In `conversation.joined`, `conversation.updated`."}
        join_policy: {"type": "string", "description": "In `conversation.joined`, `conversation.updated`."}
        joined_seq: {"type": "integer", "description": "In `conversation.joined`. The first `seq` that can count as unread for the member.", "format": "int64"}
        key_package: {"type": "string", "description": "In `mls.proposal`. The key package of a device that is to be added."}
        kind: {"type": "string", "description": "In `conversation.joined`, `mls.proposal`, `receipt`."}
        last_seen_ms: {"type": "integer", "description": "In `presence`. When the user was last online, in Unix milliseconds. Present only for offline users who share it.", "format": "int64"}
        limits: {"$ref": "#/components/schemas/HelloLimits", "description": "In `hello`. Size limits of the session."}
        listing: {"$ref": "#/components/schemas/Listing", "description": "In `sync.done`. Present for the first `sync` or `resume` of a session, and for the next `sync` after a listing that was partial or had pending conversations."}
        marked_unread: {"type": "boolean", "description": "In `conversation.settings`. True if the user has marked the conversation as unread. Their next read receipt clears it."}
        member_count: {"type": "integer", "description": "In `conversation.joined`, `conversation.updated`.", "format": "int64"}
        mentions: {"type": "array", "description": "In `message.edited`, `message.new`. Ids of the mentioned users. The reserved id `all:` mentions every member.", "items": {"type": "string"}}
        message: {"type": "string", "description": "In `error`. A human-readable description."}
        message_id: {"type": "string", "description": "In `message.ack`, `message.new`."}
        meta: {"description": "In `conversation.joined`, `conversation.updated`, `message.edited`, `message.new`, `user.updated`."}
        mls_epoch: {"type": "integer", "description": "In `mls.commit`, `mls.lost`, `mls.proposal`, `mls.reset`, `mls.unreadable`, `mls.welcome`. The MLS epoch after the change.", "format": "int64"}
        muted_until_ms: {"type": ["integer", "null"], "description": "In `conversation.settings`. Notifications are muted until this time, in Unix milliseconds. Null if not muted.", "format": "int64"}
        name: {"type": ["string", "null"], "description": "In `conversation.joined`, `conversation.updated`."}
        notify: {"type": "string", "description": "In `conversation.settings`. The messages that trigger a notification."}
        own_notify: {"type": "boolean", "description": "In `conversation.settings`. True if `notify` was set for this conversation. Otherwise it is the user's default."}
        pinned: {"type": "boolean", "description": "In `conversation.settings`. Whether the conversation is listed before unpinned ones."}
        pins: {"type": "array", "description": "In `conversation.joined`, `conversation.updated`, `message.deleted`.", "items": {"type": "integer", "format": "int64"}}
        post_policy: {"type": "string", "description": "In `conversation.joined`, `conversation.updated`."}
        reactions: {"type": "array", "description": "In `message.new`. The reactions to the message. Only in history pages.", "items": {"$ref": "#/components/schemas/ReactionEntry"}}
        read_seq: {"type": "integer", "description": "In `mls.unreadable`, `thread.updated`.", "format": "int64"}
        reason: {"type": "string", "description": "In `goaway`, `sync.reset`."}
        reconnect_after_ms: {"type": "integer", "description": "In `goaway`. Minimum delay before reconnecting, in milliseconds.", "format": "int64"}
        recovered: {"type": "boolean", "description": "In `message.new`. True if the message was appended again, with a new `seq`, after a lost region returned."}
        region: {"type": "string", "description": "In `hello`. Name of the edge's region."}
        removed: {"type": "array", "description": "In `conversation.updated`. Removed members.", "items": {"type": "string"}}
        removed_by: {"type": "string", "description": "In `reaction`. The admin or owner who removed the reaction. Absent if users change their own."}
        reply_to: {"type": "integer", "description": "In `message.edited`, `message.new`. The `seq` of the message that this one replies to.", "format": "int64"}
        restore: {"$ref": "#/components/schemas/Restore", "description": "In `hello`. The last restore of the tenant's zone. Absent if the edge has not reached the zone yet."}
        resume: {"type": "string", "description": "In `hello`. A single-use ticket for `resume`, valid for 24 hours at any edge."}
        retry_after_ms: {"type": "integer", "description": "In `error`. Suggested delay before retrying, in milliseconds.", "format": "int64"}
        rewritten: {"type": "boolean", "description": "In `conversation.updated`. Whether an erased user's id was replaced in earlier messages and changes. Clients should reload what they have cached of the conversation."}
        role: {"type": "string", "description": "In `conversation.joined`. The user's role."}
        roles: {"type": "object", "description": "In `conversation.updated`. Existing members whose role changed, with the new role.", "additionalProperties": {"type": "string"}}
        sender: {"type": "string", "description": "In `message.deleted`, `message.edited`, `message.new`, `mls.commit`, `mls.lost`, `reaction`."}
        sender_alias: {"type": "string", "description": "In `message.new`. For a webhook whose id lacks the hash of its creator, the id with that hash."}
        seq: {"type": "integer", "description": "In `message.ack`, `message.deleted`, `message.edited`, `message.new`, `reaction`, `receipt`, `thread.updated`.", "format": "int64"}
        server_time_ms: {"type": "integer", "description": "In `hello`, `pong`. The server's clock, in Unix milliseconds.", "format": "int64"}
        session_id: {"type": "string", "description": "In `hello`. The id of this session."}
        settings: {"$ref": "#/components/schemas/UserSettingsPayload", "description": "In `user.updated`. The user's privacy and notification settings."}
        state: {"type": "string", "description": "In `presence`, `typing`."}
        status_text: {"type": ["string", "null"], "description": "In `user.updated`. The user's status text."}
        tenant: {"type": "string", "description": "In `hello`. The tenant from the token."}
        thread: {"type": "integer", "description": "In `message.deleted`, `message.edited`, `message.new`, `receipt`, `typing`.", "format": "int64"}
        thread_last_seq: {"type": "integer", "description": "In `message.new`. The `seq` of the latest reply in the thread. Only in history pages.", "format": "int64"}
        thread_replies: {"type": "integer", "description": "In `message.new`. Number of replies in the message's thread. Only in history pages.", "format": "int64"}
        to_seq: {"type": "integer", "description": "In `behind`, `mls.unreadable`.", "format": "int64"}
        topic: {"type": ["string", "null"], "description": "In `conversation.joined`, `conversation.updated`."}
        ts_ms: {"type": "integer", "description": "In `message.ack`, `message.deleted`, `message.edited`, `message.new`, `reaction`.", "format": "int64"}
        unknown: {"type": "object", "description": "In `sync.done`. The latest `seq` of each conversation of the user that the request did not name, or 0 while its home has not responded. Filled only if `listing` is present.", "additionalProperties": {"type": "integer", "format": "int64"}}
        user_id: {"type": "string", "description": "In `hello`, `mls.proposal`, `mls.unreadable`, `presence`, `receipt`, `typing`, `user.blocked`, `user.updated`."}
        username: {"type": "string", "description": "In `message.new`, `user.updated`."}
        ver: {"type": "integer", "description": "In `conversation.joined`, `conversation.left`, `conversation.updated`, `message.ack`, `message.deleted`, `message.edited`, `message.new`, `mls.commit`, `mls.lost`, `mls.proposal`, `mls.reset`, `mls.unreadable`, `mls.welcome`, `reaction`, `sync.reset`.", "format": "int64"}
        vers: {"type": "object", "description": "In `sync.done`. The latest `ver` of each requested conversation.", "additionalProperties": {"type": "integer", "format": "int64"}}
        welcome: {"type": "string", "description": "In `mls.welcome`. The Welcome. If it is absent, get it from `/v1/conversations/{id}/mls/commits/{ver}`."}
        withdrawn: {"type": "boolean", "description": "In `mls.unreadable`. Whether the device has shown the messages, so that earlier reports no longer apply."}
        zone: {"type": "string", "description": "In `conversation.joined`. The residency zone in which the conversation is stored."}
    Franking:
      type: "object"
      description: "The content of an end-to-end encrypted message, as its recipient decrypted it."
      required: ["plaintext", "key"]
      additionalProperties: false
      properties:
        key: {"type": "string", "description": "The 32-byte franking key.", "contentEncoding": "base64"}
        plaintext: {"type": "string", "description": "The application data after the franking key.", "contentEncoding": "base64"}
      examples:
        - {"key": "AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=", "plaintext": "eyJib2R5IjoiaGkifQ=="}
    GoawayPayload:
      type: "object"
      description: "Payload of `goaway`."
      required: ["reconnect_after_ms", "alternatives", "reason"]
      additionalProperties: true
      properties:
        alternatives: {"type": "array", "description": "URLs of other edges, best first.", "items": {"type": "string"}}
        reason: {"type": "string", "description": "A human-readable reason."}
        reconnect_after_ms: {"type": "integer", "description": "Minimum delay before reconnecting, in milliseconds.", "format": "int64", "minimum": 0}
      examples:
        - {"alternatives": ["http://127.0.0.1:8081"], "reason": "draining", "reconnect_after_ms": 1500}
    GroupEntry:
      type: "object"
      description: "A group or channel in the directory."
      required: ["conversation_id", "kind", "name", "named_ms", "topic", "member_count", "joined", "join_policy", "auto_join"]
      additionalProperties: true
      properties:
        auto_join: {"type": "boolean", "description": "Whether users join the group at their first sign-in."}
        conversation_id: {"$ref": "#/components/schemas/ConversationId", "description": "The conversation id."}
        deactivated_count: {"type": "integer", "description": "The number of deactivated members. Absent if there are none.", "format": "int64", "minimum": 0}
        join_policy: {"$ref": "#/components/schemas/JoinPolicy", "description": "The join policy."}
        joined: {"type": "boolean", "description": "Whether the caller is a member."}
        kind: {"$ref": "#/components/schemas/ConversationKind", "description": "The kind of conversation."}
        member_count: {"type": "integer", "description": "The total number of members.", "format": "int64", "minimum": 0}
        name: {"type": "string", "description": "The group name."}
        named_ms: {"type": "integer", "description": "When the group got this name, in Unix milliseconds.", "format": "int64", "minimum": 0}
        topic: {"type": ["string", "null"], "description": "The topic, or null if none is set."}
      examples:
        - {"auto_join": false, "conversation_id": "cnv_ceaacaacaabqaaicamcakbqhbaequcymbuha6", "join_policy": "open", "joined": false, "kind": "group", "member_count": 2, "name": "lighthouse keepers", "named_ms": 1767225600000, "topic": "who lights the lamp"}
    GroupPayload:
      type: "object"
      description: "A conversation of any kind, as seen by its members."
      required: ["conversation_id", "kind", "name", "zone", "home_region", "home_pinned", "acting_region", "durability", "epoch", "head_seq", "first_seq", "member_count", "members", "topic", "avatar_media_id", "post_policy", "join_policy", "auto_join", "history_visibility", "frozen", "pins"]
      additionalProperties: true
      properties:
        acting_region: {"type": "string", "description": "The region that currently serves the conversation."}
        auto_join: {"type": "boolean", "description": "Whether users join the group at their first sign-in."}
        avatar_media_id: {"type": ["string", "null"], "description": "The media id of the group's avatar, or null if none is set."}
        conversation_id: {"$ref": "#/components/schemas/ConversationId", "description": "The conversation id."}
        deactivated_count: {"type": "integer", "description": "The number of deactivated members. Only in the response to `GET`, and absent if there are none.", "format": "int64", "minimum": 0}
        durability: {"$ref": "#/components/schemas/Durability", "description": "The durability class of its messages."}
        encryption: {"$ref": "#/components/schemas/Encryption", "description": "Present if the conversation is end-to-end encrypted."}
        epoch: {"type": "integer", "description": "The epoch of the latest change. Never decreases.", "format": "int64", "minimum": 0}
        external_id: {"type": "string", "description": "The application's own id for the group. Absent if it has none."}
        first_seq: {"type": "integer", "description": "The messages before this `seq` have expired under the retention policy. Initially 1.", "format": "int64", "minimum": 0}
        frozen: {"type": "boolean", "description": "Whether only `app:` can change the conversation."}
        head_seq: {"type": "integer", "description": "The `seq` of the latest message, or 0 if there is none.", "format": "int64", "minimum": 0}
        history_visibility: {"$ref": "#/components/schemas/HistoryVisibility", "description": "Whether members can see the messages from before they joined."}
        home_pinned: {"type": "boolean", "description": "Whether the home was chosen by `home_region`, the tenant's `home` or an operator's move. If not, the conversation may move to the region that serves its senders best."}
        home_region: {"type": "string", "description": "The conversation's home region."}
        join_policy: {"$ref": "#/components/schemas/JoinPolicy", "description": "The join policy."}
        kind: {"$ref": "#/components/schemas/ConversationKind", "description": "The kind of conversation."}
        member_count: {"type": "integer", "description": "The total number of members.", "format": "int64", "minimum": 0}
        members: {"type": "array", "description": "One page of members.", "items": {"$ref": "#/components/schemas/MemberPayload"}}
        members_next: {"type": "string", "description": "Pass this as `members_after` to get the next page. Absent on the last page."}
        meta: {"type": "object", "description": "The application's data, exactly as it was written. Absent if there is none.", "additionalProperties": true}
        name: {"type": ["string", "null"], "description": "The group name, or null for a direct conversation."}
        named_ms: {"type": "integer", "description": "When the group got this name, in Unix milliseconds. Absent if it has none.", "format": "int64", "minimum": 0}
        pins: {"type": "array", "description": "The `seq` of each pinned message, in the order in which they were pinned.", "items": {"type": "integer", "format": "int64", "minimum": 0}}
        post_policy: {"$ref": "#/components/schemas/PostPolicy", "description": "The members who may post in a group."}
        topic: {"type": ["string", "null"], "description": "The topic, or null if none is set."}
        zone: {"type": "string", "description": "The residency zone in which the conversation is stored."}
      examples:
        - {"acting_region": "us-east", "auto_join": false, "avatar_media_id": null, "conversation_id": "cnv_ceaacaacaabqaaicamcakbqhbaequcymbuha6", "durability": "multi-region", "epoch": 3, "first_seq": 1, "frozen": false, "head_seq": 42, "history_visibility": "all", "home_pinned": true, "home_region": "us-east", "join_policy": "invite", "kind": "group", "member_count": 2, "members": [{"joined_seq": 1, "role": "owner", "user_id": "alice"}, {"joined_seq": 1, "role": "member", "user_id": "bob"}], "name": "lighthouse keepers", "named_ms": 1767225600000, "pins": [7], "post_policy": "all", "topic": "who lights the lamp", "zone": "global"}
    GroupsResponse:
      type: "object"
      description: "Response to `GET /v1/groups`."
      required: ["groups", "next"]
      additionalProperties: true
      properties:
        groups: {"type": "array", "description": "One page of groups and channels. It can be short even if more follow.", "items": {"$ref": "#/components/schemas/GroupEntry"}}
        next: {"type": ["string", "null"], "description": "The `cursor` for the next page, or null on the last page."}
      examples:
        - {"groups": [{"auto_join": false, "conversation_id": "cnv_ceaacaacaabqaaicamcakbqhbaequcymbuha6", "join_policy": "open", "joined": false, "kind": "group", "member_count": 2, "name": "lighthouse keepers", "named_ms": 1767225600000, "topic": "who lights the lamp"}], "next": null}
    HandshakeResponse:
      type: "object"
      description: "Response to `GET /v1/conversations/{id}/mls/commits/{ver}`."
      required: ["commit"]
      additionalProperties: true
      properties:
        commit: {"type": "string", "description": "The commit.", "contentEncoding": "base64"}
        welcome: {"type": "string", "description": "The Welcome, if the commit added devices.", "contentEncoding": "base64"}
      examples:
        - {"commit": "AAEAAQ==", "welcome": "AAEAAw=="}
    Hello:
      type: "object"
      description: "Payload of `hello`."
      required: ["session_id", "user_id", "tenant", "device_id", "region", "edge", "server_time_ms", "heartbeat_ms", "resume", "limits"]
      additionalProperties: true
      properties:
        device_id: {"type": "string", "description": "The device id from the token, or one generated by the edge."}
        edge: {"type": "string", "description": "Name of the edge."}
        heartbeat_ms: {"type": "integer", "description": "The heartbeat interval. A client or server that is silent for twice as long is considered disconnected.", "format": "int64", "minimum": 0}
        limits: {"$ref": "#/components/schemas/HelloLimits", "description": "Size limits of the session."}
        region: {"type": "string", "description": "Name of the edge's region."}
        restore: {"$ref": "#/components/schemas/Restore", "description": "The last restore of the tenant's zone. Absent if the edge has not reached the zone yet."}
        resume: {"type": "string", "description": "A single-use ticket for `resume`, valid for 24 hours at any edge."}
        server_time_ms: {"type": "integer", "description": "The server's clock, in Unix milliseconds.", "format": "int64", "minimum": 0}
        session_id: {"type": "string", "description": "The id of this session."}
        tenant: {"type": "string", "description": "The tenant from the token."}
        user_id: {"type": "string", "description": "The user id from the token."}
      examples:
        - {"device_id": "phone-1", "edge": "r1/edge/1", "heartbeat_ms": 20000, "limits": {"body_bytes": 16384, "frame_bytes": 65536}, "region": "eu-west", "resume": "rsm_7kq2", "server_time_ms": 1767225600000, "session_id": "ses_1", "tenant": "demo", "user_id": "alice"}
    HelloLimits:
      type: "object"
      description: "Size limits of the session."
      required: ["frame_bytes", "body_bytes"]
      additionalProperties: true
      properties:
        body_bytes: {"type": "integer", "description": "Maximum size of a message body, in bytes.", "format": "int64", "minimum": 0}
        frame_bytes: {"type": "integer", "description": "Maximum size of a client text frame, in bytes.", "format": "int64", "minimum": 0}
      examples:
        - {"body_bytes": 16384, "frame_bytes": 65536}
    HistoryResponse:
      type: "object"
      description: "A page of messages."
      required: ["messages", "head_seq", "first_seq", "ver", "has_more"]
      additionalProperties: true
      properties:
        first_seq: {"type": "integer", "description": "The messages before this `seq` have expired under the retention policy. Initially 1.", "format": "int64", "minimum": 0}
        has_more: {"type": "boolean", "description": "Whether more messages exist in the paging direction."}
        head_seq: {"type": "integer", "description": "The `seq` of the latest message, or 0 if there is none.", "format": "int64", "minimum": 0}
        messages: {"type": "array", "description": "The messages, oldest first.", "items": {"$ref": "#/components/schemas/MessagePayload"}}
        ver: {"type": "integer", "description": "The `ver` of the latest change. The page shows the messages as of this version.", "format": "int64", "minimum": 0}
      examples:
        - {"first_seq": 1, "has_more": false, "head_seq": 0, "messages": [], "ver": 1}
    HistoryVisibility:
      type: "string"
      description: "The messages that a member can see.\n\n- `all`: All messages.\n- `joined`: Only the messages sent since the member last joined."
      x-extensible-enum: ["all", "joined"]
    Hook:
      type: "object"
      description: "An incoming webhook."
      required: ["hook_id", "conversation_id", "user_id", "name", "created_by", "created_ms", "paused"]
      additionalProperties: true
      properties:
        conversation_id: {"$ref": "#/components/schemas/ConversationId"}
        created_by: {"type": "string"}
        created_ms: {"type": "integer", "description": "When the webhook was created, in Unix milliseconds.", "format": "int64", "minimum": 0}
        hook_id: {"type": "string"}
        name: {"type": ["string", "null"], "description": "The default `username` of its messages."}
        paused: {"type": "boolean", "description": "Whether its posts are rejected because its creator was signed out, is suspended, or may no longer manage it."}
        url: {"type": "string", "description": "The secret URL. Returned only on creation."}
        user_id: {"type": "string", "description": "The `sender` of the webhook's messages."}
      examples:
        - {"conversation_id": "cnv_ceaacaacaabqaaicamcakbqhbaequcymbuha6", "created_by": "alice", "created_ms": 1767225600123, "hook_id": "fe71e094a1c22f66525ddd85", "name": "CI", "paused": false, "user_id": "hook:fe71e094a1c22f66525ddd85"}
    HookList:
      type: "object"
      description: "A list of incoming webhooks."
      required: ["hooks"]
      additionalProperties: true
      properties:
        hooks: {"type": "array", "items": {"$ref": "#/components/schemas/Hook"}}
      examples:
        - {"hooks": [{"conversation_id": "cnv_ceaacaacaabqaaicamcakbqhbaequcymbuha6", "created_by": "alice", "created_ms": 1767225600123, "hook_id": "fe71e094a1c22f66525ddd85", "name": "CI", "paused": false, "user_id": "hook:fe71e094a1c22f66525ddd85"}]}
    Identities:
      type: "object"
      description: "Response to `POST /v1/identities/query`."
      required: ["identities"]
      additionalProperties: true
      properties:
        identities: {"type": "array", "description": "One entry for each distinct user, in the order of the request.", "items": {"$ref": "#/components/schemas/IdentityEntry"}}
      examples:
        - {"identities": [{"deleted_devices": ["tablet"], "former_keys": [], "identity_key": "11qYAYKxCrfVS/7TyWQHOg7hcvPapiMlrwIaaPcHURo=", "user_id": "bob"}]}
    IdentityDevice:
      type: "object"
      description: "The encryption state of one of the caller's devices."
      required: ["device_id", "deleted"]
      additionalProperties: true
      properties:
        deleted: {"type": "boolean", "description": "Whether the device was deleted. Its id cannot be used for encryption again."}
        device_id: {"type": "string", "description": "The device id."}
        grant: {"type": "string", "description": "The response to that request.", "contentEncoding": "base64"}
        identity_key: {"type": "string", "description": "The identity key that has certified the device's key packages.", "contentEncoding": "base64"}
        request: {"type": "string", "description": "The device's pending request for approval.", "contentEncoding": "base64"}
      examples:
        - {"deleted": false, "device_id": "phone", "identity_key": "11qYAYKxCrfVS/7TyWQHOg7hcvPapiMlrwIaaPcHURo="}
    IdentityEntry:
      type: "object"
      description: "The public identity of a user."
      required: ["user_id", "former_keys", "deleted_devices"]
      additionalProperties: true
      properties:
        deleted_devices: {"type": "array", "description": "The deleted devices that had published key packages or requested approval.", "items": {"type": "string"}}
        former_keys: {"type": "array", "description": "The last eight keys that were replaced, oldest first.", "items": {"type": "string", "contentEncoding": "base64"}}
        identity_key: {"type": "string", "description": "The public identity key, if the user has one.", "contentEncoding": "base64"}
        user_id: {"type": "string", "description": "The user id."}
      examples:
        - {"deleted_devices": ["tablet"], "former_keys": [], "identity_key": "11qYAYKxCrfVS/7TyWQHOg7hcvPapiMlrwIaaPcHURo=", "user_id": "bob"}
    IdentityResponse:
      type: "object"
      description: "Response to `GET /v1/identity`."
      required: ["now_ms", "devices"]
      additionalProperties: true
      properties:
        devices: {"type": "array", "description": "The devices that have published key packages, have requested approval or were deleted.", "items": {"$ref": "#/components/schemas/IdentityDevice"}}
        identity_key: {"type": "string", "description": "The public identity key, if the user has one.", "contentEncoding": "base64"}
        now_ms: {"type": "integer", "description": "The server's clock, in Unix milliseconds.", "format": "int64", "minimum": 0}
        recovery: {"type": "string", "description": "The recovery data that was last stored.", "contentEncoding": "base64"}
      examples:
        - {"devices": [{"deleted": false, "device_id": "phone", "identity_key": "11qYAYKxCrfVS/7TyWQHOg7hcvPapiMlrwIaaPcHURo="}], "identity_key": "11qYAYKxCrfVS/7TyWQHOg7hcvPapiMlrwIaaPcHURo=", "now_ms": 1767225600000}
    InboxEntry:
      type: "object"
      description: "A conversation in a user's inbox."
      required: ["conversation_id", "kind", "name", "head_seq", "read_seq", "unread", "last_ts_ms", "mentions", "settings", "frozen"]
      additionalProperties: true
      properties:
        avatar_media_id: {"type": "string", "description": "The media id of the group's avatar. Absent if none is set."}
        conversation_id: {"$ref": "#/components/schemas/ConversationId", "description": "The conversation id."}
        counterpart: {"type": "string", "description": "The other user in a direct conversation."}
        encryption: {"$ref": "#/components/schemas/Encryption", "description": "Present if the conversation is end-to-end encrypted."}
        external_id: {"type": "string", "description": "The application's own id for the group. Absent if it has none."}
        frozen: {"type": "boolean", "description": "Whether only `app:` can change the conversation."}
        head_seq: {"type": "integer", "description": "The `seq` of the latest message, or 0 if there is none.", "format": "int64", "minimum": 0}
        join_policy: {"$ref": "#/components/schemas/JoinPolicy", "description": "The group's join policy. Absent if it is `invite`."}
        kind: {"$ref": "#/components/schemas/ConversationKind", "description": "The kind of conversation."}
        last: {"$ref": "#/components/schemas/LastEntry", "description": "The latest message. Absent if the conversation has no messages."}
        last_ts_ms: {"type": "integer", "description": "Time of the last activity in Unix milliseconds: the latest message, or when the user joined if that is later.", "format": "int64", "minimum": 0}
        mentions: {"type": "integer", "description": "Number of unread messages that mention the user, capped at 50.", "format": "int64", "minimum": 0}
        message_ver: {"type": "integer", "description": "In an encrypted conversation, the `ver` of the last message, edit or deletion, if it is known.", "format": "int64", "minimum": 0}
        meta: {"type": "object", "description": "The application's data, exactly as it was written. Absent if there is none.", "additionalProperties": true}
        name: {"type": ["string", "null"], "description": "The name of the group, if the conversation is one."}
        read_seq: {"type": "integer", "description": "The highest `seq` that the user has read.", "format": "int64", "minimum": 0}
        settings: {"$ref": "#/components/schemas/ConversationSettingsPayload", "description": "The user's settings for the conversation."}
        unread: {"type": "integer", "description": "Number of messages after `read_seq`, except deleted ones, the user's own and blocked users'.", "format": "int64", "minimum": 0}
      examples:
        - {"conversation_id": "cnv_ceaacaacaabqaaicamcakbqhbaequcymbuha6", "frozen": false, "head_seq": 42, "kind": "group", "last": {"preview": "Fog from the west, @alice", "sender": "bob", "seq": 42, "ts_ms": 1767225600123}, "last_ts_ms": 1767225600123, "mentions": 1, "name": "lighthouse keepers", "read_seq": 40, "settings": {"archived": false, "marked_unread": false, "muted_until_ms": null, "notify": "all", "pinned": true}, "unread": 2}
    InboxResponse:
      type: "object"
      description: "Response to `GET /v1/inbox`."
      required: ["conversations", "next"]
      additionalProperties: true
      properties:
        conversations: {"type": "array", "description": "One page of the user's conversations.", "items": {"$ref": "#/components/schemas/InboxEntry"}}
        next: {"type": ["string", "null"], "description": "The `cursor` for the next page, or null on the last page."}
      examples:
        - {"conversations": [], "next": null}
    InvitationEntry:
      type: "object"
      description: "An invitation that has neither expired nor been used up."
      required: ["invitation_id", "uses", "max_uses", "created_ms", "expires_at_ms", "paused"]
      additionalProperties: true
      properties:
        created_ms: {"type": "integer", "description": "When it was created, in Unix milliseconds.", "format": "int64", "minimum": 0}
        expires_at_ms: {"type": "integer", "description": "When the code expires, in Unix milliseconds.", "format": "int64", "minimum": 0}
        invitation_id: {"type": "string", "description": "Identifies the invitation. It is not a secret."}
        max_uses: {"type": "integer", "description": "The number of accounts that it can create in total.", "format": "int64", "minimum": 0}
        paused: {"type": "boolean", "description": "Whether the code is rejected because its creator was signed out, demoted, suspended or erased."}
        uses: {"type": "integer", "description": "The number of accounts that it has created.", "format": "int64", "minimum": 0}
      examples:
        - {"created_ms": 1767225600000, "expires_at_ms": 1767830400000, "invitation_id": "a83b1c5d7f9024e6b8d0a2c4f6183957", "max_uses": 10, "paused": false, "uses": 2}
    InvitationResponse:
      type: "object"
      description: "Response to `POST /v1/invitations`."
      required: ["invitation_id", "code", "url", "expires_at_ms"]
      additionalProperties: true
      properties:
        code: {"type": "string", "description": "The secret code. It is not stored, so it cannot be shown again."}
        expires_at_ms: {"type": "integer", "description": "When the code expires, in Unix milliseconds.", "format": "int64", "minimum": 0}
        invitation_id: {"type": "string", "description": "Identifies the invitation. It is not a secret."}
        url: {"type": "string", "description": "A link to the web client that contains the code."}
      examples:
        - {"code": "c41f9b7a02d35e68a1b4c7d0f3a69258", "expires_at_ms": 1767830400000, "invitation_id": "a83b1c5d7f9024e6b8d0a2c4f6183957", "url": "https://chat.example/#invitation=c41f9b7a02d35e68a1b4c7d0f3a69258"}
    InvitationsResponse:
      type: "object"
      description: "Response to `GET /v1/invitations`."
      required: ["invitations", "next"]
      additionalProperties: true
      properties:
        invitations: {"type": "array", "description": "Ordered by id.", "items": {"$ref": "#/components/schemas/InvitationEntry"}}
        next: {"type": ["string", "null"], "description": "The `cursor` for the next page, or null on the last page."}
      examples:
        - {"invitations": [], "next": null}
    InviteEntry:
      type: "object"
      description: "An invite link. Its code is not stored, so it cannot be listed."
      required: ["invite_id", "conversation_id", "invited_by", "expires_at_ms", "uses", "paused"]
      additionalProperties: true
      properties:
        conversation_id: {"type": "string", "description": "Its group."}
        expires_at_ms: {"type": "integer", "description": "The expiry time, in Unix milliseconds.", "format": "int64", "minimum": 0}
        invite_id: {"type": "string", "description": "The id with which the link can be revoked. It cannot be used to join."}
        invited_by: {"type": "string", "description": "The creator of the link."}
        max_uses: {"type": "integer", "description": "Maximum number of users who may join with the link. Absent if unlimited.", "format": "int64", "minimum": 0}
        paused: {"type": "boolean", "description": "Whether the link is rejected because its creator was signed out or suspended."}
        uses: {"type": "integer", "description": "Number of users who have joined with the link.", "format": "int64", "minimum": 0}
      examples:
        - {"conversation_id": "cnv_ceaacaacaabqaaicamcakbqhbaequcymbuha6", "expires_at_ms": 1767312000000, "invite_id": "5f0c1d2e3a4b5c6d7e8f9a0b1c2d3e4f", "invited_by": "alice", "max_uses": 10, "paused": false, "uses": 3}
    InvitePreview:
      type: "object"
      description: "Response to `GET /v1/invites/{code}`."
      required: ["name", "member_count", "invited_by"]
      additionalProperties: true
      properties:
        deactivated_count: {"type": "integer", "description": "The number of deactivated members. Absent if there are none.", "format": "int64", "minimum": 0}
        invited_by: {"type": "string", "description": "The creator of the link."}
        member_count: {"type": "integer", "description": "The number of members.", "format": "int64", "minimum": 0}
        name: {"type": "string", "description": "The name of the group."}
      examples:
        - {"invited_by": "alice", "member_count": 3, "name": "lighthouse keepers"}
    InviteResponse:
      type: "object"
      description: "A newly created invite link."
      required: ["code", "url", "expires_at_ms"]
      additionalProperties: true
      properties:
        code: {"type": "string", "description": "The secret code for `POST /v1/invites/{code}`. It is returned only once and is not stored."}
        expires_at_ms: {"type": "integer", "description": "The expiry time, in Unix milliseconds.", "format": "int64", "minimum": 0}
        url: {"type": "string", "description": "The URL to POST to in order to join."}
      examples:
        - {"code": "inv_ceaacaacaabqaaicamcakbqhbaequcymbuha6", "expires_at_ms": 1767312000000, "url": "http://127.0.0.1:8080/v1/invites/inv_ceaacaacaabqaaicamcakbqhbaequcymbuha6"}
    InvitesResponse:
      type: "object"
      description: "Response to `GET /v1/groups/{id}/invites`."
      required: ["invites"]
      additionalProperties: true
      properties:
        invites: {"type": "array", "description": "The links that can currently be used, oldest first.", "items": {"$ref": "#/components/schemas/InviteEntry"}}
      examples:
        - {"invites": [{"conversation_id": "cnv_ceaacaacaabqaaicamcakbqhbaequcymbuha6", "expires_at_ms": 1767312000000, "invite_id": "5f0c1d2e3a4b5c6d7e8f9a0b1c2d3e4f", "invited_by": "alice", "max_uses": 10, "paused": false, "uses": 3}]}
    IssuerEntry:
      type: "object"
      description: "An identity provider that supports the authorization code flow with PKCE."
      required: ["name", "issuer", "client_id", "scopes", "resource"]
      additionalProperties: true
      properties:
        client_id: {"type": "string", "description": "The id of a public OAuth client."}
        issuer: {"type": "string", "description": "The `iss` claim of its tokens."}
        name: {"type": "string", "description": "The name of the provider's tenant."}
        resource: {"type": ["string", "null"], "description": "The resource indicator (RFC 8707), or null if none should be sent."}
        scopes: {"type": "array", "description": "The scopes to request.", "items": {"type": "string"}}
        signup_url: {"type": "string", "description": "The page at which new users register, if the provider has one."}
      examples:
        - {"client_id": "hearth-web", "issuer": "https://id.acme.example", "name": "acme", "resource": "https://chat.example", "scopes": ["openid"], "signup_url": "https://id.acme.example/register"}
    JoinPolicy:
      type: "string"
      description: "The policy for joining a group or channel.\n\n- `invite`: Admins and owners add members and create invite links.\n- `link`: All members may also create invite links.\n- `open`: Every user of the tenant may also find the group and join it."
      x-extensible-enum: ["invite", "link", "open"]
    JoinedPayload:
      type: "object"
      description: "Payload of `conversation.joined`: the conversation and the user's membership in it."
      required: ["conversation_id", "kind", "name", "zone", "home_region", "acting_region", "durability", "epoch", "ver", "head_seq", "member_count", "role", "joined_seq", "topic", "avatar_media_id", "post_policy", "join_policy", "auto_join", "history_visibility", "frozen", "pins"]
      additionalProperties: true
      properties:
        acting_region: {"type": "string", "description": "The region that currently serves the conversation."}
        auto_join: {"type": "boolean", "description": "Whether users join the group at their first sign-in."}
        avatar_media_id: {"type": ["string", "null"], "description": "The media id of the group's avatar, or null if none is set."}
        conversation_id: {"$ref": "#/components/schemas/ConversationId", "description": "The conversation id."}
        durability: {"$ref": "#/components/schemas/Durability", "description": "The durability class of its messages."}
        encryption: {"$ref": "#/components/schemas/Encryption", "description": "Present if the conversation is end-to-end encrypted."}
        epoch: {"type": "integer", "description": "The epoch in which the change was committed.", "format": "int64", "minimum": 0}
        external_id: {"type": "string", "description": "The application's own id for the group. Absent if it has none."}
        frozen: {"type": "boolean", "description": "Whether only `app:` can change the conversation."}
        head_seq: {"type": "integer", "description": "The `seq` of the latest message, or 0 if there is none.", "format": "int64", "minimum": 0}
        history_visibility: {"$ref": "#/components/schemas/HistoryVisibility", "description": "Whether members can see the messages from before they joined."}
        home_region: {"type": "string", "description": "The conversation's home region."}
        join_policy: {"$ref": "#/components/schemas/JoinPolicy", "description": "The join policy."}
        joined_seq: {"type": "integer", "description": "The first `seq` that can count as unread for the member.", "format": "int64", "minimum": 0}
        kind: {"$ref": "#/components/schemas/ConversationKind", "description": "The kind of conversation."}
        member_count: {"type": "integer", "description": "The total number of members.", "format": "int64", "minimum": 0}
        meta: {"type": "object", "description": "The application's data, exactly as it was written. Absent if there is none.", "additionalProperties": true}
        name: {"type": ["string", "null"], "description": "The group name, or null for a direct conversation."}
        pins: {"type": "array", "description": "The `seq` of each pinned message, in the order in which they were pinned.", "items": {"type": "integer", "format": "int64", "minimum": 0}}
        post_policy: {"$ref": "#/components/schemas/PostPolicy", "description": "The members who may post in a group."}
        role: {"$ref": "#/components/schemas/Role", "description": "The user's role."}
        topic: {"type": ["string", "null"], "description": "The topic, or null if none is set."}
        ver: {"type": "integer", "description": "Position of the change in its conversation. Starts at 1 and counts every change, not only messages.", "format": "int64", "minimum": 0}
        zone: {"type": "string", "description": "The residency zone in which the conversation is stored."}
      examples:
        - {"acting_region": "us-east", "auto_join": false, "avatar_media_id": null, "conversation_id": "cnv_ceaacaacaabqaaicamcakbqhbaequcymbuha6", "durability": "multi-region", "epoch": 3, "frozen": false, "head_seq": 42, "history_visibility": "all", "home_region": "us-east", "join_policy": "invite", "joined_seq": 43, "kind": "group", "member_count": 3, "name": "lighthouse keepers", "pins": [7], "post_policy": "all", "role": "member", "topic": "who lights the lamp", "ver": 44, "zone": "global"}
    KeyPackageCount:
      type: "object"
      description: "The key packages that a device has left."
      required: ["available", "last_resort"]
      additionalProperties: true
      properties:
        available: {"type": "integer", "description": "Number of single-use key packages that can be claimed.", "format": "int64", "minimum": 0}
        last_resort: {"type": "boolean", "description": "Whether the device has a last-resort key package."}
      examples:
        - {"available": 50, "last_resort": true}
    LastEntry:
      type: "object"
      description: "A preview of a conversation's latest message."
      required: ["seq", "sender", "preview", "ts_ms"]
      additionalProperties: true
      properties:
        attachment_count: {"type": "integer", "description": "Number of attached files. Absent if there are none.", "format": "int64", "minimum": 0}
        deleted: {"type": "boolean", "description": "True if the message was deleted."}
        preview: {"type": "string", "description": "The first 120 characters. Empty if the message was deleted or the server cannot read it."}
        sender: {"type": "string", "description": "The user who sent the message."}
        seq: {"type": "integer", "description": "The `seq` of the message.", "format": "int64", "minimum": 0}
        ts_ms: {"type": "integer", "description": "When the message was ordered, in Unix milliseconds.", "format": "int64", "minimum": 0}
      examples:
        - {"preview": "Fog from the west, @alice", "sender": "bob", "seq": 42, "ts_ms": 1767225600123}
    LeftPayload:
      type: "object"
      description: "Payload of `conversation.left`."
      required: ["ver", "epoch", "by"]
      additionalProperties: true
      properties:
        by: {"type": "string", "description": "The user who removed the member, which may be the member themselves."}
        epoch: {"type": "integer", "description": "The epoch in which the change was committed.", "format": "int64", "minimum": 0}
        ver: {"type": "integer", "description": "Position of the change in its conversation. Starts at 1 and counts every change, not only messages.", "format": "int64", "minimum": 0}
      examples:
        - {"by": "alice", "epoch": 3, "ver": 44}
    LegalHold:
      type: "object"
      description: "A legal hold."
      required: ["legal_hold_id", "name", "state", "confidential", "placed_ms", "tenant", "subjects", "conversation_ids"]
      additionalProperties: true
      properties:
        confidential: {"type": "boolean"}
        conversation_ids: {"type": "array", "description": "The named conversations.", "items": {"type": "string"}}
        legal_hold_id: {"type": "string"}
        lost_objects: {"type": "array", "description": "Up to 20 files and record segments that are missing or damaged in every region. Absent unless the copy is known to be incomplete. The manifest of a takeout describes all of them.", "items": {"type": "string"}}
        name: {"type": "string"}
        placed_ms: {"type": "integer", "description": "When the hold was requested, in Unix milliseconds.", "format": "int64", "minimum": 0}
        state: {"$ref": "#/components/schemas/LegalHoldState"}
        subjects: {"type": "array", "description": "The subjects of the named users. Their ids are not stored.", "items": {"type": "string"}}
        tenant: {"type": "boolean", "description": "Whether the hold covers the whole tenant."}
        unknown_user_ids: {"type": "array", "description": "The named ids of which the tenant has no trace. Only in the response to `POST`, and absent if an outage prevented the check.", "items": {"type": "string"}}
      examples:
        - {"confidential": false, "conversation_ids": [], "legal_hold_id": "lgh_5d0c7e3a91b24f68a7c1e09b3d4f6a82", "name": "Case 7", "placed_ms": 1767225600000, "state": "active", "subjects": ["5d0c7e3a91b24f68a7c1e09b3d4f6a82"], "tenant": false}
    LegalHoldState:
      type: "string"
      description: "A hold is `placing` until it has copied the existing content."
      x-extensible-enum: ["placing", "active"]
    LegalHolds:
      type: "object"
      description: "Response to `GET /v1/legal-holds`."
      required: ["legal_holds"]
      additionalProperties: true
      properties:
        legal_holds: {"type": "array", "description": "The holds that have not been released, oldest first.", "items": {"$ref": "#/components/schemas/LegalHold"}}
      examples:
        - {"legal_holds": []}
    LimitsResponse:
      type: "object"
      description: "The rate and size limits that apply to the caller. A burst is the number of requests allowed at once after an idle period."
      required: ["sends_per_second", "sends_burst", "conversations_per_minute", "conversations_burst", "members_added_per_hour", "requests_per_minute", "frames_per_second", "sessions_per_device_type", "sessions_per_user", "open_requests_per_user", "presence_watches_per_user", "conversations_per_user", "group_members", "members_per_change", "frame_bytes", "body_bytes", "http_body_bytes", "e2ee", "users_may", "self_erasure", "erasure_grace_s"]
      additionalProperties: true
      properties:
        body_bytes: {"type": "integer", "description": "Maximum size of a message body, in bytes.", "format": "int64", "minimum": 0}
        conversations_burst: {"type": "integer", "description": "Burst size for new conversations.", "format": "int64", "minimum": 0}
        conversations_per_minute: {"type": "integer", "description": "New conversations per minute.", "format": "int64", "minimum": 0}
        conversations_per_user: {"type": "integer", "description": "Number of conversations at which a user can no longer open another.", "format": "int64", "minimum": 0}
        custom_reactions: {"type": "array", "description": "The reactions that the tenant allows in addition to emoji, each as `:name:`.", "items": {"type": "string"}}
        e2ee: {"$ref": "#/components/schemas/E2ee", "description": "Whether new conversations can or must be end-to-end encrypted."}
        erasure_grace_s: {"type": "integer", "description": "Seconds from the request of an erasure until it takes effect.", "format": "int64", "minimum": 0}
        frame_bytes: {"type": "integer", "description": "Maximum size of a client text frame, in bytes.", "format": "int64", "minimum": 0}
        frames_per_second: {"type": "integer", "description": "Frames other than messages per second.", "format": "int64", "minimum": 0}
        group_members: {"type": "integer", "description": "Maximum number of members in a group.", "format": "int64", "minimum": 0}
        http_body_bytes: {"type": "integer", "description": "Maximum size of an HTTP request body, in bytes.", "format": "int64", "minimum": 0}
        members_added_per_hour: {"type": "integer", "description": "Users added to conversations per hour.", "format": "int64", "minimum": 0}
        members_per_change: {"type": "integer", "description": "Maximum number of users in one membership change.", "format": "int64", "minimum": 0}
        open_requests_per_user: {"type": "integer", "description": "Maximum concurrent HTTP requests, not counting event streams and long polls.", "format": "int64", "minimum": 0}
        presence_watches_per_user: {"type": "integer", "description": "Maximum presence watches over all sessions.", "format": "int64", "minimum": 0}
        requests_per_minute: {"type": "integer", "description": "HTTP requests per minute.", "format": "int64", "minimum": 0}
        self_erasure: {"type": "boolean", "description": "Whether users can erase their own account."}
        sends_burst: {"type": "integer", "description": "Burst size for messages.", "format": "int64", "minimum": 0}
        sends_per_second: {"type": "integer", "description": "Messages per second.", "format": "int64", "minimum": 0}
        sessions_per_device_type: {"type": "integer", "description": "Maximum concurrent sessions per device type.", "format": "int64", "minimum": 0}
        sessions_per_user: {"type": "integer", "description": "Maximum concurrent sessions over all transports and device types.", "format": "int64", "minimum": 0}
        users_may: {"type": "array", "description": "The actions allowed to the caller: any of `create_direct`, `create_group`, `invite`, `leave`, `edit`, `delete`, `edit_profile`, `integrate` and `lookup`.", "items": {"type": "string"}}
      examples:
        - {"body_bytes": 16384, "conversations_burst": 50, "conversations_per_minute": 5, "conversations_per_user": 10000, "e2ee": "allowed", "erasure_grace_s": 259200, "frame_bytes": 65536, "frames_per_second": 50, "group_members": 10000, "http_body_bytes": 262144, "members_added_per_hour": 10000, "members_per_change": 1000, "open_requests_per_user": 32, "presence_watches_per_user": 2000, "requests_per_minute": 600, "self_erasure": true, "sends_burst": 60, "sends_per_second": 20, "sessions_per_device_type": 10, "sessions_per_user": 50, "users_may": ["leave", "edit"]}
    LinkPreview:
      type: "object"
      description: "A summary of a linked page. The linked site controls its texts, so display them as plain text."
      required: ["url", "title", "description", "image"]
      additionalProperties: true
      properties:
        description: {"type": ["string", "null"]}
        image: {"anyOf": [{"$ref": "#/components/schemas/LinkPreviewImage"}, {"type": "null"}]}
        title: {"type": "string"}
        url: {"type": "string", "description": "The link in the message, before any redirect."}
      examples:
        - {"description": "A guide to oil lamps.", "image": null, "title": "Lamps", "url": "https://example.com/lamps"}
    LinkPreviewImage:
      type: "object"
      description: "The image of a link preview."
      required: ["content_type", "data"]
      additionalProperties: true
      properties:
        content_type: {"type": "string", "description": "`image/png`, `image/jpeg`, `image/gif` or `image/webp`."}
        data: {"type": "string", "description": "The file, in base64."}
      examples:
        - {"content_type": "image/gif", "data": "R0lGODlhAQABAAAAADs="}
    LinkPreviewResponse:
      type: "object"
      description: "Response to `GET /v1/conversations/{id}/messages/{seq}/preview`."
      required: ["preview"]
      additionalProperties: true
      properties:
        preview: {"description": "Null if the message has no link, or its target is forbidden, unreachable or has no title.", "anyOf": [{"$ref": "#/components/schemas/LinkPreview"}, {"type": "null"}]}
      examples:
        - {"preview": null}
    LinksCondition:
      type: "object"
      description: "The text links to a host in `deny`, or to a host that is not in `allow`."
      required: ["kind"]
      additionalProperties: true
      properties:
        allow: {"type": "array", "items": {"type": "string"}}
        deny: {"type": "array", "items": {"type": "string"}}
        kind: {"type": "string", "const": "links"}
      examples:
        - {"allow": ["example.org"], "kind": "links"}
    Listing:
      type: "object"
      description: "Describes the conversations in the `unknown` field of `sync.done`."
      required: ["partial", "pending", "joined_seqs", "vers"]
      additionalProperties: true
      properties:
        joined_seqs: {"type": "object", "description": "The user's `joined_seq` in each conversation in which it is greater than 1.", "additionalProperties": {"type": "integer", "format": "int64", "minimum": 0}}
        left: {"type": "object", "description": "The `ver` of the removal in each unencrypted conversation that the user has left in the last 30 days, up to 1,000. Present on a WebSocket, unless `partial` is set.", "additionalProperties": {"type": "integer", "format": "int64", "minimum": 0}}
        partial: {"type": "boolean", "description": "Whether conversations may be missing, because the user's home has not responded yet."}
        pending: {"type": "array", "description": "The conversations whose latest `seq` is not known, because their home has not responded yet.", "items": {"$ref": "#/components/schemas/ConversationId"}}
        vers: {"type": "object", "description": "The latest `ver` of each conversation that is not pending. It reveals missed edits, deletions and reactions, which do not change the latest `seq`.", "additionalProperties": {"type": "integer", "format": "int64", "minimum": 0}}
      examples:
        - {"joined_seqs": {"cnv_ceaacaacaabqaaicamcakbqhbaequcymbuha6": 17}, "partial": false, "pending": [], "vers": {"cnv_ceaacaacaabqaaicamcakbqhbaequcymbuha6": 44}}
    LoginRequest:
      type: "object"
      description: "Body of `POST /v1/login`."
      required: ["username", "password", "device_id"]
      additionalProperties: false
      properties:
        device_id: {"type": "string", "description": "The device that the tokens will name."}
        password: {"type": "string", "description": "The password."}
        tenant: {"type": ["string", "null"], "description": "Required if several tenants have accounts."}
        username: {"type": "string", "description": "The username, in any case."}
      examples:
        - {"device_id": "phone-1", "password": "correct horse battery staple", "username": "ann"}
    LoginResponse:
      type: "object"
      description: "Response to `POST /v1/login` and `POST /v1/login/refresh`."
      required: ["user_id", "token", "expires_at_ms", "refresh_token"]
      additionalProperties: true
      properties:
        expires_at_ms: {"type": "integer", "description": "When that token expires, in Unix milliseconds.", "format": "int64", "minimum": 0}
        refresh_token: {"type": "string", "description": "Obtains the next token. Using it after its successor has been used ends the login."}
        token: {"type": "string", "description": "An identity token."}
        user_id: {"type": "string", "description": "The opaque user id."}
      examples:
        - {"expires_at_ms": 1767830400000, "refresh_token": "a83b.c41f.0.9d2e", "token": "eyJhbGciOiJFZERTQSJ9.e30.c2ln", "user_id": "acc_5d1c0a7e93b24f6688e1c2d3a4b5f607"}
    MePayload:
      type: "object"
      description: "The caller's own profile and private settings. Also the payload of `user.updated` for the user's own sessions."
      required: ["user_id", "display_name", "avatar_media_id", "status_text", "settings"]
      additionalProperties: true
      properties:
        avatar_media_id: {"type": ["string", "null"], "description": "The media id of the user's avatar."}
        bot: {"type": "boolean", "description": "True if the user is a bot or an incoming webhook."}
        display_name: {"type": ["string", "null"], "description": "The display name, or null if none is set."}
        meta: {"type": "object", "description": "The application's data, exactly as it was written. Absent if there is none.", "additionalProperties": true}
        roles: {"type": "array", "description": "The tenant roles of the request's token. Absent if it has none, and in `user.updated`.", "items": {"type": "string"}}
        settings: {"$ref": "#/components/schemas/UserSettingsPayload", "description": "The user's privacy and notification settings."}
        status_text: {"type": ["string", "null"], "description": "The user's status text."}
        user_id: {"type": "string", "description": "The user id."}
        username: {"type": "string", "description": "The username of a built-in account, which is unique in the tenant. Absent for other users."}
      examples:
        - {"avatar_media_id": null, "display_name": "Alice Moreau", "settings": {"email_digest": false, "notify": "all", "push_preview": "sender", "read_receipts": true, "show_last_seen": false, "show_presence": "shared"}, "status_text": "On watch", "user_id": "alice"}
    MediaPayload:
      type: "object"
      description: "Response to `GET /v1/media/{id}` and `POST /v1/media/{id}/complete`."
      required: ["media_id", "state", "name", "content_type", "bytes"]
      additionalProperties: true
      properties:
        bytes: {"type": "integer", "description": "The size in bytes. Once the file is ready, this is the download size.", "format": "int64", "minimum": 0}
        content_type: {"type": "string", "description": "The media type. Once the file is ready, this is detected from the content."}
        duration_ms: {"type": "integer", "description": "The duration of audio or video in milliseconds.", "format": "int64", "minimum": 0}
        expires_at_ms: {"type": "integer", "description": "When the URLs expire, in Unix milliseconds.", "format": "int64", "minimum": 0}
        height: {"type": "integer", "description": "The displayed height of an image or video in pixels.", "format": "int64", "minimum": 0}
        media_id: {"type": "string", "description": "The file's id."}
        name: {"type": "string", "description": "The file name given by the uploader."}
        reason: {"type": "string", "description": "The reason for a rejection: `size_mismatch`, `sha256_mismatch`, `type_denied`, `image_too_large`, `location_not_removable` or `scanner`."}
        sha256: {"type": "string", "description": "The SHA-256 of the download, in hex."}
        state: {"$ref": "#/components/schemas/MediaState", "description": "The processing state. Only a ready file has URLs."}
        thumbnail_url: {"type": "string", "description": "For a decoded image, the URL of a thumbnail of at most 480 pixels per side."}
        url: {"type": "string", "description": "A signed URL that needs no token."}
        width: {"type": "integer", "description": "The displayed width of an image or video in pixels.", "format": "int64", "minimum": 0}
      examples:
        - {"bytes": 48213, "content_type": "image/jpeg", "media_id": "med_0001514c7be1a09d44c2f6e83b5d1907", "name": "lamp.jpg", "state": "scanning"}
    MediaState:
      type: "string"
      description: "The processing state of a file.\n\n- `uploading`: The upload has not been completed.\n- `scanning`: The content is being checked.\n- `ready`: The file can be attached and downloaded.\n- `rejected`: The file failed a check and is never served."
      x-extensible-enum: ["uploading", "scanning", "ready", "rejected"]
    MemberPayload:
      type: "object"
      description: "A member of a conversation."
      required: ["user_id", "role", "joined_seq"]
      additionalProperties: true
      properties:
        joined_seq: {"type": "integer", "description": "The first `seq` that can count as unread for the member.", "format": "int64", "minimum": 0}
        role: {"$ref": "#/components/schemas/Role", "description": "The member's role."}
        user_id: {"type": "string", "description": "The user id."}
      examples:
        - {"joined_seq": 1, "role": "owner", "user_id": "alice"}
    MentionEntry:
      type: "object"
      description: "A message that mentions the user."
      required: ["conversation_id", "seq"]
      additionalProperties: true
      properties:
        conversation_id: {"$ref": "#/components/schemas/ConversationId", "description": "The conversation."}
        seq: {"type": "integer", "description": "The `seq` of the message.", "format": "int64", "minimum": 0}
        thread: {"type": "integer", "description": "The `seq` of the root, if the message is a reply in a thread.", "format": "int64", "minimum": 0}
      examples:
        - {"conversation_id": "cnv_ceaacaacaabqaaicamcakbqhbaequcymbuha6", "seq": 12, "thread": 7}
    MentionsResponse:
      type: "object"
      description: "Response to `GET /v1/mentions`."
      required: ["mentions", "next"]
      additionalProperties: true
      properties:
        mentions: {"type": "array", "description": "The mentions, newest first.", "items": {"$ref": "#/components/schemas/MentionEntry"}}
        next: {"type": ["string", "null"], "description": "The cursor for the next page, or null on the last one. Other pages can be short or empty."}
      examples:
        - {"mentions": [{"conversation_id": "cnv_ceaacaacaabqaaicamcakbqhbaequcymbuha6", "seq": 12, "thread": 7}], "next": null}
    MessageCopy:
      type: "object"
      description: "A copy of a message, kept as evidence."
      required: ["seq", "sender", "ts_ms", "body"]
      additionalProperties: true
      properties:
        attachments: {"type": "array", "description": "The files of the reported message. Moderators can read them with `GET /v1/media/{id}` while the report is open.", "items": {"$ref": "#/components/schemas/AttachmentPayload"}}
        body: {"type": "string", "description": "The text. For an end-to-end encrypted message, it is empty unless franking has verified it."}
        media_ids: {"type": "array", "description": "The ids of the attachments.", "items": {"type": "string"}}
        mentions: {"type": "array", "items": {"type": "string"}}
        meta_json: {"type": "string", "description": "The message's `meta` as JSON text, because it may be nested too deeply for a parser."}
        reply_to: {"type": "integer", "format": "int64", "minimum": 0}
        sender: {"type": "string"}
        sender_alias: {"type": "string", "description": "For a webhook whose id lacks the hash of its creator, the id with that hash."}
        seq: {"type": "integer", "format": "int64", "minimum": 0}
        thread: {"type": "integer", "format": "int64", "minimum": 0}
        ts_ms: {"type": "integer", "format": "int64", "minimum": 0}
        username: {"type": "string", "description": "The name under which an incoming webhook posted the message."}
      examples:
        - {"body": "free money", "sender": "mal", "seq": 7, "ts_ms": 1767225600000}
    MessagePayload:
      type: "object"
      description: "A message: the payload of `message.new` and an element of history pages."
      required: ["message_id", "seq", "ver", "epoch", "sender", "ts_ms", "body"]
      additionalProperties: true
      properties:
        attachments: {"type": "array", "description": "Attached files. In a send, each must be ready and readable by the sender.", "items": {"$ref": "#/components/schemas/AttachmentPayload"}, "maxItems": 10}
        body: {"type": "string", "description": "The text, up to 16384 bytes of UTF-8. May be empty only if the message has attachments, a `ciphertext` or a `body_kind`, or was deleted. A request may omit it if it has a `ciphertext`.", "maxLength": 16384}
        body_kind: {"type": "string", "description": "Present if the text is unavailable: `sealed`, `opaque` or `unknown`."}
        bot: {"type": "boolean", "description": "True if the sender is a bot or an incoming webhook. Users cannot set this."}
        ciphertext: {"type": "string", "description": "In an encrypted conversation, the MLS application message that replaces `body`, up to 32768 bytes.", "contentEncoding": "base64"}
        client_msg_id: {"type": "string", "description": "The sender's idempotency key."}
        deleted: {"type": "boolean", "description": "True if the message was deleted. It then has no content."}
        deleted_by: {"type": "string", "description": "The user who deleted the message."}
        device_id: {"type": "string", "description": "The sending device. Empty if the sender's token had no device, and absent if the sender has been erased."}
        edited_ts_ms: {"type": "integer", "description": "When the message was last edited, in Unix milliseconds.", "format": "int64", "minimum": 0}
        epoch: {"type": "integer", "description": "The epoch in which the change was committed. Never decreases within a conversation.", "format": "int64", "minimum": 0}
        mentions: {"type": "array", "description": "Ids of the mentioned users. The reserved id `all:` mentions every member.", "items": {"type": "string"}, "maxItems": 64}
        message_id: {"type": "string", "description": "The message id. It is the same for every retry."}
        meta: {"description": "Arbitrary JSON from the sender, up to 4096 bytes. Preserved byte for byte."}
        reactions: {"type": "array", "description": "The reactions to the message. Only in history pages.", "items": {"$ref": "#/components/schemas/ReactionEntry"}}
        recovered: {"type": "boolean", "description": "True if the message was appended again, with a new `seq`, after a lost region returned."}
        reply_to: {"type": "integer", "description": "The `seq` of the message that this one replies to.", "format": "int64", "minimum": 1}
        sender: {"type": "string", "description": "The user who sent the message."}
        sender_alias: {"type": "string", "description": "For a webhook whose id lacks the hash of its creator, the id with that hash."}
        seq: {"type": "integer", "description": "The `seq` of the message.", "format": "int64", "minimum": 0}
        thread: {"type": "integer", "description": "The `seq` of the thread's root message.", "format": "int64", "minimum": 1}
        thread_last_seq: {"type": "integer", "description": "The `seq` of the latest reply in the thread. Only in history pages.", "format": "int64", "minimum": 0}
        thread_replies: {"type": "integer", "description": "Number of replies in the message's thread. Only in history pages.", "format": "int64", "minimum": 0}
        ts_ms: {"type": "integer", "description": "When the change was ordered, in Unix milliseconds.", "format": "int64", "minimum": 0}
        username: {"type": "string", "description": "The display name under which a webhook posted the message."}
        ver: {"type": "integer", "description": "Position of the change in its conversation. Starts at 1 and counts every change, not only messages.", "format": "int64", "minimum": 0}
      examples:
        - {"body": "The lamp is lit.", "device_id": "phone-1", "epoch": 3, "mentions": ["bob"], "message_id": "msg_4nqhvh6bgzr6kzv2e5nqc6x3aa", "sender": "alice", "seq": 42, "ts_ms": 1767225600123, "ver": 45}
    MlsCommitPayload:
      type: "object"
      description: "Payload of `mls.commit`."
      required: ["ver", "epoch", "generation", "mls_epoch", "sender", "device_id", "client_msg_id"]
      additionalProperties: true
      properties:
        client_msg_id: {"type": "string", "description": "The sender's idempotency key."}
        commit: {"type": "string", "description": "The commit. If it is absent, get it from `/v1/conversations/{id}/mls/commits/{ver}`.", "contentEncoding": "base64"}
        device_id: {"type": "string", "description": "The device that made the commit."}
        epoch: {"type": "integer", "description": "The epoch in which the change was committed. It is unrelated to `mls_epoch`.", "format": "int64", "minimum": 0}
        generation: {"type": "integer", "description": "Number of resets of the group so far.", "format": "int64", "minimum": 0}
        mls_epoch: {"type": "integer", "description": "The MLS epoch after the change.", "format": "int64", "minimum": 0}
        sender: {"type": "string", "description": "The user who made the commit."}
        ver: {"type": "integer", "description": "Position of the change in its conversation.", "format": "int64", "minimum": 0}
      examples:
        - {"client_msg_id": "c-4", "commit": "AAEAAQ==", "device_id": "laptop", "epoch": 3, "generation": 0, "mls_epoch": 4, "sender": "alice", "ver": 12}
    MlsDeviceEntry:
      type: "object"
      description: "A device in an MLS group."
      required: ["user_id", "device_id"]
      additionalProperties: true
      properties:
        device_id: {"type": "string", "description": "The device id."}
        user_id: {"type": "string", "description": "The user id."}
      examples:
        - {"device_id": "phone", "user_id": "bob"}
    MlsGroupResponse:
      type: "object"
      description: "Response to `GET /v1/conversations/{id}/mls`."
      required: ["mls_epoch", "generation", "group_id", "ver", "head_seq", "devices", "proposals"]
      additionalProperties: true
      properties:
        devices: {"type": "array", "description": "The devices that have a leaf in the group.", "items": {"$ref": "#/components/schemas/MlsDeviceEntry"}}
        generation: {"type": "integer", "description": "Number of resets of the group so far.", "format": "int64", "minimum": 0}
        group_id: {"type": "string", "description": "The MLS group id. In epoch 0 it is a suggestion.", "contentEncoding": "base64"}
        group_info: {"type": "string", "description": "The GroupInfo of the current epoch. Absent in epoch 0.", "contentEncoding": "base64"}
        head_seq: {"type": "integer", "description": "The `seq` of the latest message as of `ver`.", "format": "int64", "minimum": 0}
        mls_epoch: {"type": "integer", "description": "The current MLS epoch. In epoch 0, any member may create the group.", "format": "int64", "minimum": 0}
        needs_commit: {"type": "boolean", "description": "Whether a failover or restore may have undone the removal of a device. A member must check the leaves and make a commit."}
        needs_reset: {"type": "boolean", "description": "Whether the server was restored since the last commit. A member should reset the group, because an offline device may be in an epoch that no longer exists."}
        proposals: {"type": "array", "description": "The pending proposals.", "items": {"$ref": "#/components/schemas/MlsProposalPayload"}}
        ver: {"type": "integer", "description": "The `ver` of the latest change that the response reflects.", "format": "int64", "minimum": 0}
        welcome: {"type": "string", "description": "The Welcome that added the caller's device, until that device makes a commit.", "contentEncoding": "base64"}
        welcome_ver: {"type": "integer", "description": "The `ver` of the commit that `welcome` belongs to. Continue with the changes after it.", "format": "int64", "minimum": 0}
      examples:
        - {"devices": [{"device_id": "phone", "user_id": "bob"}], "generation": 0, "group_id": "Z3JvdXA=", "group_info": "AAEABA==", "head_seq": 7, "mls_epoch": 4, "proposals": [], "ver": 13, "welcome": "AAEAAw==", "welcome_ver": 12}
    MlsLostPayload:
      type: "object"
      description: "Payload of `mls.lost`. An acknowledged commit or ciphertext was lost with a region."
      required: ["ver", "epoch", "generation", "mls_epoch", "sender", "client_msg_id"]
      additionalProperties: true
      properties:
        client_msg_id: {"type": "string", "description": "The idempotency key of the request."}
        epoch: {"type": "integer", "description": "The epoch in which the change was committed. It is unrelated to `mls_epoch`.", "format": "int64", "minimum": 0}
        generation: {"type": "integer", "description": "Number of resets of the group so far.", "format": "int64", "minimum": 0}
        mls_epoch: {"type": "integer", "description": "The MLS epoch after the change.", "format": "int64", "minimum": 0}
        sender: {"type": "string", "description": "The user who made the request."}
        ver: {"type": "integer", "description": "Position of the change in its conversation.", "format": "int64", "minimum": 0}
      examples:
        - {"client_msg_id": "c-5", "epoch": 3, "generation": 0, "mls_epoch": 4, "sender": "alice", "ver": 12}
    MlsProposalPayload:
      type: "object"
      description: "Payload of `mls.proposal`."
      required: ["ver", "epoch", "generation", "mls_epoch", "kind", "user_id", "device_id"]
      additionalProperties: true
      properties:
        device_id: {"type": "string", "description": "The device id."}
        epoch: {"type": "integer", "description": "The epoch in which the change was committed. It is unrelated to `mls_epoch`.", "format": "int64", "minimum": 0}
        generation: {"type": "integer", "description": "Number of resets of the group so far.", "format": "int64", "minimum": 0}
        key_package: {"type": "string", "description": "The key package of a device that is to be added.", "contentEncoding": "base64"}
        kind: {"$ref": "#/components/schemas/ProposalKind", "description": "The proposed change."}
        mls_epoch: {"type": "integer", "description": "The MLS epoch after the change.", "format": "int64", "minimum": 0}
        user_id: {"type": "string", "description": "The user id."}
        ver: {"type": "integer", "description": "Position of the change in its conversation.", "format": "int64", "minimum": 0}
      examples:
        - {"device_id": "phone", "epoch": 3, "generation": 0, "kind": "remove", "mls_epoch": 4, "user_id": "bob", "ver": 12}
    MlsResetPayload:
      type: "object"
      description: "Payload of `mls.reset`. The group was discarded, and any member may create it again."
      required: ["ver", "epoch", "generation", "mls_epoch"]
      additionalProperties: true
      properties:
        epoch: {"type": "integer", "description": "The epoch in which the change was committed. It is unrelated to `mls_epoch`.", "format": "int64", "minimum": 0}
        generation: {"type": "integer", "description": "Number of resets of the group so far.", "format": "int64", "minimum": 0}
        mls_epoch: {"type": "integer", "description": "The MLS epoch after the change.", "format": "int64", "minimum": 0}
        ver: {"type": "integer", "description": "Position of the change in its conversation.", "format": "int64", "minimum": 0}
      examples:
        - {"epoch": 3, "generation": 1, "mls_epoch": 0, "ver": 20}
    MlsUnreadablePayload:
      type: "object"
      description: "Payload of `mls.unreadable`. A device cannot decrypt a range of messages."
      required: ["ver", "epoch", "generation", "mls_epoch", "user_id", "device_id", "from_seq", "to_seq", "read_seq", "withdrawn"]
      additionalProperties: true
      properties:
        device_id: {"type": "string", "description": "The device id."}
        epoch: {"type": "integer", "description": "The epoch in which the change was committed. It is unrelated to `mls_epoch`.", "format": "int64", "minimum": 0}
        from_seq: {"type": "integer", "description": "The first message that the device cannot decrypt.", "format": "int64", "minimum": 0}
        generation: {"type": "integer", "description": "Number of resets of the group so far.", "format": "int64", "minimum": 0}
        mls_epoch: {"type": "integer", "description": "The MLS epoch after the change.", "format": "int64", "minimum": 0}
        read_seq: {"type": "integer", "description": "The user has read up to this message on another device, or 0. Up to here, the report applies only to edits that were made after that message.", "format": "int64", "minimum": 0}
        to_seq: {"type": "integer", "description": "The last such message.", "format": "int64", "minimum": 0}
        user_id: {"type": "string", "description": "The user id."}
        ver: {"type": "integer", "description": "Position of the change in its conversation.", "format": "int64", "minimum": 0}
        withdrawn: {"type": "boolean", "description": "Whether the device has shown the messages, so that earlier reports no longer apply."}
      examples:
        - {"device_id": "phone", "epoch": 3, "from_seq": 3, "generation": 0, "mls_epoch": 4, "read_seq": 0, "to_seq": 7, "user_id": "bob", "ver": 14, "withdrawn": false}
    MlsWelcomePayload:
      type: "object"
      description: "Payload of `mls.welcome`, which directly follows its commit."
      required: ["ver", "epoch", "generation", "mls_epoch", "devices"]
      additionalProperties: true
      properties:
        devices: {"type": "array", "description": "The devices that the Welcome is for.", "items": {"$ref": "#/components/schemas/MlsDeviceEntry"}}
        epoch: {"type": "integer", "description": "The epoch in which the change was committed. It is unrelated to `mls_epoch`.", "format": "int64", "minimum": 0}
        generation: {"type": "integer", "description": "Number of resets of the group so far.", "format": "int64", "minimum": 0}
        mls_epoch: {"type": "integer", "description": "The MLS epoch after the change.", "format": "int64", "minimum": 0}
        ver: {"type": "integer", "description": "Position of the change in its conversation.", "format": "int64", "minimum": 0}
        welcome: {"type": "string", "description": "The Welcome. If it is absent, get it from `/v1/conversations/{id}/mls/commits/{ver}`.", "contentEncoding": "base64"}
      examples:
        - {"devices": [{"device_id": "phone", "user_id": "bob"}], "epoch": 3, "generation": 0, "mls_epoch": 4, "ver": 12, "welcome": "AAEAAw=="}
    Named:
      type: "object"
      description: "Request body for creating an incoming webhook or a bot."
      additionalProperties: false
      properties:
        name: {"type": ["string", "null"], "description": "A webhook's default `username`, or a bot's display name.", "maxLength": 128, "minLength": 1}
      examples:
        - {"name": "CI"}
    Notify:
      type: "string"
      description: "The messages that trigger a notification.\n\n- `all`: Every message.\n- `mentions`: Messages that mention the user, and replies in the threads that they follow.\n- `none`: No messages."
      x-extensible-enum: ["all", "mentions", "none"]
    OpenConversation:
      type: "object"
      description: "Request body of `POST /v1/conversations`."
      required: ["kind", "user_id"]
      additionalProperties: false
      properties:
        encryption: {"description": "Opens the end-to-end encrypted conversation of the two users, which has its own id.", "anyOf": [{"$ref": "#/components/schemas/Encryption"}, {"type": "null"}]}
        kind: {"$ref": "#/components/schemas/ConversationKind", "description": "Must be `direct`."}
        user_id: {"type": "string", "description": "The other user. Must not be the caller.", "example": "alice", "maxLength": 128, "minLength": 1, "pattern": "^[^\\u0000-\\u001F\\u007F-\\u009F\\u061C\\u200E\\u200F\\u2028-\\u202E\\u2066-\\u2069\\uFDD0-\\uFDEF\\uFFFE\\uFFFF\U0001FFFE-\U0001FFFF\U0002FFFE-\U0002FFFF\U0003FFFE-\U0003FFFF\U0004FFFE-\U0004FFFF\U0005FFFE-\U0005FFFF\U0006FFFE-\U0006FFFF\U0007FFFE-\U0007FFFF\U0008FFFE-\U0008FFFF\U0009FFFE-\U0009FFFF\U000AFFFE-\U000AFFFF\U000BFFFE-\U000BFFFF\U000CFFFE-\U000CFFFF\U000DFFFE-\U000DFFFF\U000EFFFE-\U000EFFFF\U000FFFFE-\U000FFFFF\U0010FFFE-\U0010FFFF]+$"}
      examples:
        - {"kind": "direct", "user_id": "bob"}
    PatchAccount:
      type: "object"
      description: "Body of `PATCH /v1/accounts/{user}`."
      additionalProperties: false
      properties:
        deactivated: {"type": ["boolean", "null"], "description": "`true` signs the user out and keeps them from signing in. Their messages stay."}
        roles: {"type": ["array", "null"], "description": "All roles of the account: any of `tenant_admin`, `moderator` and `compliance`.", "items": {"type": "string"}}
      examples:
        - {"roles": ["moderator"]}
    PatchConversationSettings:
      type: "object"
      description: "Request body of `PATCH /v1/conversations/{id}/settings`. Omitted fields are left unchanged."
      additionalProperties: false
      properties:
        archived: {"type": ["boolean", "null"], "description": "Whether the conversation is archived."}
        marked_unread: {"type": ["boolean", "null"], "description": "Marks the conversation as unread until the user's next read receipt."}
        muted_until_ms: {"type": ["integer", "null"], "description": "Mutes notifications until this time, in Unix milliseconds. Null or 0 unmutes.", "format": "int64", "maximum": 9223372036854775807, "minimum": 0}
        notify: {"description": "The messages that trigger a notification.", "anyOf": [{"$ref": "#/components/schemas/Notify"}, {"type": "null"}]}
        own_notify: {"type": ["boolean", "null"], "description": "`false` makes `notify` follow the user's default again."}
        pinned: {"type": ["boolean", "null"], "description": "Whether the conversation is listed before unpinned ones."}
      examples:
        - {"pinned": true}
    PatchMe:
      type: "object"
      description: "Request body of `PATCH /v1/users/me`. Omitted fields are left unchanged. Null or an empty string clears a text field."
      additionalProperties: false
      properties:
        avatar_media_id: {"type": ["string", "null"], "description": "The media id of the avatar.", "pattern": "^[A-Za-z0-9_-]{0,64}$"}
        display_name: {"type": ["string", "null"], "description": "The display name: at most 128 bytes, without control or bidirectional formatting characters. It must have a visible character. Padding is removed.", "example": "alice", "maxLength": 128, "pattern": "^[^\\u0000-\\u001F\\u007F-\\u009F\\u061C\\u200E\\u200F\\u2028-\\u202E\\u2066-\\u2069\\uFDD0-\\uFDEF\\uFFFE\\uFFFF\U0001FFFE-\U0001FFFF\U0002FFFE-\U0002FFFF\U0003FFFE-\U0003FFFF\U0004FFFE-\U0004FFFF\U0005FFFE-\U0005FFFF\U0006FFFE-\U0006FFFF\U0007FFFE-\U0007FFFF\U0008FFFE-\U0008FFFF\U0009FFFE-\U0009FFFF\U000AFFFE-\U000AFFFF\U000BFFFE-\U000BFFFF\U000CFFFE-\U000CFFFF\U000DFFFE-\U000DFFFF\U000EFFFE-\U000EFFFF\U000FFFFE-\U000FFFFF\U0010FFFE-\U0010FFFF]*$"}
        meta: {"type": ["object", "null"], "description": "A JSON object of up to 4096 bytes, which replaces the previous one. Only for `app:` with the header `Hearth-User`.", "additionalProperties": true}
        settings: {"description": "The settings to change.", "anyOf": [{"$ref": "#/components/schemas/PatchUserSettings"}, {"type": "null"}]}
        status_text: {"type": ["string", "null"], "description": "The status text, at most 512 bytes.", "example": "alice", "maxLength": 512, "pattern": "^[^\\u0000-\\u001F\\u007F-\\u009F\\u061C\\u200E\\u200F\\u2028-\\u202E\\u2066-\\u2069\\uFDD0-\\uFDEF\\uFFFE\\uFFFF\U0001FFFE-\U0001FFFF\U0002FFFE-\U0002FFFF\U0003FFFE-\U0003FFFF\U0004FFFE-\U0004FFFF\U0005FFFE-\U0005FFFF\U0006FFFE-\U0006FFFF\U0007FFFE-\U0007FFFF\U0008FFFE-\U0008FFFF\U0009FFFE-\U0009FFFF\U000AFFFE-\U000AFFFF\U000BFFFE-\U000BFFFF\U000CFFFE-\U000CFFFF\U000DFFFE-\U000DFFFF\U000EFFFE-\U000EFFFF\U000FFFFE-\U000FFFFF\U0010FFFE-\U0010FFFF]*$"}
      examples:
        - {"display_name": "Alice Moreau", "status_text": null}
    PatchUserSettings:
      type: "object"
      description: "Changes to a user's settings. Omitted fields are left unchanged."
      additionalProperties: false
      properties:
        email_digest: {"type": ["boolean", "null"], "description": "Whether unread direct messages and mentions are mailed while the user is offline."}
        notify: {"description": "The notification level of conversations that have none of their own.", "anyOf": [{"$ref": "#/components/schemas/Notify"}, {"type": "null"}]}
        push_preview: {"description": "The amount of detail shown in push notifications.", "anyOf": [{"$ref": "#/components/schemas/PushPreview"}, {"type": "null"}]}
        read_receipts: {"type": ["boolean", "null"], "description": "Whether the user sends and receives read receipts."}
        show_last_seen: {"type": ["boolean", "null"], "description": "Whether other users can see when the user was last online."}
        show_presence: {"description": "Who can see the user's presence and last-seen time.", "anyOf": [{"$ref": "#/components/schemas/ShowPresence"}, {"type": "null"}]}
      examples:
        - {"show_last_seen": false}
    PausedInvitesResponse:
      type: "object"
      description: "Response to `GET /v1/paused-invites`."
      required: ["invites", "next"]
      additionalProperties: true
      properties:
        invites: {"type": "array", "description": "The paused links of a page of the tenant's conversations. It can be empty before the last page.", "items": {"$ref": "#/components/schemas/InviteEntry"}}
        next: {"type": ["string", "null"], "description": "The `cursor` for the next page, or null on the last page."}
      examples:
        - {"invites": [{"conversation_id": "cnv_ceaacaacaabqaaicamcakbqhbaequcymbuha6", "expires_at_ms": 1767312000000, "invite_id": "5f0c1d2e3a4b5c6d7e8f9a0b1c2d3e4f", "invited_by": "alice", "paused": true, "uses": 3}], "next": null}
    PermissionsResponse:
      type: "object"
      description: "Response to `GET /v1/groups/{id}/permissions`."
      required: ["may_post"]
      additionalProperties: true
      properties:
        may_post: {"type": "boolean", "description": "False if the caller is muted, or if `post_policy` excludes their role."}
        muted_for_ms: {"type": "integer", "description": "The time that remains of the caller's timed mute, which ends without an event.", "format": "int64", "minimum": 0}
      examples:
        - {"may_post": true}
    PlaceLegalHold:
      type: "object"
      description: "Body of `POST /v1/legal-holds`. It needs either `tenant`, or at least one user or conversation."
      required: ["name"]
      additionalProperties: false
      properties:
        confidential: {"type": "boolean", "description": "Whether the status of an erasure mentions this hold only to the role `compliance`."}
        conversation_ids: {"type": "array", "description": "Up to 1,000 conversations.", "items": {"type": "string"}}
        name: {"type": "string", "description": "The name of the matter, 1 to 255 bytes."}
        tenant: {"type": "boolean", "description": "Whether to copy every present and future conversation of the tenant."}
        user_ids: {"type": "array", "description": "Up to 1,000 users, all of whose past, present and future conversations are copied.", "items": {"type": "string"}}
      examples:
        - {"name": "Case 7", "user_ids": ["bob"]}
        - {"name": "Books and records", "tenant": true}
    PollResponse:
      type: "object"
      description: "Response to `GET /v1/poll`."
      required: ["events", "cursor"]
      additionalProperties: true
      properties:
        cursor: {"type": "string", "description": "The `cursor` for the next request, valid at any edge."}
        events: {"type": "array", "description": "The events as stream frames, in order.", "items": {"$ref": "#/components/schemas/ServerEvent"}}
      examples:
        - {"cursor": "gq3kZ7i4G6m2B5d7", "events": []}
    PongPayload:
      type: "object"
      description: "Payload of `pong`."
      required: ["server_time_ms"]
      additionalProperties: true
      properties:
        server_time_ms: {"type": "integer", "description": "The server's clock, in Unix milliseconds.", "format": "int64", "minimum": 0}
      examples:
        - {"server_time_ms": 1767225600123}
    PostCommit:
      type: "object"
      description: "Request body of `POST /v1/conversations/{id}/mls`."
      required: ["client_msg_id", "commit", "group_info"]
      additionalProperties: false
      properties:
        client_msg_id: {"type": "string", "description": "The caller's idempotency key.", "pattern": "^[A-Za-z0-9_-]{1,64}$"}
        commit: {"type": "string", "description": "The commit, as a `PublicMessage`.", "contentEncoding": "base64"}
        group_info: {"type": "string", "description": "The GroupInfo of the new epoch, with the ratchet tree and the external public key.", "contentEncoding": "base64"}
        welcome: {"type": ["string", "null"], "description": "One Welcome for all added devices. Required if the commit adds any.", "contentEncoding": "base64"}
      examples:
        - {"client_msg_id": "c-4", "commit": "AAEAAQ==", "group_info": "AAEABA==", "welcome": "AAEAAw=="}
    PostJoin:
      type: "object"
      description: "Request body of `POST /v1/conversations/{id}/mls/join`."
      required: ["client_msg_id", "key_package"]
      additionalProperties: false
      properties:
        client_msg_id: {"type": "string", "description": "The caller's idempotency key.", "pattern": "^[A-Za-z0-9_-]{1,64}$"}
        key_package: {"type": "string", "description": "A new key package of the device.", "contentEncoding": "base64"}
      examples:
        - {"client_msg_id": "j-1", "key_package": "AAEABQ=="}
    PostMessage:
      type: "object"
      description: "Request body of `POST /v1/messages`."
      required: ["conversation_id", "client_msg_id"]
      additionalProperties: false
      properties:
        attachments: {"type": "array", "description": "Attached files. In a send, each must be ready and readable by the sender.", "items": {"$ref": "#/components/schemas/AttachmentPayload"}, "maxItems": 10}
        body: {"type": "string", "description": "The text, up to 16384 bytes of UTF-8. May be empty only if the message has attachments, a `ciphertext` or a `body_kind`, or was deleted. A request may omit it if it has a `ciphertext`.", "maxLength": 16384}
        ciphertext: {"type": ["string", "null"], "description": "In an encrypted conversation, the MLS application message that replaces `body`, up to 32768 bytes.", "contentEncoding": "base64"}
        client_msg_id: {"type": "string", "description": "The sender's idempotency key for the message, remembered for 30 days.", "pattern": "^[A-Za-z0-9_-]{1,64}$"}
        conversation_id: {"$ref": "#/components/schemas/ConversationId", "description": "The conversation id."}
        mentions: {"type": "array", "description": "Ids of the mentioned users. The reserved id `all:` mentions every member.", "items": {"type": "string", "example": "alice", "maxLength": 128, "minLength": 1, "pattern": "^[^\\u0000-\\u001F\\u007F-\\u009F\\u061C\\u200E\\u200F\\u2028-\\u202E\\u2066-\\u2069\\uFDD0-\\uFDEF\\uFFFE\\uFFFF\U0001FFFE-\U0001FFFF\U0002FFFE-\U0002FFFF\U0003FFFE-\U0003FFFF\U0004FFFE-\U0004FFFF\U0005FFFE-\U0005FFFF\U0006FFFE-\U0006FFFF\U0007FFFE-\U0007FFFF\U0008FFFE-\U0008FFFF\U0009FFFE-\U0009FFFF\U000AFFFE-\U000AFFFF\U000BFFFE-\U000BFFFF\U000CFFFE-\U000CFFFF\U000DFFFE-\U000DFFFF\U000EFFFE-\U000EFFFF\U000FFFFE-\U000FFFFF\U0010FFFE-\U0010FFFF]+$"}, "maxItems": 64}
        meta: {"description": "Arbitrary JSON from the sender, up to 4096 bytes. Preserved byte for byte."}
        reply_to: {"type": ["integer", "null"], "description": "The `seq` of the message that this one replies to.", "format": "int64", "maximum": 9223372036854775807, "minimum": 1}
        thread: {"type": ["integer", "null"], "description": "The `seq` of the thread's root message.", "format": "int64", "maximum": 9223372036854775807, "minimum": 1}
      examples:
        - {"body": "The lamp is lit.", "client_msg_id": "a-1", "conversation_id": "cnv_ceaacaacaabqaaicamcakbqhbaequcymbuha6", "mentions": ["bob"], "meta": {"mood": "calm"}}
    PostPolicy:
      type: "string"
      description: "The members who may post in a group.\n\n- `all`: All members.\n- `admins`: Admins and owners only."
      x-extensible-enum: ["all", "admins"]
    PostReceipt:
      type: "object"
      description: "Request body of `POST /v1/conversations/{id}/receipts`."
      required: ["kind", "seq"]
      additionalProperties: false
      properties:
        kind: {"$ref": "#/components/schemas/ReceiptKind", "description": "The kind of receipt."}
        seq: {"type": "integer", "description": "The receipt covers all messages up to and including this `seq`.", "format": "int64", "maximum": 9223372036854775807, "minimum": 0}
        thread: {"type": ["integer", "null"], "description": "The `seq` of a root message, if the receipt covers only the replies in its thread.", "format": "int64", "maximum": 9223372036854775807, "minimum": 0}
      examples:
        - {"kind": "read", "seq": 42}
    PostReset:
      type: "object"
      description: "Request body of `POST /v1/conversations/{id}/mls/reset`."
      required: ["generation"]
      additionalProperties: false
      properties:
        generation: {"type": "integer", "description": "The generation to end.", "format": "int64", "maximum": 9223372036854775807, "minimum": 0}
      examples:
        - {"generation": 0}
    PostTyping:
      type: "object"
      description: "Request body of `POST /v1/conversations/{id}/typing`."
      required: ["state"]
      additionalProperties: false
      properties:
        draft: {"description": "Part of a streamed reply. Only bots and `app:` send it.", "anyOf": [{"$ref": "#/components/schemas/TypingDraft"}, {"type": "null"}]}
        state: {"$ref": "#/components/schemas/TypingState", "description": "Whether the user is typing."}
        thread: {"type": ["integer", "null"], "description": "The `seq` of the root message, if the user is typing in its thread.", "format": "int64", "maximum": 9223372036854775807, "minimum": 0}
      examples:
        - {"state": "start"}
        - {"draft": {"client_msg_id": "r1", "offset": 0, "text": "It ships"}, "state": "start"}
    PostUnprocessable:
      type: "object"
      description: "Request body of `POST /v1/conversations/{id}/mls/unprocessable`."
      required: ["generation", "mls_epoch", "device_id"]
      additionalProperties: false
      properties:
        client_msg_id: {"type": ["string", "null"], "description": "Ignored, because the request is idempotent."}
        device_id: {"type": "string", "description": "The device that cannot process the commit.", "example": "alice", "maxLength": 128, "minLength": 1, "pattern": "^[^\\u0000-\\u001F\\u007F-\\u009F\\u061C\\u200E\\u200F\\u2028-\\u202E\\u2066-\\u2069\\uFDD0-\\uFDEF\\uFFFE\\uFFFF\U0001FFFE-\U0001FFFF\U0002FFFE-\U0002FFFF\U0003FFFE-\U0003FFFF\U0004FFFE-\U0004FFFF\U0005FFFE-\U0005FFFF\U0006FFFE-\U0006FFFF\U0007FFFE-\U0007FFFF\U0008FFFE-\U0008FFFF\U0009FFFE-\U0009FFFF\U000AFFFE-\U000AFFFF\U000BFFFE-\U000BFFFF\U000CFFFE-\U000CFFFF\U000DFFFE-\U000DFFFF\U000EFFFE-\U000EFFFF\U000FFFFE-\U000FFFFF\U0010FFFE-\U0010FFFF]+$"}
        generation: {"type": "integer", "description": "The generation of the commit.", "format": "int64", "maximum": 9223372036854775807, "minimum": 0}
        mls_epoch: {"type": "integer", "description": "The MLS epoch that the commit started.", "format": "int64", "maximum": 9223372036854775807, "minimum": 0}
      examples:
        - {"device_id": "phone", "generation": 0, "mls_epoch": 4}
    PostUnreadable:
      type: "object"
      description: "Request body of `POST /v1/conversations/{id}/mls/unreadable`."
      required: ["device_id", "from_seq", "to_seq"]
      additionalProperties: false
      properties:
        device_id: {"type": "string", "description": "The device id.", "example": "alice", "maxLength": 128, "minLength": 1, "pattern": "^[^\\u0000-\\u001F\\u007F-\\u009F\\u061C\\u200E\\u200F\\u2028-\\u202E\\u2066-\\u2069\\uFDD0-\\uFDEF\\uFFFE\\uFFFF\U0001FFFE-\U0001FFFF\U0002FFFE-\U0002FFFF\U0003FFFE-\U0003FFFF\U0004FFFE-\U0004FFFF\U0005FFFE-\U0005FFFF\U0006FFFE-\U0006FFFF\U0007FFFE-\U0007FFFF\U0008FFFE-\U0008FFFF\U0009FFFE-\U0009FFFF\U000AFFFE-\U000AFFFF\U000BFFFE-\U000BFFFF\U000CFFFE-\U000CFFFF\U000DFFFE-\U000DFFFF\U000EFFFE-\U000EFFFF\U000FFFFE-\U000FFFFF\U0010FFFE-\U0010FFFF]+$"}
        from_seq: {"type": "integer", "description": "The first message that the device cannot decrypt.", "format": "int64", "maximum": 9223372036854775807, "minimum": 0}
        to_seq: {"type": "integer", "description": "The last such message.", "format": "int64", "maximum": 9223372036854775807, "minimum": 0}
        withdrawn: {"type": "boolean", "description": "Whether the device has shown the messages, so that earlier reports no longer apply."}
      examples:
        - {"device_id": "phone", "from_seq": 3, "to_seq": 7, "withdrawn": false}
    PresencePayload:
      type: "object"
      description: "Payload of `presence`."
      required: ["user_id", "state"]
      additionalProperties: true
      properties:
        last_seen_ms: {"type": "integer", "description": "When the user was last online, in Unix milliseconds. Present only for offline users who share it.", "format": "int64", "minimum": 0}
        state: {"$ref": "#/components/schemas/PresenceState", "description": "The user's presence, aggregated over all devices."}
        user_id: {"type": "string", "description": "The user id."}
      examples:
        - {"state": "away", "user_id": "bob"}
        - {"last_seen_ms": 1767225640000, "state": "offline", "user_id": "bob"}
    PresenceResponse:
      type: "object"
      description: "Response to `GET /v1/presence`."
      required: ["presence"]
      additionalProperties: true
      properties:
        presence: {"type": "array", "description": "The presence of each requested user, in the order of the request.", "items": {"$ref": "#/components/schemas/PresencePayload"}}
      examples:
        - {"presence": [{"state": "away", "user_id": "bob"}, {"last_seen_ms": 1767225640000, "state": "offline", "user_id": "cid"}]}
    PresenceState:
      type: "string"
      description: "A user's presence as seen by others.\n\n- `online`: Connected and active.\n- `away`: Connected but idle.\n- `dnd`: Connected, with do-not-disturb enabled.\n- `offline`: Disconnected or invisible."
      x-extensible-enum: ["online", "away", "dnd", "offline"]
    Problem:
      type: "object"
      description: "An error response in the `application/problem+json` format (RFC 9457)."
      required: ["type", "title", "status", "code", "detail"]
      additionalProperties: true
      properties:
        alternatives: {"type": "array", "description": "URLs of other edges to try. Sent with `wrong_zone` and `draining`.", "items": {"type": "string"}}
        code: {"$ref": "#/components/schemas/ErrorCode", "description": "The machine-readable error code."}
        detail: {"type": "string", "description": "A human-readable description of this occurrence."}
        mls_epoch: {"type": "integer", "description": "The current MLS epoch. Sent when a commit is rejected with `mls_stale_epoch`.", "format": "int64", "minimum": 0}
        retry_after_ms: {"type": "integer", "description": "Suggested delay before retrying, in milliseconds.", "format": "int64", "minimum": 0}
        status: {"type": "integer", "description": "The HTTP status code.", "format": "int64", "maximum": 65535, "minimum": 0}
        title: {"type": "string", "description": "A human-readable summary of the error code."}
        type: {"type": "string", "description": "Always `about:blank`. Use `code` to identify the error."}
      examples:
        - {"type": "about:blank", "alternatives": ["http://127.0.0.1:8081"], "code": "wrong_zone", "detail": "this edge may not serve the tenant's zone", "status": 421, "title": "Wrong zone"}
    ProposalKind:
      type: "string"
      description: "The kind of change that a proposal requests.\n\n- `add`: Add the device with its `key_package`, and remove its old leaf if it has one.\n- `remove`: Remove the device."
      x-extensible-enum: ["add", "remove"]
    PushPreview:
      type: "string"
      description: "The amount of detail shown in push notifications.\n\n- `none`: Only the fact that a message arrived.\n- `sender`: The sender.\n- `full`: The sender and the text."
      x-extensible-enum: ["none", "sender", "full"]
    PutApproval:
      type: "object"
      description: "Request body of `PUT /v1/devices/{device_id}/approval`, with exactly one of its fields."
      additionalProperties: false
      properties:
        grant: {"type": ["string", "null"], "description": "The opaque response of another device, up to 2048 bytes.", "contentEncoding": "base64"}
        request: {"type": ["string", "null"], "description": "The device's opaque request, up to 2048 bytes. It clears the grant.", "contentEncoding": "base64"}
      examples:
        - {"request": "AQID"}
    PutBan:
      type: "object"
      description: "Request body of `PUT /v1/groups/{id}/bans/{user}`."
      required: ["kind"]
      additionalProperties: false
      properties:
        kind: {"$ref": "#/components/schemas/RestrictionKind", "description": "Whether to ban or mute the user."}
        until_ms: {"type": ["integer", "null"], "description": "When the restriction ends, in Unix milliseconds. By default it lasts until it is lifted.", "format": "int64", "maximum": 9223372036854775807, "minimum": 0}
      examples:
        - {"kind": "mute", "until_ms": 1767312000000}
    PutIdentity:
      type: "object"
      description: "Request body of `PUT /v1/identity`."
      required: ["identity_key"]
      additionalProperties: false
      properties:
        identity_key: {"type": "string", "description": "The Ed25519 public key, 32 bytes.", "contentEncoding": "base64"}
        recovery: {"type": ["string", "null"], "description": "Recovery data of up to 2048 bytes, signed by `identity_key`. If it is absent, the stored data is kept.", "contentEncoding": "base64"}
        replaces: {"type": ["string", "null"], "description": "The stored key, if this request replaces it.", "contentEncoding": "base64"}
      examples:
        - {"identity_key": "11qYAYKxCrfVS/7TyWQHOg7hcvPapiMlrwIaaPcHURo="}
    PutKeyPackages:
      type: "object"
      description: "Request body of `PUT /v1/devices/{device_id}/key-packages`."
      additionalProperties: false
      properties:
        key_packages: {"type": "array", "description": "Single-use key packages, which are added to those that the device already has.", "items": {"type": "string", "contentEncoding": "base64"}, "maxItems": 100}
        last_resort: {"type": ["string", "null"], "description": "The key package to hand out when no other is left. It replaces the previous one.", "contentEncoding": "base64"}
      examples:
        - {"key_packages": ["AAEABQ=="], "last_resort": "AAEABQ=="}
    QueryIdentities:
      type: "object"
      description: "Request body of `POST /v1/identities/query`."
      required: ["user_ids"]
      additionalProperties: false
      properties:
        user_ids: {"type": "array", "description": "The users to look up.", "items": {"type": "string"}, "maxItems": 200}
      examples:
        - {"user_ids": ["bob"]}
    RateCondition:
      type: "object"
      description: "The sender has sent `messages` other messages or edits to the conversation in the window."
      required: ["kind", "messages", "window_s"]
      additionalProperties: true
      properties:
        kind: {"type": "string", "const": "rate"}
        messages: {"type": "integer", "format": "int64", "maximum": 100, "minimum": 1}
        window_s: {"type": "integer", "format": "int64", "maximum": 3600, "minimum": 1}
      examples:
        - {"kind": "rate", "messages": 20, "window_s": 10}
    ReactionEntry:
      type: "object"
      description: "The aggregate of one kind of reaction to a message."
      required: ["emoji", "count", "me"]
      additionalProperties: true
      properties:
        count: {"type": "integer", "description": "Number of users with this reaction.", "format": "int64", "minimum": 0}
        emoji: {"type": "string", "description": "The reaction."}
        me: {"type": "boolean", "description": "Whether the caller is one of them."}
      examples:
        - {"count": 2, "emoji": "👍", "me": true}
    ReactionPayload:
      type: "object"
      description: "Payload of `reaction`."
      required: ["seq", "ver", "epoch", "ts_ms", "emoji", "active", "count"]
      additionalProperties: true
      properties:
        active: {"type": "boolean", "description": "`true` adds the reaction, `false` removes it."}
        all: {"type": "boolean", "description": "Whether this reaction was removed for all users. `count` is then 0."}
        count: {"type": "integer", "description": "Number of users with this reaction on the message after the change.", "format": "int64", "minimum": 0}
        emoji: {"type": "string", "description": "The reaction."}
        epoch: {"type": "integer", "description": "The epoch in which the change was committed.", "format": "int64", "minimum": 0}
        removed_by: {"type": "string", "description": "The admin or owner who removed the reaction. Absent if users change their own."}
        sender: {"type": "string", "description": "The user whose reaction changed. With `all`, the user who removed the reactions. In a channel it is absent, like `removed_by`, unless the recipient is one of those two users."}
        seq: {"type": "integer", "description": "The `seq` of the message.", "format": "int64", "minimum": 0}
        ts_ms: {"type": "integer", "description": "When the change was made, in Unix milliseconds.", "format": "int64", "minimum": 0}
        ver: {"type": "integer", "description": "Position of the change in its conversation. Starts at 1 and counts every change, not only messages.", "format": "int64", "minimum": 0}
      examples:
        - {"active": true, "count": 2, "emoji": "👍", "epoch": 3, "sender": "bob", "seq": 42, "ts_ms": 1767225630000, "ver": 48}
    ReactorsResponse:
      type: "object"
      description: "Response to `GET /v1/conversations/{id}/messages/{seq}/reactions/{emoji}`."
      required: ["users", "next"]
      additionalProperties: true
      properties:
        next: {"type": ["string", "null"], "description": "The `cursor` for the next page, or null on the last page."}
        users: {"type": "array", "description": "One page of the ids of the users who reacted, in order.", "items": {"type": "string"}}
      examples:
        - {"next": null, "users": ["alice", "bob"]}
    ReceiptKind:
      type: "string"
      description: "The kind of receipt.\n\n- `delivered`: A device received the messages.\n- `read`: The user read the messages, which implies delivery."
      x-extensible-enum: ["delivered", "read"]
    ReceiptPayload:
      type: "object"
      description: "Payload of `receipt`. Receipts are cumulative: for each user and kind, the highest `seq` wins."
      required: ["user_id", "kind", "seq"]
      additionalProperties: true
      properties:
        kind: {"$ref": "#/components/schemas/ReceiptKind", "description": "The kind of receipt."}
        seq: {"type": "integer", "description": "The receipt covers all messages up to and including this `seq`.", "format": "int64", "minimum": 0}
        thread: {"type": "integer", "description": "The `seq` of a root message, if the receipt covers only the replies in its thread.", "format": "int64", "minimum": 0}
        user_id: {"type": "string", "description": "The user id."}
      examples:
        - {"kind": "read", "seq": 42, "user_id": "bob"}
    ReceiptsEntry:
      type: "object"
      description: "The read and delivery positions of one member."
      required: ["user_id", "delivered_seq", "devices"]
      additionalProperties: true
      properties:
        delivered_seq: {"type": "integer", "description": "The highest `seq` delivered to any of the member's devices.", "format": "int64", "minimum": 0}
        devices: {"type": "array", "description": "The delivery position of each device that has an id.", "items": {"$ref": "#/components/schemas/DeviceReceipt"}}
        read_seq: {"type": "integer", "description": "The highest `seq` that the member has read, counting their own messages. Absent if hidden from the caller.", "format": "int64", "minimum": 0}
        user_id: {"type": "string", "description": "The user id."}
      examples:
        - {"delivered_seq": 41, "devices": [{"delivered_seq": 41, "device_id": "phone-1"}], "read_seq": 40, "user_id": "bob"}
    ReceiptsResponse:
      type: "object"
      description: "Response to `GET /v1/conversations/{id}/receipts`."
      required: ["members"]
      additionalProperties: true
      properties:
        members: {"type": "array", "description": "The members, ordered by user id. Contains only the caller if the conversation has more than 200 members.", "items": {"$ref": "#/components/schemas/ReceiptsEntry"}}
        read_count: {"type": "integer", "description": "Number of members who have read the requested `seq`.", "format": "int64", "minimum": 0}
      examples:
        - {"members": [], "read_count": 0}
    RefreshRequest:
      type: "object"
      description: "Body of `POST /v1/login/refresh` and `POST /v1/logout`."
      required: ["refresh_token"]
      additionalProperties: false
      properties:
        refresh_token: {"type": "string", "description": "The login's latest refresh token."}
        tenant: {"type": ["string", "null"], "description": "Required if several tenants have accounts."}
      examples:
        - {"refresh_token": "a83b.c41f.0.9d2e"}
    ReportCreated:
      type: "object"
      description: "Response to `POST /v1/reports`."
      required: ["report_id"]
      additionalProperties: true
      properties:
        report_id: {"type": "string"}
      examples:
        - {"report_id": "0-fe5a1c2b3d4e9f86d081884c7d659a2f"}
    ReportDecision:
      type: "object"
      description: "An action that a moderator took on a report."
      required: ["action", "by", "ts_ms"]
      additionalProperties: true
      properties:
        action: {"type": "string", "x-extensible-enum": ["dismiss", "delete_message", "suspend_user", "release"]}
        by: {"type": "string"}
        ts_ms: {"type": "integer", "format": "int64", "minimum": 0}
      examples:
        - {"action": "dismiss", "by": "ada", "ts_ms": 1767225600000}
    ReportPage:
      type: "object"
      description: "Response to `GET /v1/moderation/reports`."
      required: ["reports", "next"]
      additionalProperties: true
      properties:
        next: {"type": ["string", "null"], "description": "The `cursor` for the next page, or null on the last page."}
        reports: {"type": "array", "items": {"$ref": "#/components/schemas/ReportView"}}
      examples:
        - {"next": null, "reports": []}
    ReportView:
      type: "object"
      description: "A report as shown to moderators."
      required: ["report_id", "state", "conversation_id", "seq", "sender", "reason", "ts_ms", "actions"]
      additionalProperties: true
      properties:
        actions: {"type": "array", "description": "The actions taken, oldest first. Each action appears at most once.", "items": {"$ref": "#/components/schemas/ReportDecision"}}
        context: {"type": "array", "description": "The preceding messages, oldest first.", "items": {"$ref": "#/components/schemas/MessageCopy"}}
        conversation_id: {"$ref": "#/components/schemas/ConversationId"}
        erased: {"type": "string", "description": "The part that was erased since then. Its message cannot be released then, and an erased sender cannot be suspended.", "x-extensible-enum": ["sender", "conversation", null]}
        field: {"type": "string", "description": "Present if a rule has matched a text that is not a message. `message.body` is then that text, and `seq` is 0 except for a reaction.", "x-extensible-enum": ["group_name", "topic", "display_name", "status_text", "reaction", "username", null]}
        message: {"$ref": "#/components/schemas/MessageCopy", "description": "The reported message. Absent once the report is dismissed, or its evidence has expired or was erased."}
        note: {"type": "string", "description": "The reporter's note."}
        reason: {"type": "string", "description": "The reporter's reason, or the name of the rule."}
        report_id: {"type": "string"}
        reporter: {"type": "string", "description": "The reporting user. Absent if a rule filed the report."}
        sender: {"type": "string"}
        seq: {"type": "integer", "format": "int64", "minimum": 0}
        state: {"type": "string", "x-extensible-enum": ["open", "resolved"]}
        ts_ms: {"type": "integer", "description": "When the report was filed, in Unix milliseconds.", "format": "int64", "minimum": 0}
        verdict: {"type": "string", "description": "The rule's verdict. Absent if a user filed the report.\n\n- `flag`: The message is kept and reported to the moderators.\n- `hold`: The message is removed until a moderator releases it.\n- `delete`: The message is removed permanently.", "x-extensible-enum": ["flag", "hold", "delete"]}
      examples:
        - {"actions": [], "conversation_id": "cnv_ceaacaacaabqaaicamcakbqhbaequcymbuha6", "reason": "spam", "report_id": "0-fe5a1c2b3d4e9f86d081884c7d659a2f", "reporter": "ann", "sender": "mal", "seq": 7, "state": "open", "ts_ms": 1767225600000}
    ResetPassword:
      type: "object"
      description: "Body of `POST /v1/password-resets`."
      required: ["code", "password"]
      additionalProperties: false
      properties:
        code: {"type": "string", "description": "A reset code."}
        password: {"type": "string", "description": "The new password: 12 to 1,024 characters, and not a common one.", "maxLength": 1024, "minLength": 12}
        tenant: {"type": ["string", "null"], "description": "Required if several tenants have accounts."}
      examples:
        - {"code": "a83b-c41f", "password": "correct horse battery staple"}
    ResolveReport:
      type: "object"
      description: "Request body of `POST /v1/moderation/reports/{id}`."
      required: ["action"]
      additionalProperties: false
      properties:
        action: {"type": "string", "enum": ["dismiss", "delete_message", "suspend_user", "release"]}
        duration_s: {"type": ["integer", "null"], "description": "Duration of the suspension in seconds. By default it lasts until it is lifted.", "format": "int64", "maximum": 4294967295, "minimum": 1}
        reason: {"type": ["string", "null"], "description": "For `suspend_user`, the reason shown to the suspended user.", "maxLength": 256}
      examples:
        - {"action": "suspend_user", "duration_s": 86400, "reason": "threats"}
    Restore:
      type: "object"
      description: "The last restore of a zone from a backup."
      required: ["era", "shared_until_ms"]
      additionalProperties: true
      properties:
        era: {"type": "integer", "description": "0 if the zone was never restored. If it is higher than in the client's previous session, the client may have changes and conversations that no longer exist.", "format": "int64", "maximum": 255, "minimum": 0}
        shared_until_ms: {"type": ["integer", "null"], "description": "The time of the oldest other backup that was restored earlier, in Unix milliseconds. Clients of that restore lack the changes after this time.", "format": "int64", "minimum": 0}
      examples:
        - {"era": 1, "shared_until_ms": null}
    RestrictionKind:
      type: "string"
      description: "What a restricted user may not do.\n\n- `ban`: The user is removed, and can neither join nor be added.\n- `mute`: The user can only read, send receipts, report, delete their own messages and leave."
      x-extensible-enum: ["ban", "mute"]
    Retention:
      type: "object"
      description: "The retention policy that was set last."
      required: ["keep_s", "effective_ms"]
      additionalProperties: true
      properties:
        conversations: {"type": "object", "description": "Periods by conversation id, at most 1,000.", "additionalProperties": {"type": ["integer", "null"], "format": "int64", "minimum": 0}}
        effective_ms: {"type": "integer", "description": "When the whole policy applies, in Unix milliseconds, or 0 if none was ever set. The parts that keep messages longer than before apply at once.", "format": "int64", "minimum": 0}
        keep_s: {"type": ["integer", "null"], "description": "The period for the whole tenant.", "format": "int64", "minimum": 0}
        kinds: {"type": "object", "description": "Periods by kind of conversation: `direct`, `group` or `channel`.", "additionalProperties": {"type": ["integer", "null"], "format": "int64", "minimum": 0}}
      examples:
        - {"conversations": {}, "effective_ms": 1767484800000, "keep_s": 31536000, "kinds": {"direct": 7776000}}
    RetentionPolicy:
      type: "object"
      description: "Retention periods in seconds. Null means indefinitely. The most specific entry applies."
      additionalProperties: false
      properties:
        conversations: {"type": "object", "description": "Periods by conversation id, at most 1,000.", "additionalProperties": {"type": ["integer", "null"], "format": "int64", "maximum": 9223372036854775807, "minimum": 0}}
        keep_s: {"type": ["integer", "null"], "description": "The period for the whole tenant.", "format": "int64", "maximum": 9223372036854775807, "minimum": 0}
        kinds: {"type": "object", "description": "Periods by kind of conversation: `direct`, `group` or `channel`.", "additionalProperties": {"type": ["integer", "null"], "format": "int64", "maximum": 9223372036854775807, "minimum": 0}}
      examples:
        - {"keep_s": 31536000, "kinds": {"direct": 7776000}}
    Role:
      type: "string"
      description: "A member's role in a conversation.\n\n- `member`: Can read and post.\n- `admin`: Can also add and remove members.\n- `owner`: Can also assign roles."
      x-extensible-enum: ["member", "admin", "owner"]
    Rule:
      type: "object"
      description: "An automatic moderation rule."
      required: ["name", "when", "action"]
      additionalProperties: true
      properties:
        action: {"type": "string", "description": "The action taken on a message that matches a rule, from mildest to most severe.\n\n- `flag`: The message is kept and reported to the moderators.\n- `hold`: The message is removed until a moderator releases it.\n- `delete`: The message is removed permanently.", "x-extensible-enum": ["flag", "hold", "delete"]}
        name: {"type": "string", "description": "The name that appears in reports and in the audit stream.", "maxLength": 64, "minLength": 1}
        when: {"$ref": "#/components/schemas/RuleCondition"}
      examples:
        - {"action": "hold", "name": "scams", "when": {"kind": "words", "words": ["free money"]}}
    RuleCondition:
      type: "object"
      description: "The condition under which a rule applies."
      additionalProperties: true
      properties:
        allow: {"type": "array", "description": "In `LinksCondition`.", "items": {"type": "string"}}
        deny: {"type": "array", "description": "In `LinksCondition`.", "items": {"type": "string"}}
        kind: {"type": "string", "description": "In `ClassifierCondition`, `LinksCondition`, `RateCondition`, `WordsCondition`."}
        messages: {"type": "integer", "description": "In `RateCondition`.", "format": "int64"}
        threshold: {"type": "number", "description": "In `ClassifierCondition`.", "format": "double"}
        token: {"type": "string", "description": "In `ClassifierCondition`."}
        url: {"type": "string", "description": "In `ClassifierCondition`."}
        window_s: {"type": "integer", "description": "In `RateCondition`.", "format": "int64"}
        words: {"type": "array", "description": "In `WordsCondition`.", "items": {"type": "string"}}
      x-one-of:
        - {"$ref": "#/components/schemas/WordsCondition"}
        - {"$ref": "#/components/schemas/LinksCondition"}
        - {"$ref": "#/components/schemas/RateCondition"}
        - {"$ref": "#/components/schemas/ClassifierCondition"}
    RuleList:
      type: "object"
      description: "A tenant's automatic rules."
      required: ["rules"]
      additionalProperties: true
      properties:
        rules: {"type": "array", "items": {"$ref": "#/components/schemas/Rule"}, "maxItems": 32}
      examples:
        - {"rules": []}
    SealedCommitResponse:
      type: "object"
      description: "Response to `GET /v1/conversations/{id}/mls/commits/{ver}/sealed`."
      required: ["sealed_commit"]
      additionalProperties: true
      properties:
        sealed_commit: {"type": "string", "description": "The commit, encrypted to the members of the epoch that it ends.", "contentEncoding": "base64"}
      examples:
        - {"sealed_commit": "AQID"}
    SearchHit:
      type: "object"
      description: "A message that matches a search."
      required: ["conversation_id", "seq", "sender", "ts_ms", "snippet", "highlights"]
      additionalProperties: true
      properties:
        attachments: {"type": "array", "description": "The message's files. Absent if it has none.", "items": {"$ref": "#/components/schemas/AttachmentPayload"}}
        conversation_id: {"$ref": "#/components/schemas/ConversationId"}
        highlights: {"type": "array", "description": "The start and exclusive end of each match, in UTF-16 code units of the snippet. The ranges are sorted and do not overlap.", "items": {"type": "array", "items": {"type": "integer", "format": "int64", "minimum": 0}, "maxItems": 2, "minItems": 2}}
        sender: {"type": "string"}
        seq: {"type": "integer", "format": "int64", "minimum": 1}
        snippet: {"type": "string", "description": "Up to 200 characters of the message or its file names, as plain text."}
        ts_ms: {"type": "integer", "description": "When the message was sent, in Unix milliseconds.", "format": "int64", "minimum": 0}
      examples:
        - {"conversation_id": "cnv_ceaacaacaabqaaicamcakbqhbaequcymbuha6", "highlights": [[0, 3]], "sender": "bob", "seq": 42, "snippet": "Fog from the west", "ts_ms": 1767225600123}
    SearchResponse:
      type: "object"
      description: "Response to `GET /v1/search`."
      required: ["hits", "next", "complete"]
      additionalProperties: true
      properties:
        complete: {"type": "boolean", "description": "False if some hits may be missing."}
        hits: {"type": "array", "items": {"$ref": "#/components/schemas/SearchHit"}}
        next: {"type": ["string", "null"], "description": "The `cursor` for the next page, or null on the last page."}
      examples:
        - {"complete": true, "hits": [], "next": null}
    ServerEvent:
      type: "object"
      description: "An event, in the form of a stream frame."
      required: ["type", "payload"]
      additionalProperties: true
      properties:
        client_msg_id: {"type": "string", "description": "The `client_msg_id` of the request that this frame responds to."}
        conversation_id: {"type": "string", "description": "The conversation id."}
        id: {"type": "string", "description": "The event id. For a change to a conversation it is the same at every edge."}
        payload: {"$ref": "#/components/schemas/EventPayload"}
        re: {"type": "string", "description": "The `id` of the client frame that this frame responds to."}
        type: {"type": "string", "description": "The frame type, which determines the payload. Ignore frames of unknown types.", "x-extensible-enum": ["hello", "message.ack", "message.new", "message.edited", "message.deleted", "reaction", "conversation.joined", "conversation.left", "conversation.updated", "conversation.settings", "mls.commit", "mls.welcome", "mls.proposal", "mls.reset", "mls.lost", "mls.unreadable", "user.updated", "user.blocked", "thread.updated", "typing", "receipt", "presence", "behind", "sync.done", "sync.reset", "goaway", "error", "pong", "token.renewed"]}
      x-one-of:
        - {"required": ["type", "payload"], "properties": {"type": {"const": "hello"}, "payload": {"$ref": "#/components/schemas/Hello"}}}
        - {"required": ["type", "payload"], "properties": {"type": {"const": "message.ack"}, "payload": {"$ref": "#/components/schemas/AckPayload"}}}
        - {"required": ["type", "payload"], "properties": {"type": {"const": "message.new"}, "payload": {"$ref": "#/components/schemas/MessagePayload"}}}
        - {"required": ["type", "payload"], "properties": {"type": {"const": "message.edited"}, "payload": {"$ref": "#/components/schemas/EditedPayload"}}}
        - {"required": ["type", "payload"], "properties": {"type": {"const": "message.deleted"}, "payload": {"$ref": "#/components/schemas/DeletedPayload"}}}
        - {"required": ["type", "payload"], "properties": {"type": {"const": "reaction"}, "payload": {"$ref": "#/components/schemas/ReactionPayload"}}}
        - {"required": ["type", "payload"], "properties": {"type": {"const": "conversation.joined"}, "payload": {"$ref": "#/components/schemas/JoinedPayload"}}}
        - {"required": ["type", "payload"], "properties": {"type": {"const": "conversation.left"}, "payload": {"$ref": "#/components/schemas/LeftPayload"}}}
        - {"required": ["type", "payload"], "properties": {"type": {"const": "conversation.updated"}, "payload": {"$ref": "#/components/schemas/UpdatedPayload"}}}
        - {"required": ["type", "payload"], "properties": {"type": {"const": "conversation.settings"}, "payload": {"$ref": "#/components/schemas/ConversationSettingsPayload"}}}
        - {"required": ["type", "payload"], "properties": {"type": {"const": "mls.commit"}, "payload": {"$ref": "#/components/schemas/MlsCommitPayload"}}}
        - {"required": ["type", "payload"], "properties": {"type": {"const": "mls.welcome"}, "payload": {"$ref": "#/components/schemas/MlsWelcomePayload"}}}
        - {"required": ["type", "payload"], "properties": {"type": {"const": "mls.proposal"}, "payload": {"$ref": "#/components/schemas/MlsProposalPayload"}}}
        - {"required": ["type", "payload"], "properties": {"type": {"const": "mls.reset"}, "payload": {"$ref": "#/components/schemas/MlsResetPayload"}}}
        - {"required": ["type", "payload"], "properties": {"type": {"const": "mls.lost"}, "payload": {"$ref": "#/components/schemas/MlsLostPayload"}}}
        - {"required": ["type", "payload"], "properties": {"type": {"const": "mls.unreadable"}, "payload": {"$ref": "#/components/schemas/MlsUnreadablePayload"}}}
        - {"required": ["type", "payload"], "properties": {"type": {"const": "user.updated"}, "payload": {"anyOf": [{"$ref": "#/components/schemas/MePayload"}, {"$ref": "#/components/schemas/UserPayload"}]}}}
        - {"required": ["type", "payload"], "properties": {"type": {"const": "user.blocked"}, "payload": {"$ref": "#/components/schemas/BlockedPayload"}}}
        - {"required": ["type", "payload"], "properties": {"type": {"const": "thread.updated"}, "payload": {"$ref": "#/components/schemas/ThreadPayload"}}}
        - {"required": ["type", "payload"], "properties": {"type": {"const": "typing"}, "payload": {"$ref": "#/components/schemas/TypingPayload"}}}
        - {"required": ["type", "payload"], "properties": {"type": {"const": "receipt"}, "payload": {"$ref": "#/components/schemas/ReceiptPayload"}}}
        - {"required": ["type", "payload"], "properties": {"type": {"const": "presence"}, "payload": {"$ref": "#/components/schemas/PresencePayload"}}}
        - {"required": ["type", "payload"], "properties": {"type": {"const": "behind"}, "payload": {"$ref": "#/components/schemas/BehindPayload"}}}
        - {"required": ["type", "payload"], "properties": {"type": {"const": "sync.done"}, "payload": {"$ref": "#/components/schemas/SyncDonePayload"}}}
        - {"required": ["type", "payload"], "properties": {"type": {"const": "sync.reset"}, "payload": {"$ref": "#/components/schemas/SyncResetPayload"}}}
        - {"required": ["type", "payload"], "properties": {"type": {"const": "goaway"}, "payload": {"$ref": "#/components/schemas/GoawayPayload"}}}
        - {"required": ["type", "payload"], "properties": {"type": {"const": "error"}, "payload": {"$ref": "#/components/schemas/ErrorPayload"}}}
        - {"required": ["type", "payload"], "properties": {"type": {"const": "pong"}, "payload": {"$ref": "#/components/schemas/PongPayload"}}}
        - {"required": ["type", "payload"], "properties": {"type": {"const": "token.renewed"}, "payload": {"$ref": "#/components/schemas/TokenRenewedPayload"}}}
      examples:
        - {"type": "pong", "payload": {"server_time_ms": 1767225600123}, "re": "7"}
    ShowPresence:
      type: "string"
      description: "Who can see a user's presence and last-seen time. The user appears offline to everyone else.\n\n- `everyone`: All users of the tenant.\n- `shared`: The members of the groups and direct conversations that the user created, wrote in or joined by themselves. Channels do not count.\n- `nobody`: No other user."
      x-extensible-enum: ["everyone", "shared", "nobody"]
    StreamTokenRequest:
      type: "object"
      description: "Request body of `POST /v1/ws/token`."
      additionalProperties: false
      properties:
        device_id: {"type": ["string", "null"], "description": "The device that will open the stream, 1 to 128 bytes. Defaults to the device in the identity token, or to one generated by the edge.", "example": "alice", "maxLength": 128, "minLength": 1, "pattern": "^[^\\u0000-\\u001F\\u007F-\\u009F\\u061C\\u200E\\u200F\\u2028-\\u202E\\u2066-\\u2069\\uFDD0-\\uFDEF\\uFFFE\\uFFFF\U0001FFFE-\U0001FFFF\U0002FFFE-\U0002FFFF\U0003FFFE-\U0003FFFF\U0004FFFE-\U0004FFFF\U0005FFFE-\U0005FFFF\U0006FFFE-\U0006FFFF\U0007FFFE-\U0007FFFF\U0008FFFE-\U0008FFFF\U0009FFFE-\U0009FFFF\U000AFFFE-\U000AFFFF\U000BFFFE-\U000BFFFF\U000CFFFE-\U000CFFFF\U000DFFFE-\U000DFFFF\U000EFFFE-\U000EFFFF\U000FFFFE-\U000FFFFF\U0010FFFE-\U0010FFFF]+$"}
      examples:
        - {"device_id": "phone-1"}
    StreamTokenResponse:
      type: "object"
      description: "Response to `POST /v1/ws/token`."
      required: ["token", "expires_at_ms", "url"]
      additionalProperties: true
      properties:
        expires_at_ms: {"type": "integer", "description": "The expiry time, in Unix milliseconds.", "format": "int64", "minimum": 0}
        token: {"type": "string", "description": "The stream token."}
        url: {"type": "string", "description": "The URL of the stream."}
      examples:
        - {"expires_at_ms": 1767225660000, "token": "eyJhbGciOiJFZERTQSJ9.e30.c2lnbmF0dXJl", "url": "ws://127.0.0.1:8080/v1/stream"}
    Subscription:
      type: "object"
      description: "An outgoing webhook."
      required: ["subscription_id", "url", "events", "conversation_id", "state", "paused", "last_error", "lag_ms", "created_by", "created_ms"]
      additionalProperties: true
      properties:
        conversation_id: {"description": "Null if the subscription covers the whole tenant.", "anyOf": [{"$ref": "#/components/schemas/ConversationId"}, {"type": "null"}]}
        created_by: {"type": "string"}
        created_ms: {"type": "integer", "description": "When the subscription was created, in Unix milliseconds.", "format": "int64", "minimum": 0}
        events: {"type": "array", "items": {"$ref": "#/components/schemas/WebhookEvent"}}
        expires_at_ms: {"type": "integer", "description": "When a tenant-wide subscription stops, in Unix milliseconds: 30 days after its creator last presented the `tenant_admin` role. Those of `app:` do not expire.", "format": "int64", "minimum": 0}
        lag_ms: {"type": "integer", "description": "The age of the oldest undelivered event in milliseconds, or 0 if none is waiting.", "format": "int64", "minimum": 0}
        last_error: {"description": "The latest failed attempt to deliver an event. It remains after later attempts succeed.", "anyOf": [{"$ref": "#/components/schemas/DeliveryError"}, {"type": "null"}]}
        missed_since_ms: {"type": "integer", "description": "Present if events were neither delivered nor kept as dead letters, because the subscription had expired or had no room left, or its creator had left. It is the time when that first happened, in Unix milliseconds.", "format": "int64", "minimum": 0}
        paused: {"type": "boolean", "description": "Whether its events are held back because its creator was signed out, demoted or suspended."}
        secret: {"type": "string", "description": "The signing secret. Returned only on creation."}
        state: {"type": "string", "description": "The state of a subscription.\n\n- `active`: Events are delivered.\n- `gone`: The receiver responded with status 410.\n- `left`: The creator can no longer read the conversation.\n- `revoked`: The token that created it was revoked. Events are held back until a `resume`.\n- `demoted`: Its creator needed the `tenant_admin` role, and has lost it. Events are held back until they regain it, or until a `resume`.\n- `failing`: An attempt has failed, and events are waiting for a retry.\n- `expired`: The subscription covers the whole tenant and has passed its `expires_at_ms`. It receives no events until its creator presents the `tenant_admin` role again.", "x-extensible-enum": ["active", "gone", "left", "revoked", "demoted", "failing", "expired"]}
        subscription_id: {"type": "string"}
        url: {"type": "string"}
      examples:
        - {"conversation_id": null, "created_by": "alice", "created_ms": 1767225600123, "events": ["message.new"], "lag_ms": 0, "last_error": null, "paused": false, "state": "active", "subscription_id": "sub_5d0c7a91e3b24f6a8c1d9e07", "url": "https://bot.example/events"}
    SubscriptionList:
      type: "object"
      description: "Response to `GET /v1/subscriptions`."
      required: ["subscriptions"]
      additionalProperties: true
      properties:
        subscriptions: {"type": "array", "items": {"$ref": "#/components/schemas/Subscription"}}
      examples:
        - {"subscriptions": [{"conversation_id": null, "created_by": "alice", "created_ms": 1767225600123, "events": ["message.new"], "lag_ms": 0, "last_error": null, "paused": false, "state": "active", "subscription_id": "sub_5d0c7a91e3b24f6a8c1d9e07", "url": "https://bot.example/events"}]}
    SubscriptionTest:
      type: "object"
      description: "The result of delivering a test event."
      required: ["delivered", "status", "error"]
      additionalProperties: true
      properties:
        delivered: {"type": "boolean"}
        error: {"type": ["string", "null"], "description": "The cause of the failure: `status`, `unreachable` or `address_forbidden`."}
        status: {"type": ["integer", "null"], "description": "The receiver's HTTP status, or null if there was no response.", "format": "int64", "maximum": 65535, "minimum": 0}
      examples:
        - {"delivered": true, "error": null, "status": 204}
    SuspendUser:
      type: "object"
      description: "Request body of `PUT /v1/moderation/suspensions/{user}`."
      required: ["reason"]
      additionalProperties: false
      properties:
        duration_s: {"type": ["integer", "null"], "description": "Duration of the suspension in seconds. By default it lasts until it is lifted.", "format": "int64", "maximum": 4294967295, "minimum": 1}
        reason: {"type": "string", "description": "The reason: one line of at most 256 bytes.", "maxLength": 256, "minLength": 1}
      examples:
        - {"reason": "spam"}
    Suspension:
      type: "object"
      description: "A user's suspension."
      required: ["user_id", "reason", "by", "ts_ms"]
      additionalProperties: true
      properties:
        by: {"type": "string", "description": "The moderator who suspended the user."}
        reason: {"type": "string", "description": "The reason, which is shown to the user."}
        ts_ms: {"type": "integer", "description": "When the suspension started, in Unix milliseconds.", "format": "int64", "minimum": 0}
        until_ms: {"type": "integer", "description": "When the suspension ends, in Unix milliseconds. Absent if it lasts until it is lifted.", "format": "int64", "minimum": 0}
        user_id: {"type": "string"}
      examples:
        - {"by": "ada", "reason": "spam", "ts_ms": 1767225600000, "user_id": "mal"}
    SuspensionList:
      type: "object"
      description: "Response to `GET /v1/moderation/suspensions`."
      required: ["suspensions", "next"]
      additionalProperties: true
      properties:
        next: {"type": ["string", "null"], "description": "The `cursor` for the next page, or null on the last page."}
        suspensions: {"type": "array", "items": {"$ref": "#/components/schemas/Suspension"}}
      examples:
        - {"next": null, "suspensions": []}
    SyncDonePayload:
      type: "object"
      description: "Payload of `sync.done`."
      required: ["heads", "vers", "unknown"]
      additionalProperties: true
      properties:
        heads: {"type": "object", "description": "The latest `seq` of each requested conversation.", "additionalProperties": {"type": "integer", "format": "int64", "minimum": 0}}
        listing: {"$ref": "#/components/schemas/Listing", "description": "Present for the first `sync` or `resume` of a session, and for the next `sync` after a listing that was partial or had pending conversations."}
        unknown: {"type": "object", "description": "The latest `seq` of each conversation of the user that the request did not name, or 0 while its home has not responded. Filled only if `listing` is present.", "additionalProperties": {"type": "integer", "format": "int64", "minimum": 0}}
        vers: {"type": "object", "description": "The latest `ver` of each requested conversation.", "additionalProperties": {"type": "integer", "format": "int64", "minimum": 0}}
      examples:
        - {"heads": {"cnv_ceaacaacaabqaaicamcakbqhbaequcymbuha6": 42}, "unknown": {}, "vers": {"cnv_ceaacaacaabqaaicamcakbqhbaequcymbuha6": 47}}
    SyncResetPayload:
      type: "object"
      description: "Payload of `sync.reset`. The edge cannot continue from the client's position: reload the visible pages and continue from this one."
      required: ["head_seq", "ver"]
      additionalProperties: true
      properties:
        first_seq: {"type": "integer", "description": "The messages before this `seq` have expired. Discard them with their reactions and pins.", "format": "int64", "minimum": 0}
        head_seq: {"type": "integer", "description": "The `seq` of the latest message, or 0 if there is none.", "format": "int64", "minimum": 0}
        reason: {"type": "string", "description": "`ahead` if the client's position is beyond the head or in a history that a restore has abandoned, so that it has changes which no longer exist. Absent if too many changes are missing, or if missing messages have expired."}
        ver: {"type": "integer", "description": "The `ver` of the latest change.", "format": "int64", "minimum": 0}
      examples:
        - {"head_seq": 9042, "ver": 9977}
        - {"head_seq": 40, "reason": "ahead", "ver": 44}
    Takeout:
      type: "object"
      description: "A takeout."
      required: ["takeout_id", "state", "requested_ms"]
      additionalProperties: true
      properties:
        expires_at_ms: {"type": "integer", "description": "When the URL expires, in Unix milliseconds. Each request returns a new one.", "format": "int64", "minimum": 0}
        kept_until_ms: {"type": "integer", "description": "When the archive is deleted, in Unix milliseconds.", "format": "int64", "minimum": 0}
        requested_ms: {"type": "integer", "description": "When it was requested, in Unix milliseconds.", "format": "int64", "minimum": 0}
        state: {"$ref": "#/components/schemas/TakeoutState"}
        takeout_id: {"type": "string"}
        unknown_user_ids: {"type": "array", "description": "The named ids of which the tenant has no trace. Only in the response to `POST`, and absent if an outage prevented the check.", "items": {"type": "string"}}
        url: {"type": "string", "description": "Downloads the ZIP archive without a token. Present once the takeout is ready."}
      examples:
        - {"requested_ms": 1767225600000, "state": "running", "takeout_id": "tko_5d0c7e3a91b24f68a7c1e09b3d4f6a82"}
    TakeoutState:
      type: "string"
      description: "A takeout is `running` until its archive can be downloaded."
      x-extensible-enum: ["running", "ready"]
    ThreadEntry:
      type: "object"
      description: "A followed thread."
      required: ["conversation_id", "seq", "last_seq", "read_seq", "unread", "mentions"]
      additionalProperties: true
      properties:
        conversation_id: {"$ref": "#/components/schemas/ConversationId", "description": "The conversation."}
        last_seq: {"type": "integer", "description": "The `seq` of the last reply, or of the root if there is none.", "format": "int64", "minimum": 0}
        mentions: {"type": "integer", "description": "Number of unread replies that mention the user, up to 50.", "format": "int64", "minimum": 0}
        read_seq: {"type": "integer", "description": "The user has read the replies up to this `seq`.", "format": "int64", "minimum": 0}
        seq: {"type": "integer", "description": "The `seq` of the root message.", "format": "int64", "minimum": 0}
        unread: {"type": "integer", "description": "Number of unread replies, up to 1,000.", "format": "int64", "minimum": 0}
        unread_passed: {"type": "integer", "description": "Number of unread replies that the conversation's read cursor has passed, so that its inbox row does not count them. Omitted if 0.", "format": "int64", "minimum": 0}
      examples:
        - {"conversation_id": "cnv_ceaacaacaabqaaicamcakbqhbaequcymbuha6", "last_seq": 12, "mentions": 1, "read_seq": 9, "seq": 7, "unread": 2}
    ThreadPayload:
      type: "object"
      description: "The user's state of a thread. Also the payload of `thread.updated`."
      required: ["seq", "following", "read_seq"]
      additionalProperties: true
      properties:
        following: {"type": "boolean", "description": "Whether replies notify the user."}
        read_seq: {"type": "integer", "description": "The user has read the replies up to this `seq`.", "format": "int64", "minimum": 0}
        seq: {"type": "integer", "description": "The `seq` of the root message.", "format": "int64", "minimum": 0}
      examples:
        - {"following": true, "read_seq": 9, "seq": 7}
    ThreadsResponse:
      type: "object"
      description: "Response to `GET /v1/threads`."
      required: ["threads", "next"]
      additionalProperties: true
      properties:
        next: {"type": ["string", "null"], "description": "The cursor for the next page, or null on the last one. Other pages can be short or empty."}
        threads: {"type": "array", "description": "The followed threads, newest activity first.", "items": {"$ref": "#/components/schemas/ThreadEntry"}}
      examples:
        - {"next": null, "threads": [{"conversation_id": "cnv_ceaacaacaabqaaicamcakbqhbaequcymbuha6", "last_seq": 12, "mentions": 1, "read_seq": 9, "seq": 7, "unread": 2}]}
    TokenRenewedPayload:
      type: "object"
      description: "Payload of `token.renewed`."
      required: ["expires_at_ms"]
      additionalProperties: true
      properties:
        expires_at_ms: {"type": "integer", "description": "When the session ends unless the token is renewed again, in Unix milliseconds.", "format": "int64", "minimum": 0}
      examples:
        - {"expires_at_ms": 1767229200000}
    TypingDraft:
      type: "object"
      description: "Part of a reply that a bot or `app:` is still writing. It is never stored."
      required: ["client_msg_id", "offset", "text"]
      additionalProperties: true
      properties:
        client_msg_id: {"type": "string", "description": "The id of the message that will replace the draft.", "pattern": "^[A-Za-z0-9_-]{1,64}$"}
        offset: {"type": "integer", "description": "The length to which the draft is cut, in UTF-16 code units. A reader who has less text waits for a lower offset.", "format": "int64", "maximum": 9223372036854775807, "minimum": 0}
        text: {"type": "string", "description": "The text to append, up to 16384 bytes."}
      examples:
        - {"client_msg_id": "reply-1", "offset": 0, "text": "The lamp"}
    TypingPayload:
      type: "object"
      description: "Payload of `typing`."
      required: ["user_id", "state", "expires_ms"]
      additionalProperties: true
      properties:
        draft: {"$ref": "#/components/schemas/TypingDraft", "description": "Part of a streamed reply. Only bots and `app:` send it."}
        expires_ms: {"type": "integer", "description": "Treat the user as having stopped if no further `typing` frame arrives within this many milliseconds.", "format": "int64", "minimum": 0}
        state: {"$ref": "#/components/schemas/TypingState", "description": "Whether the user is typing."}
        thread: {"type": "integer", "description": "The `seq` of the root message, if the user is typing in its thread.", "format": "int64", "minimum": 0}
        user_id: {"type": "string", "description": "The user id."}
      examples:
        - {"expires_ms": 6000, "state": "start", "user_id": "bob"}
    TypingState:
      type: "string"
      description: "Whether the user is typing.\n\n- `start`: The user started or is still typing.\n- `stop`: The user stopped typing."
      x-extensible-enum: ["start", "stop"]
    UnreadResponse:
      type: "object"
      description: "Response to `GET /v1/unread`: totals over the conversations that the user has not muted."
      required: ["unread", "mentions", "conversations"]
      additionalProperties: true
      properties:
        conversations: {"type": "integer", "description": "Number of conversations that have unread messages or are marked as unread.", "format": "int64", "minimum": 0}
        mentions: {"type": "integer", "description": "The sum of `mentions` in the inbox.", "format": "int64", "minimum": 0}
        unread: {"type": "integer", "description": "The sum of `unread` in the inbox.", "format": "int64", "minimum": 0}
      examples:
        - {"conversations": 3, "mentions": 1, "unread": 12}
    UpdatedPayload:
      type: "object"
      description: "Payload of `conversation.updated`. Absent fields are unchanged."
      required: ["ver", "epoch"]
      additionalProperties: true
      properties:
        acting_region: {"type": "string", "description": "The region that currently serves the conversation."}
        added: {"type": "array", "description": "Added members.", "items": {"$ref": "#/components/schemas/AddedPayload"}}
        auto_join: {"type": "boolean", "description": "Whether users now join the group at their first sign-in."}
        avatar_media_id: {"type": "string", "description": "The media id of the new avatar. Empty if it was cleared."}
        by: {"type": "string", "description": "The user who made the change. Absent if an operator moved the conversation."}
        epoch: {"type": "integer", "description": "The epoch in which the change was committed.", "format": "int64", "minimum": 0}
        external_id: {"type": "string", "description": "The application's own id for the group. Only the change after its creation has it."}
        first_seq: {"type": "integer", "description": "The messages before this `seq` have expired. Discard them with their reactions and pins.", "format": "int64", "minimum": 0}
        frozen: {"type": "boolean", "description": "Whether only `app:` can now change the conversation."}
        history_visibility: {"$ref": "#/components/schemas/HistoryVisibility", "description": "The new history visibility."}
        home_region: {"type": "string", "description": "The new home region."}
        join_policy: {"$ref": "#/components/schemas/JoinPolicy", "description": "The new join policy."}
        member_count: {"type": "integer", "description": "Number of members after the change.", "format": "int64", "minimum": 0}
        meta: {"type": "object", "description": "The application's new data, which replaces all earlier data.", "additionalProperties": true}
        name: {"type": "string", "description": "The new group name."}
        pins: {"type": "array", "description": "The new list of pinned messages.", "items": {"type": "integer", "format": "int64", "minimum": 0}}
        post_policy: {"$ref": "#/components/schemas/PostPolicy", "description": "The new post policy."}
        removed: {"type": "array", "description": "Removed members.", "items": {"type": "string"}}
        rewritten: {"type": "boolean", "description": "Whether an erased user's id was replaced in earlier messages and changes. Clients should reload what they have cached of the conversation."}
        roles: {"type": "object", "description": "Existing members whose role changed, with the new role.", "additionalProperties": {"$ref": "#/components/schemas/Role"}}
        topic: {"type": "string", "description": "The new topic. Empty if it was cleared."}
        ver: {"type": "integer", "description": "Position of the change in its conversation. Starts at 1 and counts every change, not only messages.", "format": "int64", "minimum": 0}
      examples:
        - {"by": "alice", "epoch": 3, "name": "lamp keepers", "post_policy": "admins", "ver": 46}
        - {"added": [{"role": "member", "user_id": "dave"}], "by": "alice", "epoch": 3, "member_count": 3, "removed": ["bob"], "roles": {"carol": "admin"}, "ver": 44}
    Upload:
      type: "object"
      description: "Upload instructions. Send either the whole file to `url` or each part to its own URL."
      required: ["method", "url", "headers", "expires_at_ms"]
      additionalProperties: true
      properties:
        expires_at_ms: {"type": "integer", "description": "When the URLs expire, in Unix milliseconds.", "format": "int64", "minimum": 0}
        headers: {"type": "object", "description": "Headers to send with every upload request.", "additionalProperties": {"type": "string"}}
        method: {"type": "string", "description": "The HTTP method, always `PUT`."}
        parts: {"type": "array", "description": "All parts in order. Absent for a small file.", "items": {"$ref": "#/components/schemas/UploadPart"}}
        url: {"type": "string", "description": "A signed URL that needs no token."}
      examples:
        - {"expires_at_ms": 1767225900000, "headers": {}, "method": "PUT", "url": "https://edge.example.org/v1/blobs/TICKET"}
    UploadPart:
      type: "object"
      description: "One part of a multipart upload."
      required: ["offset", "bytes", "url", "uploaded"]
      additionalProperties: true
      properties:
        bytes: {"type": "integer", "description": "The exact size of the part in bytes.", "format": "int64", "minimum": 0}
        offset: {"type": "integer", "description": "Byte offset of the part in the file.", "format": "int64", "minimum": 0}
        uploaded: {"type": "boolean", "description": "Whether the part was fully received. A resumed upload can skip it."}
        url: {"type": "string", "description": "A signed URL that needs no token."}
      examples:
        - {"bytes": 8388608, "offset": 0, "uploaded": false, "url": "https://edge.example.org/v1/blobs/TICKET"}
    UploadResponse:
      type: "object"
      description: "Response to `POST /v1/media` and `GET /v1/media/{id}/upload`."
      required: ["media_id", "upload"]
      additionalProperties: true
      properties:
        media_id: {"type": "string", "description": "The file's id."}
        upload: {"$ref": "#/components/schemas/Upload", "description": "Instructions for the upload."}
      examples:
        - {"media_id": "med_0001514c7be1a09d44c2f6e83b5d1907", "upload": {"expires_at_ms": 1767225900000, "headers": {}, "method": "PUT", "url": "https://edge.example.org/v1/blobs/TICKET"}}
    UserPayload:
      type: "object"
      description: "A user's profile, which is empty if the caller may not see it. Also the payload of `user.updated` for a watched user."
      required: ["user_id", "display_name", "avatar_media_id", "status_text"]
      additionalProperties: true
      properties:
        avatar_media_id: {"type": ["string", "null"], "description": "The media id of the user's avatar."}
        bot: {"type": "boolean", "description": "True if the user is a bot or an incoming webhook."}
        deactivated: {"type": "boolean", "description": "True if a tenant admin has deactivated the user's account, or if the user is a deleted bot."}
        display_name: {"type": ["string", "null"], "description": "The display name, or null if none is set."}
        meta: {"type": "object", "description": "The application's data, exactly as it was written. Absent if there is none.", "additionalProperties": true}
        status_text: {"type": ["string", "null"], "description": "The user's status text."}
        user_id: {"type": "string", "description": "The user id."}
        username: {"type": "string", "description": "The username of a built-in account, which is unique in the tenant. Absent for other users."}
      examples:
        - {"avatar_media_id": null, "display_name": "Alice Moreau", "status_text": "On watch", "user_id": "alice"}
    UserSettingsPayload:
      type: "object"
      description: "The user's privacy and notification settings."
      required: ["read_receipts", "show_last_seen", "push_preview", "show_presence", "email_digest", "notify"]
      additionalProperties: true
      properties:
        email_digest: {"type": "boolean", "description": "Whether unread direct messages and mentions are mailed while the user is offline."}
        notify: {"$ref": "#/components/schemas/Notify", "description": "The notification level of conversations that have none of their own."}
        push_preview: {"$ref": "#/components/schemas/PushPreview", "description": "The amount of detail shown in push notifications."}
        read_receipts: {"type": "boolean", "description": "Whether the user sends and receives read receipts."}
        show_last_seen: {"type": "boolean", "description": "Whether other users can see when the user was last online."}
        show_presence: {"$ref": "#/components/schemas/ShowPresence", "description": "Who can see the user's presence and last-seen time."}
      examples:
        - {"email_digest": false, "notify": "all", "push_preview": "sender", "read_receipts": true, "show_last_seen": false, "show_presence": "shared"}
    UsersResponse:
      type: "object"
      description: "Response to `GET /v1/users`."
      required: ["users", "next"]
      additionalProperties: true
      properties:
        next: {"type": ["string", "null"], "description": "The `cursor` for the next page, or null on the last page."}
        users: {"type": "array", "description": "The users that were found.", "items": {"$ref": "#/components/schemas/UserPayload"}}
      examples:
        - {"next": null, "users": [{"avatar_media_id": null, "display_name": "Alice Moreau", "status_text": "On watch", "user_id": "alice"}]}
    WebhookEvent:
      type: "string"
      description: "An event type that a subscription can receive."
      x-extensible-enum: ["message.new", "message.edited", "message.deleted", "reaction", "conversation.updated", "user.erased", "user.offline_digest"]
    WordsCondition:
      type: "object"
      description: "The text contains one of these words or phrases."
      required: ["kind", "words"]
      additionalProperties: true
      properties:
        kind: {"type": "string", "const": "words"}
        words: {"type": "array", "items": {"type": "string"}}
      examples:
        - {"kind": "words", "words": ["scam*"]}
