// Pebble, the ACME test server of Let's Encrypt, with a resolver that maps every name to loopback.

import { execFileSync, spawn } from "node:child_process";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect } from "@playwright/test";
import { freePort } from "../support/mesh.ts";

/** Starts a CA in `directory` that validates challenges on `tlsPort`. */
export async function startPebble(directory: string, tlsPort: number) {
  const env = { ...process.env, PEBBLE_VA_NOSLEEP: "1", PEBBLE_WFE_NONCEREJECT: "0" };
  const options = { cwd: directory, env, stdio: "ignore" } as const;
  const run = (program: string, args: string) => execFileSync(program, args.split(/\s+/), options);
  const start = (program: string, args: string) => spawn(program, args.split(/\s+/), options);
  const address = async () => `127.0.0.1:${await freePort()}`;
  const [acme, management, dns] = await Promise.all([address(), address(), address()]);
  run(
    "openssl",
    `req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=pebble
     -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE
     -keyout pebble.key -out pebble.pem`,
  );
  const pebble = {
    listenAddress: acme,
    managementListenAddress: management,
    tlsPort,
    certificate: "pebble.pem",
    privateKey: "pebble.key",
  };
  writeFileSync(join(directory, "pebble.json"), JSON.stringify({ pebble }));
  const children = [
    start(
      "pebble-challtestsrv",
      `-dns01=${dns} -defaultIPv6= -http01= -https01= -tlsalpn01= -management=127.0.0.1:0`,
    ),
    start("pebble", `-config pebble.json -dnsserver ${dns}`),
  ];
  const stop = () => {
    for (const child of children) child.kill("SIGKILL");
  };
  process.once("exit", stop);
  await expect(() =>
    run("curl", `-f --noproxy * --cacert pebble.pem -o root.pem https://${management}/roots/0`),
  ).toPass();
  return {
    args: ["--acme-directory", `https://${acme}/dir`, "--acme-ca", join(directory, "pebble.pem")],
    root: join(directory, "root.pem"),
    stop,
  };
}
