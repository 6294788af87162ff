const assert = require("node:assert/strict");
const crypto = require("node:crypto");

/** Verifies a token's algorithm, signature and expiry, and returns its claims. */
exports.verify = (token, algorithm, key, lifetimeMaxS) => {
  const [header, claims, signature] = token.split(".").map((it) => Buffer.from(it, "base64url"));
  assert.equal(JSON.parse(header).alg, algorithm);
  const signed = Buffer.from(token.slice(0, token.lastIndexOf(".")));
  assert(crypto.verify("sha256", signed, { key, dsaEncoding: "ieee-p1363" }, signature));
  const lifetimeS = JSON.parse(claims).exp - Date.now() / 1000;
  assert(lifetimeS > 0 && lifetimeS <= lifetimeMaxS + 60);
  return JSON.parse(claims);
};
