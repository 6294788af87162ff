// Shuts down the ext4 file system that is mounted on argv[1], without flushing anything.

#include <fcntl.h>
#include <stdint.h>
#include <sys/ioctl.h>

#define EXT4_IOC_SHUTDOWN _IOR('X', 125, uint32_t)
#define EXT4_GOING_FLAGS_NOLOGFLUSH 2

int main(int argc, char **argv) {
    uint32_t flags = EXT4_GOING_FLAGS_NOLOGFLUSH;
    return argc != 2 || ioctl(open(argv[1], O_RDONLY), EXT4_IOC_SHUTDOWN, &flags) != 0;
}
