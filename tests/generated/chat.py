"""Chats through the generated Python client. with_mesh.py describes the environment."""

import os
from urllib.parse import quote

import openapi_client as api

ZOE = "shop|zoë"


def connect(edge, token):
    return api.ApiClient(api.Configuration(host=os.environ[edge], access_token=os.environ[token]))


def problem_of(call):
    try:
        call()
    except api.ApiException as error:
        return error.data
    raise AssertionError("the request succeeded")


def next_message(client, cursor):
    while True:
        page = api.StreamApi(client).poll(cursor=cursor, wait_ms=1000)
        for event in page.events:
            if event.type == "message.new":
                return event.payload
        cursor = page.cursor


app, bob = connect("EDGE", "APP_TOKEN"), connect("EDGE", "BOB_TOKEN")
order = api.CreateGroup(name="Order 7", external_id="o-7", members=[ZOE, "bob"], meta={"item": "lamp"})
chat = api.ConversationsApi(app).create_group(order).conversation_id
listed = api.ConversationsApi(app).list_conversations(external_id="o-7").conversations
assert [entry.conversation_id for entry in listed] == [chat]

cursor = api.StreamApi(bob).poll(wait_ms=0).cursor
question = api.PostMessage(conversation_id=chat, client_msg_id="m1", body="Is it new?")
ack = api.MessagesApi(app).post_message(question, hearth_user=quote(ZOE))
message = next_message(bob, cursor)
assert (message.sender, message.body, message.ts_ms) == (ZOE, "Is it new?", ack.ts_ms)
assert api.PeopleApi(bob).read_user(ZOE).user_id == ZOE

api.MessagesApi(bob).react(chat, ack.seq, "👍")
api.ConversationsApi(app).change_settings(chat, api.ChangeSettings(frozen=True))
*_, reaction, freeze = api.MessagesApi(bob).read_changes(chat).changes
assert (reaction.type, reaction.payload.emoji) == ("reaction", "👍")
assert (freeze.type, freeze.payload.frozen) == ("conversation.updated", True)
assert problem_of(lambda: api.ConversationsApi(bob).leave_group(chat)).code == "forbidden"

# The other unions.
rule = api.Rule(name="scams", action="flag", when=api.RuleCondition(kind="words", words=["scam"]))
api.ModerationApi(app).set_rules(api.RuleList(rules=[rule]))
api.PushApi(bob).register_push("phone", api.PushRegistration(provider="fcm", token="t"))
assert "fcm" in [device.push for device in api.DevicesApi(bob).list_devices().devices]

# A later release.
app, bob = connect("LATER_EDGE", "APP_TOKEN"), connect("LATER_EDGE", "BOB_TOKEN")
group = api.ConversationsApi(bob).read_group(chat)
assert (group.kind, group.meta) == ("added_later", {"item": "lamp"})
assert api.MessagesApi(bob).read_changes(chat).changes[0].type == "added_later"
assert api.StreamApi(bob).poll(wait_ms=0).events[0].type == "added_later"
assert api.ModerationApi(app).read_rules().rules[0].when.kind == "added_later"
assert problem_of(api.ModerationApi(bob).read_rules).code == "added_later"
