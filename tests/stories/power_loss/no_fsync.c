// A library for LD_PRELOAD that turns every sync into a no-op.

int fsync(int fd) { return 0; }
int fdatasync(int fd) { return 0; }
