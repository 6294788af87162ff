/** The edge closes a session that sends a longer frame. */
export const FRAME_BYTES_MAX = 65_536;
/** Maximum number of messages of one encrypted conversation that are in flight. */
export const PIPELINE_MAX = 32;
