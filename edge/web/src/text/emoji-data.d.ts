declare module "virtual:emoji-*" {
  const rows: import("./emoji.ts").Emoji[];
  export default rows;
}
