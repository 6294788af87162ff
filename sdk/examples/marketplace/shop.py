"""The marketplace of docs/start/add-chat.md. It has no login, so run it only on your own machine."""

import os
import re
import time
from pathlib import Path

import click
import flask
from standardwebhooks import Webhook, WebhookVerificationError

from hearth import Hearth, HearthError

NAMES = {"ann": "Ann Archer", "bob": "Bob's Bikes"}
ORDERS = {
    1: {"item": "Red bicycle", "buyer": "ann", "seller": "bob"},
    2: {"item": "Brass bell", "buyer": "ann", "seller": "bob"},
}
DATE = re.compile(r"\b20\d\d-[01]\d-[0-3]\d\b")
PHONE_NUMBER = re.compile(r"(\d\W{0,3}){9}")

app = flask.Flask(__name__)
hearth = Hearth(os.environ["EDGES"].split(","), "https://shop.example", Path("keys/app.pem").read_text())


@app.cli.command()
@click.argument("webhook_url")
def setup(webhook_url):
    """Names the shop and its users, and subscribes to new messages and digests."""
    hearth.request("PATCH", "/v1/users/me", {"display_name": "Shop"})
    for user, name in NAMES.items():
        hearth.request("PATCH", "/v1/users/me", {"display_name": name}, user=user)
    for earlier in hearth.request("GET", "/v1/subscriptions")["subscriptions"]:
        hearth.request("DELETE", f"/v1/subscriptions/{earlier['subscription_id']}")
    subscription = {"url": webhook_url, "events": ["message.new", "user.offline_digest"]}
    created = hearth.request("POST", "/v1/subscriptions", subscription, attempts=1)
    Path("webhook.secret").write_text(created["secret"])


def chat_of(number):
    """Returns the ID of an order's conversation, which the first call creates."""
    order = ORDERS.get(number) or flask.abort(404)
    group = {
        "external_id": f"order-{number}",
        "name": f"Order {number}: {order['item']}",
        "members": [order["buyer"], order["seller"]],
        "meta": {"item": order["item"]},
    }
    return hearth.request("POST", "/v1/groups", group)["conversation_id"]


@app.get("/<user>/token")
def token(user):
    # Take the user from your session instead. Never sign an ID that the client chooses freely,
    # because it could choose `app:`.
    if user not in NAMES:
        flask.abort(404)
    return hearth.token(user), {"Cache-Control": "no-store"}


@app.get("/<user>/orders/<int:number>")
def order_page(user, number):
    chat = chat_of(number)
    return flask.render_template("order.html", number=number, chat=chat, edge=hearth.edge)


@app.post("/orders/<int:number>/ship")
def ship(number):
    return hearth.send(chat_of(number), "shipped", "Your order has been shipped.")


@app.post("/orders/<int:number>/<any(dispute, resolve):action>")
def dispute(number, action):
    group = hearth.request("PATCH", f"/v1/groups/{chat_of(number)}", {"frozen": action == "dispute"})
    return {"frozen": group.get("frozen", False)}


@app.get("/support/orders/<int:number>")
def transcript(number):
    chat, lines, after = chat_of(number), [], 0
    while page := hearth.request("GET", f"/v1/conversations/{chat}/messages?after={after}")["messages"]:
        lines += [f"{message['sender']} > {message['body']}\n" for message in page]
        after = page[-1]["seq"]
    return flask.Response(lines, mimetype="text/plain")


def verified_event(secret_file):
    """Returns the request's body if Hearth has signed it."""
    webhook = Webhook(Path(secret_file).read_text().split()[0])
    try:
        return webhook.verify(flask.request.get_data(), dict(flask.request.headers))
    except WebhookVerificationError:
        flask.abort(401)


@app.post("/check")
def check():
    message = verified_event("check.secret")["payload"]
    if PHONE_NUMBER.search(DATE.sub("date", message["body"])):
        return {"allow": False, "reason": "Please do not share phone numbers."}
    return {"allow": True}


@app.post("/webhook")
def webhook():
    event = verified_event("webhook.secret")
    message = event["payload"]
    if event["type"] == "message.new" and not message.get("bot") and message["body"].startswith("!help"):
        try:
            hearth.stream(event["conversation_id"], f"re-{message['message_id']}", advice(event["external_id"]))
        except HearthError as error:
            # An event can arrive twice, and a language model may word its second reply differently.
            if error.code != "client_msg_id_reused":
                raise
    if event["type"] == "user.offline_digest":
        tell(event["payload"])
    return "", 204


def tell(digest):
    """Writes to a file. A real shop would send an email or an SMS."""
    with open("mail.txt", "a") as mail:
        for chat in digest["conversations"]:
            print(f"To {digest['user_id']}: you have unread messages in {chat['external_id']}", file=mail)


def advice(order):
    """Yields a reply in pieces. A real assistant would yield the output of a language model."""
    for word in re.findall(r"\S+ ?", f"You can return {order} within 14 days of its delivery."):
        time.sleep(0.2)
        yield word
