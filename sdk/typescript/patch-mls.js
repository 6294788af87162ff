// Build plugins that bundle ts-mls into `@hearth/client/mls` and correct the places where version
// 1.6.4 departs from RFC 9420. The build fails if a patch no longer applies.

import { readFileSync } from "node:fs";

const PATCHES = [
  {
    // Section 12.4.3.1: only the nodes between a leaf and a parent that lists it must list it too.
    // The library requires equal lists up to the root, and so rejects valid trees.
    file: "clientState.js",
    from: "for (const parentIdx of dp) {",
    to: "for (const parentIdx of dp.slice(0, dp.indexOf(i))) {",
  },
  {
    file: "clientState.js",
    from: "!arraysEqual(dpNode.parent.unmergedLeaves, n.parent.unmergedLeaves)",
    to: "!dpNode.parent.unmergedLeaves.includes(unmergedLeaf)",
  },
  {
    file: "clientState.js",
    from: '?.nodeType !== "leaf" && !dp.includes(toNodeIndex(i))',
    to: '?.nodeType !== "leaf" || !dp.includes(toNodeIndex(i))',
  },
  {
    // Section 12.2: a commit may remove a client and add it again with the same signature key.
    file: "clientState.js",
    from: "validateKeyPackage(proposal.add.keyPackage, gc, ratchetTree,",
    to: "validateKeyPackage(proposal.add.keyPackage, gc, treeAfterRemove,",
  },
  {
    // Section 12.3: a member is removed even if the same commit gives its leaf to another client.
    file: "clientState.js",
    from: "mutatedTree[leafToNodeIndex(toLeafIndex(state.privatePath.leafIndex))] === undefined",
    to: "grouped.remove.some((it) => it.proposal.remove.removed === state.privatePath.leafIndex)",
  },
  {
    file: "clientState.js",
    from: "selfRemoved: false,\n            allProposals,\n        };\n    }\n}",
    to: "selfRemoved: grouped.remove.some((it) => it.proposal.remove.removed === state.privatePath.leafIndex), allProposals }; } }",
  },
  {
    // Section 7.4: path secrets follow the filtered direct path, which excludes a blank root.
    file: "pathSecrets.js",
    from: "const nextSecret = await",
    to: "const nextSecret = tree[nextIndex] === undefined ? pathSecrets[currentIndex] : await",
  },
  {
    // Section 12.4.3.2: `external_pub` has a length prefix, which is one byte for an X25519 key.
    file: "createCommit.js",
    from: "exportSecret(externalPub.extensionData, cs)",
    to: "exportSecret(externalPub.extensionData.slice(1), cs)",
  },
];

/** The libraries load other cipher suites, and Node 18's `crypto`, with dynamic imports. */
const OPTIONAL_IMPORT = /\bimport\("[^"]+"\)/g;

export function patchMls() {
  const applied = new Set();
  return {
    name: "patch-mls",
    transform(source, id) {
      if (!/node_modules\/(ts-mls|@hpke)\/.*\.js$/.test(id)) return null;
      let code = source.replace(OPTIONAL_IMPORT, 'Promise.reject(new Error("not bundled"))');
      for (const patch of PATCHES.filter(({ file }) => id.endsWith(`ts-mls/dist/src/${file}`))) {
        if (code.split(patch.from).length !== 2) this.error(`no single match: ${patch.from}`);
        code = code.replace(patch.from, patch.to);
        applied.add(patch);
      }
      return { code, moduleSideEffects: false };
    },
    buildEnd(error) {
      if (!error && applied.size < PATCHES.length) this.error("a patched file was not bundled");
    },
  };
}

/** Ships the licenses of the bundled libraries with the package. */
export const licenses = {
  name: "licenses",
  generateBundle() {
    const textOf = (name) =>
      readFileSync(new URL(`../../node_modules/${name}/LICENSE`, import.meta.url), "utf8");
    const texts = ["ts-mls", "@hpke/core", "@hpke/common"].map((it) => `${it}\n\n${textOf(it)}`);
    this.emitFile({ type: "asset", fileName: "LICENSES.txt", source: texts.join("\n\n") });
  },
};
