// Preloaded into a node to delay its syncs and to take up its memory. shim.rs compiles and controls it.
#define _GNU_SOURCE
#include <fcntl.h>
#include <pthread.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <unistd.h>

#define POLL_MS 10

// The control file. shim.rs has the same offsets.
struct control {
    _Atomic uint64_t sync_delay_ms;
    _Atomic uint64_t delayed_syncs;
    _Atomic uint64_t ballast_bytes;
};

static struct control *control;

// Reads the delay again and again, so that a stalled sync returns when the fault ends.
static void delay_sync(void) {
    if (!control || !control->sync_delay_ms) return;
    control->delayed_syncs++;
    for (uint64_t waited = 0; waited < control->sync_delay_ms; waited += POLL_MS) usleep(POLL_MS * 1000);
}

int fsync(int fd) {
    delay_sync();
    return syscall(SYS_fsync, fd);
}

int fdatasync(int fd) {
    delay_sync();
    return syscall(SYS_fdatasync, fd);
}

// Keeps as much anonymous memory resident as the control file asks for.
static void *hold_ballast(void *unused) {
    void *ballast = NULL;
    for (uint64_t held = 0;; usleep(5 * POLL_MS * 1000)) {
        uint64_t wanted = control->ballast_bytes;
        if (wanted == held) continue;
        if (held) munmap(ballast, held);
        held = wanted;
        if (!held) continue;
        ballast = mmap(NULL, held, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
        if (ballast == MAP_FAILED) abort();
        // MAP_POPULATE would hold the process's memory lock meanwhile, and stall the node's own threads.
        for (uint64_t at = 0; at < held; at += 4096) ((volatile char *)ballast)[at] = 1;
    }
    return unused;
}

__attribute__((constructor)) static void start(void) {
    const char *path = getenv("FAULT_CONTROL_FILE");
    if (!path) return;
    int fd = open(path, O_RDWR | O_CLOEXEC);
    void *mapped = mmap(NULL, sizeof *control, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
    if (mapped == MAP_FAILED) abort();
    close(fd);
    control = mapped;
    pthread_t thread;
    if (pthread_create(&thread, NULL, hold_ballast, NULL)) abort();
}
