"""A small client for an application's backend. Copy it into your own project."""

import contextlib
import time
from urllib.parse import quote

import jwt
import requests

ATTEMPTS = 12
TOKEN_LIFETIME_S = 600
# Hearth accepts 20 drafts a second.
DRAFT_INTERVAL_S = 0.1
# A reader who arrives late, or has missed a draft, waits for the whole text.
REPEAT_INTERVAL_S = 2
MESSAGE_BYTES_MAX = 16384


class HearthError(Exception):
    """A failed request. `code` is one of the protocol's error codes, or `unreachable`."""

    def __init__(self, code, detail):
        super().__init__(f"{code}: {detail}")
        self.code = code


class Hearth:
    def __init__(self, edges, issuer, private_key):
        self.edges = edges
        self.edge = edges[0]
        self.issuer = issuer
        self.private_key = private_key
        self.session = requests.Session()

    def token(self, user):
        """Signs a token for a user, or for `app:`."""
        now = int(time.time())
        claims = {"iss": self.issuer, "aud": "hearth", "sub": user, "iat": now, "exp": now + TOKEN_LIFETIME_S}
        return jwt.encode(claims, self.private_key, "EdDSA")

    def request(self, method, path, body=None, user=None, attempts=ATTEMPTS):
        """Calls the API as `app:`, or as `user`, and retries temporary failures at the next edge.

        A request that is not idempotent needs `attempts=1`.
        """
        headers = {"Authorization": "Bearer " + self.token("app:")}
        if user is not None:
            headers["Hearth-User"] = quote(user, safe="")
        delay_s = 0
        for _ in range(attempts):
            time.sleep(delay_s)
            edge = self.edge
            try:
                response = self.session.request(method, edge + path, json=body, headers=headers, timeout=15)
                result = response.json() if response.content else {}
            except requests.RequestException as cause:
                error, delay_s = HearthError("unreachable", cause), 1
            else:
                if response.ok:
                    return result
                error = HearthError(result.get("code"), result.get("detail"))
                if response.status_code != 429 and response.status_code < 500:
                    break
                delay_s = result.get("retry_after_ms", 1000) / 1000
            self.edge = self.edges[(self.edges.index(edge) + 1) % len(self.edges)]
        raise error

    def send(self, conversation, client_msg_id, body, user=None):
        """Posts a message. Repeating it with the same `client_msg_id` posts nothing."""
        message = {"conversation_id": conversation, "client_msg_id": client_msg_id, "body": body}
        return self.request("POST", "/v1/messages", message, user)

    def stream(self, conversation, client_msg_id, chunks):
        """Shows a text while it is being generated, and then posts it."""
        text = shown = ""
        sent_at = repeated_at = 0
        first_id, number = client_msg_id, 1
        for chunk in chunks:
            text += chunk
            # A long text continues in further messages.
            while len(text.encode()) > MESSAGE_BYTES_MAX:
                head = text.encode()[:MESSAGE_BYTES_MAX].decode(errors="ignore")
                self.send(conversation, client_msg_id, head)
                text, shown, number = text[len(head) :], "", number + 1
                client_msg_id = f"{first_id[-60:]}-{number}"
            now = time.monotonic()
            if now - sent_at < DRAFT_INTERVAL_S:
                continue
            if now - repeated_at >= REPEAT_INTERVAL_S:
                shown, repeated_at = "", now
            # Offsets count UTF-16 code units, whereas Python counts code points.
            offset = len(shown.encode("utf-16-le")) // 2
            draft = {"client_msg_id": client_msg_id, "offset": offset, "text": text[len(shown) :]}
            path = f"/v1/conversations/{conversation}/typing"
            # The next draft covers the text of one that fails.
            with contextlib.suppress(HearthError):
                self.request("POST", path, {"state": "start", "draft": draft}, attempts=1)
                shown = text
            sent_at = now
        return self.send(conversation, client_msg_id, text)
