/** The protocol's limit on a draft, in UTF-16 code units. A longer text cannot be a message. */
export const LENGTH_MAX = 16_384;
