/** The protocol's limit on a message in UTF-8 bytes, and thus on a draft in UTF-16 code units. */
export const LENGTH_MAX = 16_384;
