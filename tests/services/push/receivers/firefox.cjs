// An unmodified Firefox that subscribes at our push service, and reports what its worker receives.
const { spawn } = require("node:child_process");
const fs = require("node:fs");

exports.PAGE = `<!doctype html><script type="module">
  await navigator.serviceWorker.register("/worker.js");
  const { pushManager } = await navigator.serviceWorker.ready;
  const options = { userVisibleOnly: true, applicationServerKey: location.hash.slice(1) };
  // Firefox never responds to a call made before its push service has started.
  const second = () => new Promise((resolve) => setTimeout(resolve, 1000));
  while ((await Promise.race([pushManager.getSubscription(), second()])) === undefined);
  const body = JSON.stringify(await pushManager.subscribe(options));
  await fetch("/report/subscription", { method: "POST", body });
</script>`;

exports.WORKER = `onpush = (event) =>
  event.waitUntil(fetch("/report/worker", { method: "POST", body: event.data.text() }));`;

exports.start = (origin, vapid) => {
  const prefs = {
    "dom.push.serverURL": origin.replace("http", "ws"),
    "dom.push.testing.allowInsecureServerURL": true,
    "dom.push.testing.ignorePermission": true,
    "dom.push.connection.enabled": true,
    "dom.push.requestTimeout": 120000,
    "permissions.default.desktop-notification": 1,
    // It needs no network beyond loopback, and reaches none.
    "network.manage-offline-status": false,
    "network.notify.changed": false,
    "network.dns.forceResolve": "127.0.0.1",
    "network.proxy.type": 0,
    // Fewer processes and pages at the start.
    "browser.aboutwelcome.enabled": false,
    "browser.newtabpage.enabled": false,
    "browser.preonboarding.enabled": false,
    "datareporting.policy.dataSubmissionEnabled": false,
    "dom.ipc.processPrelaunch.enabled": false,
    "fission.autostart": false,
  };
  const line = ([name, value]) => `user_pref("${name}", ${JSON.stringify(value)});\n`;
  fs.mkdirSync("profile");
  fs.writeFileSync("profile/user.js", Object.entries(prefs).map(line).join(""));
  const args = ["--headless", "--no-remote", "--profile", "profile", `${origin}/page#${vapid}`];
  const env = { ...process.env, HOME: process.cwd() };
  const firefox = spawn("firefox-esr", args, { stdio: "ignore", detached: true, env });
  process.on("exit", () => process.kill(-firefox.pid, "SIGKILL"));
};
