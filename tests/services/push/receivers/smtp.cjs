// Nodemailer's SMTP server, which accepts a login only over TLS. It reports each email as a push to
// its recipient. The first attempt for an address that starts with "grey" fails temporarily.
const { once } = require("node:events");
const { buffer } = require("node:stream/consumers");
const PostalMime = require("postal-mime");
const { SMTPServer } = require("smtp-server");

exports.PASSWORD = "correct horse";
const greylisted = new Set();

/** Starts a server and returns its port. */
exports.listen = async (options, print) => {
  const smtp = new SMTPServer({
    ...options,
    disableReverseLookup: true,
    onAuth: ({ username, password }, _, done) =>
      password === exports.PASSWORD ? done(null, { user: username }) : done(new Error("Wrong password")),
    onRcptTo({ address }, _, done) {
      if (!address.startsWith("grey") || greylisted.has(address)) return done();
      greylisted.add(address);
      done(Object.assign(new Error("Try again later"), { responseCode: 451 }));
    },
    async onData(stream, { envelope, secure }, done) {
      const email = await PostalMime.parse(await buffer(stream));
      const headers = Object.fromEntries(email.headers.map(({ key, value }) => [key, value]));
      print({ to: envelope.rcptTo[0].address, secure, headers, text: email.text, at_ms: Date.now() });
      done();
    },
  });
  smtp.on("error", () => {});
  await once(smtp.listen(0, "127.0.0.1"), "listening");
  return smtp.server.address().port;
};
