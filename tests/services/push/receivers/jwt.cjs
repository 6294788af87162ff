const assert = require("node:assert/strict");
const crypto = require("node:crypto");

/** The claims of a token whose algorithm, signature and expiry are good. */
exports.verify = (token, algorithm, key, longestLifeS) => {
  const [header, claims, signature] = token.split(".").map((it) => Buffer.from(it, "base64url"));
  assert.equal(JSON.parse(header).alg, algorithm);
  const signed = Buffer.from(token.slice(0, token.lastIndexOf(".")));
  assert(crypto.verify("sha256", signed, { key, dsaEncoding: "ieee-p1363" }, signature));
  const lifeS = JSON.parse(claims).exp - Date.now() / 1000;
  assert(lifeS > 0 && lifeS <= longestLifeS + 60);
  return JSON.parse(claims);
};
