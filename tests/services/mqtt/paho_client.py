"""Publishes each line of stdin with Eclipse Paho, and prints the payloads that it receives."""

import sys

import paho.mqtt.client as mqtt
from paho.mqtt.packettypes import PacketTypes
from paho.mqtt.properties import Properties

address, version, client_id, token, topic = sys.argv[1:]
host, port = address.split(":")
if version == "5":
    client = mqtt.Client(client_id=client_id, protocol=mqtt.MQTTv5)
    properties = Properties(PacketTypes.CONNECT)
    properties.SessionExpiryInterval = 3600
    session = {"clean_start": False, "properties": properties}
else:
    client = mqtt.Client(client_id=client_id, clean_session=False)
    session = {}
client.username_pw_set("ignored", token)
client.on_message = lambda _client, _data, message: print(message.payload.decode(), flush=True)
client.connect(host, int(port), **session)
client.loop_start()
for line in sys.stdin:
    client.publish(topic, line.rstrip("\n"), qos=1)
