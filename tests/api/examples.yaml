# Examples of the API types, by schema name. They are copied into the generated schemas.
AccountCode:
  - {code: c41f9b7a02d35e68a1b4c7d0f3a69258, url: 'https://chat.example/#setup=c41f9b7a02d35e68a1b4c7d0f3a69258', expires_at_ms: 1767830400000}
AccountCreated:
  - {user_id: acc_5d1c0a7e93b24f6688e1c2d3a4b5f607}
AccountEntry:
  - {user_id: acc_5d1c0a7e93b24f6688e1c2d3a4b5f607, username: ann, roles: [moderator]}
AccountsResponse:
  - {accounts: [{user_id: acc_5d1c0a7e93b24f6688e1c2d3a4b5f607, username: ann, roles: []}], next: null}
AckPayload:
  - {message_id: msg_4nqhvh6bgzr6kzv2e5nqc6x3aa, seq: 42, ver: 45, epoch: 3, ts_ms: 1767225600123, durability: multi-region, duplicate: false}
AddedPayload:
  - {user_id: dave, role: member}
AttachmentPayload:
  - {media_id: med_0001514c7be1a09d44c2f6e83b5d1907, name: lamp.jpg, content_type: image/jpeg, bytes: 48213, width: 800, height: 600}
Attestation:
  - {region: eu-west, jws: eyJhbGciOiJFZERTQSJ9.e30.c2ln}
AttestationKey:
  - {kty: OKP, crv: Ed25519, x: 11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo, kid: kPrK_qmxVWaYVA9wwBF6Iuo3vVzz7TxHCTwXBygrS4k, region: eu-west}
AttestationKeys:
  - {keys: []}
AuditEntry:
  - {ts_ms: 1767225600000, by: ada, action: user.reinstate, detail: {user_id: mal}}
AuditLine:
  - {'n': 1, line: '{"ts_ms":1767225600000,"action":"rules.set","detail":{"rules":[]}}', hash: 5d0c7e3a91b24f68a7c1e09b3d4f6a825d0c7e3a91b24f68a7c1e09b3d4f6a82}
AuditLog:
  - {entries: [], head: eyJhbGciOiJFZERTQSJ9.e30.c2ln}
AuditPage:
  - {entries: [], next: null}
BackupsResponse:
  - {configured: true, last_success_ms: 1767225600400, last_drill_ms: 1767139200000}
BanEntry:
  - {user_id: mallory, kind: mute, until_ms: 1767312000000, by: alice}
BansResponse:
  - {bans: [{user_id: mallory, kind: mute, until_ms: 1767312000000, by: alice}], next: null}
BehindPayload:
  - {from_seq: 43, to_seq: 61}
BlockedPayload:
  - {user_id: mallory, blocked: true}
BlocksResponse:
  - {user_ids: [mallory]}
Bot:
  - {user_id: 'bot:55ccc0756b6b64e8', name: Echo, created_by: alice, created_ms: 1767225600123, paused: false}
BotList:
  - {bots: [{user_id: 'bot:55ccc0756b6b64e8', name: Echo, created_by: alice, created_ms: 1767225600123, paused: false}]}
ChangeMembers:
  - {add: [dave], remove: [bob], roles: {carol: admin}}
ChangePassword:
  - {current: seven lamps in the harbour, password: correct horse battery staple}
ChangeSettings:
  - {topic: who lights the lamp, post_policy: admins}
ChangesResponse:
  - {changes: [], ver: 5, has_more: false}
CheckPayload:
  - {sender: alice, client_msg_id: m1, body: 'Is it new?'}
CheckRequest:
  - {type: message.check, conversation_id: cnv_ceaacaacaabqaaicamcakbqhbaequcymbuha6, external_id: order-1042, payload: {sender: alice, client_msg_id: m1, body: 'Is it new?'}}
ClaimKeyPackages:
  - {user_ids: [bob]}
ClaimedKeyPackage:
  - {user_id: bob, device_id: phone, key_package: AAEABQ==}
ClaimedKeyPackages:
  - {key_packages: [{user_id: bob, device_id: phone, key_package: AAEABQ==}]}
ClassifierCondition:
  - {kind: classifier, url: 'https://ml.example.org/score', threshold: 0.9}
ClientEnvelope:
  - {id: '7', type: ping}
CommitAck:
  - {seq: 7, ver: 12, epoch: 3, ts_ms: 1767225600000, durability: multi-region, duplicate: false, mls_epoch: 4}
ConfigResponse:
  - {region: eu-west, edges: [{region: eu-west, url: 'https://eu.chat.example'}], dev_login: false, issuers: [], features: [edits, reactions, typing, receipts, threads, pins, invites, profiles, blocks, presence, resume, channels]}
ConversationEntry:
  - {conversation_id: cnv_ceaacaacaabqaaicamcakbqhbaequcymbuha6, kind: group, name: Order 1042, external_id: order-1042}
ConversationId:
  - cnv_ceaacaacaabqaaicamcakbqhbaequcymbuha6
ConversationSettingsPayload:
  - {muted_until_ms: 1767312000000, notify: mentions, archived: false, pinned: true, marked_unread: false}
ConversationThreadEntry:
  - {seq: 7, last_seq: 12}
ConversationThreadsResponse:
  - {threads: [{seq: 7, last_seq: 12}], next: null}
ConversationsResponse:
  - {conversations: [], next: null}
CreateAccount:
  - {code: c41f9b7a02d35e68a1b4c7d0f3a69258, username: ann, password: correct horse battery staple, display_name: Ann Lee}
CreateErasure:
  - {user_id: mallory}
CreateGroup:
  - {name: lighthouse keepers, members: [bob, carol], kind: group, home_region: us-east, durability: multi-region}
CreateInvitation:
  - {max_uses: 10, ttl_s: 86400}
CreateInvite:
  - {max_uses: 5, ttl_s: 86400}
CreateMedia:
  - {name: lamp.jpg, content_type: image/jpeg, bytes: 48213}
CreateReport:
  - {conversation_id: cnv_ceaacaacaabqaaicamcakbqhbaequcymbuha6, seq: 7, reason: harassment}
CreateSubscription:
  - {url: 'https://bot.example/events', events: [message.new]}
CreateTakeout:
  - {user_id: alice}
DeadLetter:
  - {conversation_id: cnv_daaacaabaabsnmvetfo2ennx3aznrgopi4bcw, from_ver: 7, to_ver: 9, failed_ms: 1767312000123, status: 500, error: status}
DeadLetterList:
  - {dead_letters: [{conversation_id: cnv_daaacaabaabsnmvetfo2ennx3aznrgopi4bcw, from_ver: 7, to_ver: 9, failed_ms: 1767312000123, status: 500, error: status}], total: 1}
DeletePayload:
  - {seq: 42}
DeletedPayload:
  - {seq: 42, ver: 47, epoch: 3, sender: alice, ts_ms: 1767225620000}
DeliveryError:
  - {failed_ms: 1767312000123, status: 503, error: status}
DevTokenRequest:
  - {user: alice, tenant: demo}
DevTokenResponse:
  - {token: eyJhbGciOiJFZERTQSJ9.eyJzdWIiOiJhbGljZSJ9.c2ln, expires_at_ms: 1767229200000}
DeviceReceipt:
  - {device_id: phone-1, delivered_seq: 41}
DeviceView:
  - {device_id: phone-1, last_seen_ms: 1760000000000, region: eu-west}
DevicesResponse:
  - {devices: [{device_id: phone-1, last_seen_ms: 1760000000000, region: eu-west}]}
EdgeEntry:
  - {region: eu-west, url: 'https://eu.chat.example'}
EditMessage:
  - {client_msg_id: b-4, body: Ship passed the cape at dawn.}
EditPayload:
  - {seq: 42, body: The lamp is lit again.}
EditedPayload:
  - {seq: 42, ver: 46, epoch: 3, sender: alice, ts_ms: 1767225610000, body: The lamp is lit again.}
Envelope:
  - {type: pong, re: '7', payload: {server_time_ms: 1767225600123}}
Erasure:
  - {erasure_id: ers_5d0c7e3a91b24f68a7c1e09b3d4f6a82, subject: 5d0c7e3a91b24f68a7c1e09b3d4f6a82, state: pending, requested_ms: 1767225600000, effective_ms: 1767484800000, waiting_for: [ap-south], counts: {conversations: 3, messages: 120}, kept: [audit], attestations: []}
ErasureCounts:
  - {conversations: 3, messages: 120}
ErasurePage:
  - {erasures: [], next: null}
ErrorPayload:
  - {code: not_a_member, message: you are not a member of this conversation}
Franking:
  - {plaintext: eyJib2R5IjoiaGkifQ==, key: AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=}
GoawayPayload:
  - {reconnect_after_ms: 1500, alternatives: ['http://127.0.0.1:8081'], reason: draining}
GroupEntry:
  - {conversation_id: cnv_ceaacaacaabqaaicamcakbqhbaequcymbuha6, kind: group, name: lighthouse keepers, named_ms: 1767225600000, topic: who lights the lamp, member_count: 2, joined: false, join_policy: open, auto_join: false}
GroupPayload:
  - {conversation_id: cnv_ceaacaacaabqaaicamcakbqhbaequcymbuha6, kind: group, name: lighthouse keepers, named_ms: 1767225600000, zone: global, home_region: us-east, home_pinned: true, acting_region: us-east, durability: multi-region, epoch: 3, head_seq: 42, first_seq: 1, member_count: 2, members: [{user_id: alice, role: owner, joined_seq: 1}, {user_id: bob, role: member, joined_seq: 1}], topic: who lights the lamp, avatar_media_id: null, post_policy: all, join_policy: invite, auto_join: false, history_visibility: all, frozen: false, pins: [7]}
GroupsResponse:
  - {groups: [{conversation_id: cnv_ceaacaacaabqaaicamcakbqhbaequcymbuha6, kind: group, name: lighthouse keepers, named_ms: 1767225600000, topic: who lights the lamp, member_count: 2, joined: false, join_policy: open, auto_join: false}], next: null}
HandshakeResponse:
  - {commit: AAEAAQ==, welcome: AAEAAw==}
Hello:
  - {session_id: ses_1, user_id: alice, tenant: demo, device_id: phone-1, region: eu-west, edge: r1/edge/1, server_time_ms: 1767225600000, heartbeat_ms: 20000, resume: rsm_7kq2, limits: {frame_bytes: 65536, body_bytes: 16384}}
HelloLimits:
  - {frame_bytes: 65536, body_bytes: 16384}
HistoryResponse:
  - {messages: [], head_seq: 0, first_seq: 1, ver: 1, has_more: false}
Hook:
  - {hook_id: fe71e094a1c22f66525ddd85, conversation_id: cnv_ceaacaacaabqaaicamcakbqhbaequcymbuha6, user_id: 'hook:fe71e094a1c22f66525ddd85', name: CI, created_by: alice, created_ms: 1767225600123, paused: false}
HookList:
  - {hooks: [{hook_id: fe71e094a1c22f66525ddd85, conversation_id: cnv_ceaacaacaabqaaicamcakbqhbaequcymbuha6, user_id: 'hook:fe71e094a1c22f66525ddd85', name: CI, created_by: alice, created_ms: 1767225600123, paused: false}]}
Identities:
  - {identities: [{user_id: bob, identity_key: 11qYAYKxCrfVS/7TyWQHOg7hcvPapiMlrwIaaPcHURo=, former_keys: [], deleted_devices: [tablet]}]}
IdentityDevice:
  - {device_id: phone, deleted: false, identity_key: 11qYAYKxCrfVS/7TyWQHOg7hcvPapiMlrwIaaPcHURo=}
IdentityEntry:
  - {user_id: bob, identity_key: 11qYAYKxCrfVS/7TyWQHOg7hcvPapiMlrwIaaPcHURo=, former_keys: [], deleted_devices: [tablet]}
IdentityResponse:
  - {now_ms: 1767225600000, identity_key: 11qYAYKxCrfVS/7TyWQHOg7hcvPapiMlrwIaaPcHURo=, devices: [{device_id: phone, deleted: false, identity_key: 11qYAYKxCrfVS/7TyWQHOg7hcvPapiMlrwIaaPcHURo=}]}
InboxEntry:
  - {conversation_id: cnv_ceaacaacaabqaaicamcakbqhbaequcymbuha6, kind: group, name: lighthouse keepers, head_seq: 42, read_seq: 40, unread: 2, last_ts_ms: 1767225600123, mentions: 1, frozen: false, last: {seq: 42, sender: bob, preview: 'Fog from the west, @alice', ts_ms: 1767225600123}, settings: {muted_until_ms: null, notify: all, archived: false, pinned: true, marked_unread: false}}
InboxResponse:
  - {conversations: [], next: null}
InvitationEntry:
  - {invitation_id: a83b1c5d7f9024e6b8d0a2c4f6183957, uses: 2, max_uses: 10, created_ms: 1767225600000, expires_at_ms: 1767830400000, paused: false}
InvitationResponse:
  - {invitation_id: a83b1c5d7f9024e6b8d0a2c4f6183957, code: c41f9b7a02d35e68a1b4c7d0f3a69258, url: 'https://chat.example/#invitation=c41f9b7a02d35e68a1b4c7d0f3a69258', expires_at_ms: 1767830400000}
InvitationsResponse:
  - {invitations: [], next: null}
InviteEntry:
  - {invite_id: 5f0c1d2e3a4b5c6d7e8f9a0b1c2d3e4f, conversation_id: cnv_ceaacaacaabqaaicamcakbqhbaequcymbuha6, invited_by: alice, expires_at_ms: 1767312000000, max_uses: 10, uses: 3, paused: false}
InvitePreview:
  - {name: lighthouse keepers, member_count: 3, invited_by: alice}
InviteResponse:
  - {code: inv_ceaacaacaabqaaicamcakbqhbaequcymbuha6, url: 'http://127.0.0.1:8080/v1/invites/inv_ceaacaacaabqaaicamcakbqhbaequcymbuha6', expires_at_ms: 1767312000000}
PausedInvitesResponse:
  - {invites: [{invite_id: 5f0c1d2e3a4b5c6d7e8f9a0b1c2d3e4f, conversation_id: cnv_ceaacaacaabqaaicamcakbqhbaequcymbuha6, invited_by: alice, expires_at_ms: 1767312000000, uses: 3, paused: true}], next: null}
InvitesResponse:
  - {invites: [{invite_id: 5f0c1d2e3a4b5c6d7e8f9a0b1c2d3e4f, conversation_id: cnv_ceaacaacaabqaaicamcakbqhbaequcymbuha6, invited_by: alice, expires_at_ms: 1767312000000, max_uses: 10, uses: 3, paused: false}]}
IssuerEntry:
  - {name: acme, issuer: 'https://id.acme.example', client_id: hearth-web, scopes: [openid], resource: 'https://chat.example', signup_url: 'https://id.acme.example/register'}
JoinedPayload:
  - {conversation_id: cnv_ceaacaacaabqaaicamcakbqhbaequcymbuha6, kind: group, name: lighthouse keepers, zone: global, home_region: us-east, acting_region: us-east, durability: multi-region, epoch: 3, ver: 44, head_seq: 42, member_count: 3, role: member, joined_seq: 43, topic: who lights the lamp, avatar_media_id: null, post_policy: all, join_policy: invite, auto_join: false, history_visibility: all, frozen: false, pins: [7]}
KeyPackageCount:
  - {available: 50, last_resort: true}
LastEntry:
  - {seq: 42, sender: bob, preview: 'Fog from the west, @alice', ts_ms: 1767225600123}
LeftPayload:
  - {ver: 44, epoch: 3, by: alice}
LegalHold:
  - {legal_hold_id: lgh_5d0c7e3a91b24f68a7c1e09b3d4f6a82, name: Case 7, state: active, confidential: false, placed_ms: 1767225600000, tenant: false, subjects: [5d0c7e3a91b24f68a7c1e09b3d4f6a82], conversation_ids: []}
LegalHolds:
  - {legal_holds: []}
LinkPreview:
  - {url: 'https://example.com/lamps', title: Lamps, description: A guide to oil lamps., image: null}
LinkPreviewImage:
  - {content_type: image/gif, data: R0lGODlhAQABAAAAADs=}
LinkPreviewResponse:
  - {preview: null}
Listing:
  - {partial: false, pending: [], joined_seqs: {cnv_ceaacaacaabqaaicamcakbqhbaequcymbuha6: 17}, vers: {cnv_ceaacaacaabqaaicamcakbqhbaequcymbuha6: 44}}
LimitsResponse:
  - {sends_per_second: 20, sends_burst: 60, conversations_per_minute: 5, conversations_burst: 50, members_added_per_hour: 10000, requests_per_minute: 600, frames_per_second: 50, sessions_per_device_type: 10, sessions_per_user: 50, open_requests_per_user: 32, presence_watches_per_user: 2000, conversations_per_user: 10000, group_members: 10000, members_per_change: 1000, frame_bytes: 65536, body_bytes: 16384, http_body_bytes: 262144, e2ee: allowed, users_may: [leave, edit], self_erasure: true, erasure_grace_s: 259200}
LinksCondition:
  - {kind: links, allow: [example.org]}
LoginRequest:
  - {username: ann, password: correct horse battery staple, device_id: phone-1}
LoginResponse:
  - {user_id: acc_5d1c0a7e93b24f6688e1c2d3a4b5f607, token: eyJhbGciOiJFZERTQSJ9.e30.c2ln, expires_at_ms: 1767830400000, refresh_token: a83b.c41f.0.9d2e}
MePayload:
  - {user_id: alice, display_name: Alice Moreau, avatar_media_id: null, status_text: On watch, settings: {read_receipts: true, show_last_seen: false, push_preview: sender, show_presence: shared, email_digest: false, notify: all}}
MediaPayload:
  - {media_id: med_0001514c7be1a09d44c2f6e83b5d1907, state: scanning, name: lamp.jpg, content_type: image/jpeg, bytes: 48213}
MemberPayload:
  - {user_id: alice, role: owner, joined_seq: 1}
MentionEntry:
  - {conversation_id: cnv_ceaacaacaabqaaicamcakbqhbaequcymbuha6, seq: 12, thread: 7}
MentionsResponse:
  - {mentions: [{conversation_id: cnv_ceaacaacaabqaaicamcakbqhbaequcymbuha6, seq: 12, thread: 7}], next: null}
MessageContent:
  - {body: The lamp is lit., reply_to: 41, mentions: [bob], meta: {mood: calm}}
MessageCopy:
  - {seq: 7, sender: mal, ts_ms: 1767225600000, body: free money}
MessagePayload:
  - {message_id: msg_4nqhvh6bgzr6kzv2e5nqc6x3aa, seq: 42, ver: 45, epoch: 3, sender: alice, device_id: phone-1, ts_ms: 1767225600123, body: The lamp is lit., mentions: [bob]}
MlsCommitPayload:
  - {ver: 12, epoch: 3, generation: 0, mls_epoch: 4, sender: alice, device_id: laptop, client_msg_id: c-4, commit: AAEAAQ==}
MlsDeviceEntry:
  - {user_id: bob, device_id: phone}
MlsGroupResponse:
  - {mls_epoch: 4, generation: 0, group_id: Z3JvdXA=, ver: 13, head_seq: 7, group_info: AAEABA==, welcome: AAEAAw==, welcome_ver: 12, devices: [{user_id: bob, device_id: phone}], proposals: []}
MlsLostPayload:
  - {ver: 12, epoch: 3, generation: 0, mls_epoch: 4, sender: alice, client_msg_id: c-5}
MlsProposalPayload:
  - {ver: 12, epoch: 3, generation: 0, mls_epoch: 4, kind: remove, user_id: bob, device_id: phone}
MlsResetPayload:
  - {ver: 20, epoch: 3, generation: 1, mls_epoch: 0}
MlsUnreadablePayload:
  - {ver: 14, epoch: 3, generation: 0, mls_epoch: 4, user_id: bob, device_id: phone, from_seq: 3, to_seq: 7, read_seq: 0, withdrawn: false}
MlsWelcomePayload:
  - {ver: 12, epoch: 3, generation: 0, mls_epoch: 4, devices: [{user_id: bob, device_id: phone}], welcome: AAEAAw==}
Named:
  - {name: CI}
OpenConversation:
  - {kind: direct, user_id: bob}
PatchAccount:
  - {roles: [moderator]}
PatchConversationSettings:
  - {pinned: true}
PatchMe:
  - {display_name: Alice Moreau, status_text: null}
PatchUserSettings:
  - {show_last_seen: false}
PermissionsResponse:
  - {may_post: true}
PlaceLegalHold:
  - {name: Case 7, user_ids: [bob]}
  - {name: Books and records, tenant: true}
PollResponse:
  - {events: [], cursor: gq3kZ7i4G6m2B5d7}
PongPayload:
  - {server_time_ms: 1767225600123}
PostCommit:
  - {client_msg_id: c-4, commit: AAEAAQ==, welcome: AAEAAw==, group_info: AAEABA==}
PostJoin:
  - {client_msg_id: j-1, key_package: AAEABQ==}
PostMessage:
  - {conversation_id: cnv_ceaacaacaabqaaicamcakbqhbaequcymbuha6, client_msg_id: a-1, body: The lamp is lit., mentions: [bob], meta: {mood: calm}}
PostReceipt:
  - {kind: read, seq: 42}
PostReset:
  - {generation: 0}
PostTyping:
  - {state: start}
  - {state: start, draft: {client_msg_id: r1, offset: 0, text: It ships}}
PostUnprocessable:
  - {generation: 0, mls_epoch: 4, device_id: phone}
PostUnreadable:
  - {device_id: phone, from_seq: 3, to_seq: 7, withdrawn: false}
PresencePayload:
  - {user_id: bob, state: away}
  - {user_id: bob, state: offline, last_seen_ms: 1767225640000}
PresenceResponse:
  - {presence: [{user_id: bob, state: away}, {user_id: cid, state: offline, last_seen_ms: 1767225640000}]}
PresenceSetPayload:
  - {state: invisible}
PresenceWatchPayload:
  - {user_ids: [bob, cid]}
Problem:
  - {type: 'about:blank', title: Wrong zone, status: 421, code: wrong_zone, detail: this edge may not serve the tenant's zone, alternatives: ['http://127.0.0.1:8081']}
PutApproval:
  - {request: AQID}
PutBan:
  - {kind: mute, until_ms: 1767312000000}
PutIdentity:
  - {identity_key: 11qYAYKxCrfVS/7TyWQHOg7hcvPapiMlrwIaaPcHURo=}
PutKeyPackages:
  - {key_packages: [AAEABQ==], last_resort: AAEABQ==}
QueryIdentities:
  - {user_ids: [bob]}
RateCondition:
  - {kind: rate, messages: 20, window_s: 10}
ReactPayload:
  - {seq: 42, emoji: 👍, active: true}
ReactionEntry:
  - {emoji: 👍, count: 2, me: true}
ReactionPayload:
  - {seq: 42, ver: 48, epoch: 3, sender: bob, ts_ms: 1767225630000, emoji: 👍, active: true, count: 2}
ReactorsResponse:
  - {users: [alice, bob], next: null}
ReceiptPayload:
  - {user_id: bob, kind: read, seq: 42}
ReceiptSendPayload:
  - {kind: read, seq: 42}
ReceiptsEntry:
  - {user_id: bob, read_seq: 40, delivered_seq: 41, devices: [{device_id: phone-1, delivered_seq: 41}]}
ReceiptsResponse:
  - {members: [], read_count: 0}
RefreshRequest:
  - {refresh_token: a83b.c41f.0.9d2e}
RenewTokenPayload:
  - {token: eyJhbGciOiJFZERTQSJ9.e30.c2lnbmF0dXJl}
ReportCreated:
  - {report_id: 0-fe5a1c2b3d4e9f86d081884c7d659a2f}
ReportDecision:
  - {action: dismiss, by: ada, ts_ms: 1767225600000}
ReportPage:
  - {reports: [], next: null}
ReportView:
  - {report_id: 0-fe5a1c2b3d4e9f86d081884c7d659a2f, state: open, conversation_id: cnv_ceaacaacaabqaaicamcakbqhbaequcymbuha6, seq: 7, sender: mal, reporter: ann, reason: spam, ts_ms: 1767225600000, actions: []}
CheckInvitation:
  - { code: 3f9c0a7e5b1d4c68a2e4f6071b8d9c35 }
ResetPassword:
  - {code: a83b-c41f, password: correct horse battery staple}
ResolveReport:
  - {action: suspend_user, reason: threats, duration_s: 86400}
Restore:
  - {era: 1, shared_until_ms: null}
ResumePayload:
  - {ticket: eyJhbGciOiJFZERTQSJ9.e30.c2lnbmF0dXJl, after: {cnv_ceaacaacaabqaaicamcakbqhbaequcymbuha6: 40}}
Retention:
  - {keep_s: 31536000, kinds: {direct: 7776000}, conversations: {}, effective_ms: 1767484800000}
RetentionPolicy:
  - {keep_s: 31536000, kinds: {direct: 7776000}}
Rule:
  - {name: scams, action: hold, when: {kind: words, words: [free money]}}
RuleList:
  - {rules: []}
SealedCommitResponse:
  - {sealed_commit: AQID}
SearchHit:
  - {conversation_id: cnv_ceaacaacaabqaaicamcakbqhbaequcymbuha6, seq: 42, sender: bob, ts_ms: 1767225600123, snippet: Fog from the west, highlights: [[0, 3]]}
SearchResponse:
  - {hits: [], next: null, complete: true}
SettingsPayload:
  - {topic: who lights the lamp, avatar_media_id: null, post_policy: all, join_policy: invite, auto_join: false, history_visibility: all, frozen: false, pins: [7]}
StreamTokenRequest:
  - {device_id: phone-1}
StreamTokenResponse:
  - {token: eyJhbGciOiJFZERTQSJ9.e30.c2lnbmF0dXJl, expires_at_ms: 1767225660000, url: 'ws://127.0.0.1:8080/v1/stream'}
Subscription:
  - {subscription_id: sub_5d0c7a91e3b24f6a8c1d9e07, url: 'https://bot.example/events', events: [message.new], conversation_id: null, state: active, last_error: null, lag_ms: 0, created_by: alice, created_ms: 1767225600123, paused: false}
SubscriptionList:
  - {subscriptions: [{subscription_id: sub_5d0c7a91e3b24f6a8c1d9e07, url: 'https://bot.example/events', events: [message.new], conversation_id: null, state: active, last_error: null, lag_ms: 0, created_by: alice, created_ms: 1767225600123, paused: false}]}
SubscriptionTest:
  - {delivered: true, status: 204, error: null}
SuspendUser:
  - {reason: spam}
Suspension:
  - {user_id: mal, reason: spam, by: ada, ts_ms: 1767225600000}
SuspensionList:
  - {suspensions: [], next: null}
SyncDonePayload:
  - {heads: {cnv_ceaacaacaabqaaicamcakbqhbaequcymbuha6: 42}, vers: {cnv_ceaacaacaabqaaicamcakbqhbaequcymbuha6: 47}, unknown: {}}
SyncPayload:
  - {after: {cnv_ceaacaacaabqaaicamcakbqhbaequcymbuha6: 40}}
SyncResetPayload:
  - {head_seq: 9042, ver: 9977}
  - {head_seq: 40, ver: 44, reason: ahead}
Takeout:
  - {takeout_id: tko_5d0c7e3a91b24f68a7c1e09b3d4f6a82, state: running, requested_ms: 1767225600000}
ThreadEntry:
  - {conversation_id: cnv_ceaacaacaabqaaicamcakbqhbaequcymbuha6, seq: 7, last_seq: 12, read_seq: 9, unread: 2, mentions: 1}
ThreadPayload:
  - {seq: 7, following: true, read_seq: 9}
ThreadsResponse:
  - {threads: [{conversation_id: cnv_ceaacaacaabqaaicamcakbqhbaequcymbuha6, seq: 7, last_seq: 12, read_seq: 9, unread: 2, mentions: 1}], next: null}
TokenRenewedPayload:
  - {expires_at_ms: 1767229200000}
TypingDraft:
  - {client_msg_id: reply-1, offset: 0, text: The lamp}
TypingPayload:
  - {user_id: bob, state: start, expires_ms: 6000}
TypingSendPayload:
  - {state: start}
UnreadResponse:
  - {unread: 12, mentions: 1, conversations: 3}
UpdatedPayload:
  - {ver: 46, epoch: 3, by: alice, name: lamp keepers, post_policy: admins}
  - {ver: 44, epoch: 3, by: alice, added: [{user_id: dave, role: member}], removed: [bob], roles: {carol: admin}, member_count: 3}
Upload:
  - {method: PUT, url: 'https://edge.example.org/v1/blobs/TICKET', headers: {}, expires_at_ms: 1767225900000}
UploadPart:
  - {offset: 0, bytes: 8388608, url: 'https://edge.example.org/v1/blobs/TICKET', uploaded: false}
UploadResponse:
  - {media_id: med_0001514c7be1a09d44c2f6e83b5d1907, upload: {method: PUT, url: 'https://edge.example.org/v1/blobs/TICKET', headers: {}, expires_at_ms: 1767225900000}}
UserPayload:
  - {user_id: alice, display_name: Alice Moreau, avatar_media_id: null, status_text: On watch}
UserSettingsPayload:
  - {read_receipts: true, show_last_seen: false, push_preview: sender, show_presence: shared, email_digest: false, notify: all}
UsersResponse:
  - {users: [{user_id: alice, display_name: Alice Moreau, avatar_media_id: null, status_text: On watch}], next: null}
WordsCondition:
  - {kind: words, words: [scam*]}
