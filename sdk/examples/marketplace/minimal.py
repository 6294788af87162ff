import os, time, flask, jwt, requests

EDGE, KEY = os.environ["EDGE"], open(os.environ["KEY_FILE"]).read()
app = flask.Flask(__name__)

def sign(user):
    now = int(time.time())
    claims = {"iss": "hearth-demo-app", "aud": "hearth", "sub": user, "iat": now, "exp": now + 600}
    return jwt.encode(claims, KEY, "EdDSA")

@app.get("/<any(ann, bob):user>/token")  # In your application, take the user from the session.
def token(user):
    return sign(user)

@app.get("/<any(ann, bob):user>/")
def page(user):
    order = {"external_id": "order-1", "name": "Order 1", "members": ["ann", "bob"]}
    headers = {"Authorization": "Bearer " + sign("app:")}
    response = requests.post(f"{EDGE}/v1/groups", json=order, headers=headers, timeout=10)
    response.raise_for_status()
    return f"""<!doctype html>
      <script src="{EDGE}/sdk/element.js"></script>
      <hearth-chat conversation="{response.json()['conversation_id']}"></hearth-chat>
      <script>
        document.querySelector("hearth-chat").token = async () => (await fetch("token")).text();
      </script>"""
