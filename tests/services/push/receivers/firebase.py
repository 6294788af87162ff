"""Sends with Google's own library what Hearth should send, to keep the FCM receiver honest."""

import sys

import firebase_admin
from firebase_admin import credentials, messaging

account, url, conversation, tag = sys.argv[1:]
messaging._MessagingService.FCM_URL = url + "/v1/projects/{0}/messages:send"
firebase_admin.initialize_app(credentials.Certificate(account))

messaging.send(
    messaging.Message(
        token="from-firebase",
        data={"type": "message", "conversation_id": conversation, "seq": "1", "tag": tag, "badge": "1"},
        notification=messaging.Notification(title="tea", body="Ann Lee: at five?"),
        android=messaging.AndroidConfig(
            collapse_key="hearth",
            priority="high",
            ttl=86400,
            notification=messaging.AndroidNotification(tag=tag, notification_count=1),
        ),
    )
)
try:
    messaging.send(messaging.Message(token="dead-firebase"))
    sys.exit("a dead token was taken")
except messaging.UnregisteredError:
    pass
