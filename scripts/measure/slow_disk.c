/* A disk with little bandwidth, for overload.py and events.py, which load this into the nodes with LD_PRELOAD.
 *
 * A sync takes as long as the bytes that the process has written since the last one need at GRAMME_DISK_BYTES_PER_S. Zeros are free,
 * since the engine `log` fills new files with them in advance. Each read takes GRAMME_DISK_READ_US more.
 */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <unistd.h>

#define REAL(name) ((__typeof__(&name))dlsym(RTLD_NEXT, #name))

static atomic_size_t unsynced;

ssize_t pwrite64(int fd, const void *bytes, size_t count, off64_t at) {
    size_t end = count;
    while (end > 0 && ((const char *)bytes)[end - 1] == 0) end--;
    unsynced += end;
    return REAL(pwrite64)(fd, bytes, count, at);
}

ssize_t pread64(int fd, void *bytes, size_t count, off64_t at) {
    const char *delay = getenv("GRAMME_DISK_READ_US");
    if (delay != NULL) usleep(strtoul(delay, NULL, 10));
    return REAL(pread64)(fd, bytes, count, at);
}

int fdatasync(int fd) {
    const char *rate = getenv("GRAMME_DISK_BYTES_PER_S");
    if (rate != NULL) usleep(atomic_exchange(&unsynced, 0) * 1000000 / strtoul(rate, NULL, 10));
    return REAL(fdatasync)(fd);
}
