// Publishes each line of stdin with MQTT.js, and prints the payloads that it receives.

import { createInterface } from "node:readline";
import mqtt from "mqtt";

const [url, version, clientId, password, topic] = process.argv.slice(2);
const client = mqtt.connect(url, {
  protocolVersion: Number(version),
  clientId,
  username: "ignored",
  password,
  clean: false,
  properties: { sessionExpiryInterval: 3600 },
});
client.on("message", (_topic, payload) => console.log(payload.toString()));
for await (const line of createInterface({ input: process.stdin })) {
  client.publish(topic, line, { qos: 1 });
}
await client.endAsync();
