// Runs a command, and delays its syncs and the packets of a TUN device. `run` sets the device up.
//
// Usage: delay DEVICE COMMAND...
//
// Go programs ignore LD_PRELOAD, and many kernels lack netem and dm-delay. A seccomp filter holds every program's fsync
// and fdatasync alike. It does not see writes to files that are opened with O_SYNC.
//
// Invariant: packets keep their order, and every sync is carried out.
#define _GNU_SOURCE
#include <err.h>
#include <errno.h>
#include <fcntl.h>
#include <net/if.h>
#include <linux/filter.h>
#include <linux/if_tun.h>
#include <linux/seccomp.h>
#include <poll.h>
#include <signal.h>
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

enum {
    // Wake-ups and the real sync take the rest of the millisecond. bench-table reports the totals.
    ONE_WAY_NS = 450000,
    SYNC_NS = 700000,
    // What is due within this time is handled at once: a wake-up for each packet would take a whole core.
    BATCH_NS = 50000,
    // Far more than arrives within a delay. Beyond it, the kernel queues.
    CAPACITY = 4096,
    // The largest IP packet, and the device's header.
    PACKET_BYTES = 65536 + 64,
};

struct delayed {
    int64_t due;
    uint64_t sync_id;
    void *packet;
    size_t length;
};

struct queue {
    struct delayed items[CAPACITY];
    size_t first, count;
};

static struct queue packets, syncs;
static pid_t child;

static int64_t now(void) {
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    return time.tv_sec * INT64_C(1000000000) + time.tv_nsec;
}

static void push(struct queue *queue, struct delayed item) {
    queue->items[(queue->first + queue->count++) % CAPACITY] = item;
}

static int64_t next_due(const struct queue *queue) {
    return queue->count ? queue->items[queue->first].due : INT64_MAX;
}

static struct delayed *pop_due(struct queue *queue, int64_t until) {
    if (next_due(queue) > until) return NULL;
    struct delayed *item = &queue->items[queue->first];
    queue->first = (queue->first + 1) % CAPACITY;
    queue->count--;
    return item;
}

// With checksum offload, so that nobody computes checksums, as on loopback.
static int open_device(const char *name) {
    struct ifreq request = {.ifr_flags = IFF_TUN | IFF_NO_PI | IFF_VNET_HDR};
    strncpy(request.ifr_name, name, IFNAMSIZ - 1);
    int device = open("/dev/net/tun", O_RDWR | O_NONBLOCK | O_CLOEXEC);
    if (device < 0 || ioctl(device, TUNSETIFF, &request) || ioctl(device, TUNSETOFFLOAD, TUN_F_CSUM))
        err(2, "opening the device %s", name);
    return device;
}

// The command inherits the filter. This process never syncs.
static int intercept_syncs(void) {
    struct sock_filter code[] = {
        BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, nr)),
        BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_fsync, 2, 0),
        BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_fdatasync, 1, 0),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_USER_NOTIF),
    };
    struct sock_fprog filter = {sizeof code / sizeof *code, code};
    // Without the second flag, each of Go's preemption signals would start the delay again.
    int flags = SECCOMP_FILTER_FLAG_NEW_LISTENER | SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV;
    int listener = syscall(SYS_seccomp, SECCOMP_SET_MODE_FILTER, flags, &filter);
    if (listener < 0) err(2, "installing a seccomp filter, which needs Linux 5.19");
    return listener;
}

static void receive_packets(int device) {
    static char buffer[PACKET_BYTES];
    ssize_t length;
    while (packets.count < CAPACITY && (length = read(device, buffer, sizeof buffer)) > 0) {
        void *packet = malloc(length);
        if (!packet) err(2, "keeping a packet");
        memcpy(packet, buffer, length);
        push(&packets, (struct delayed){.due = now() + ONE_WAY_NS, .packet = packet, .length = length});
    }
}

static void receive_sync(int listener) {
    struct seccomp_notif call = {0};
    if (syncs.count < CAPACITY && !ioctl(listener, SECCOMP_IOCTL_NOTIF_RECV, &call))
        push(&syncs, (struct delayed){.due = now() + SYNC_NS, .sync_id = call.id});
}

static void release_due(int device, int listener) {
    int64_t until = now() + BATCH_NS;
    for (struct delayed *item; (item = pop_due(&syncs, until));) {
        struct seccomp_notif_resp reply = {.id = item->sync_id, .flags = SECCOMP_USER_NOTIF_FLAG_CONTINUE};
        // ENOENT: the caller was killed meanwhile.
        while (ioctl(listener, SECCOMP_IOCTL_NOTIF_SEND, &reply) && errno != ENOENT)
            if (errno != EINTR) err(2, "resuming a sync");
    }
    for (struct delayed *item; (item = pop_due(&packets, until));) {
        if (write(device, item->packet, item->length) < 0) err(2, "delivering a packet");
        free(item->packet);
    }
}

static void relay_until_exit(int device, int listener, int process) {
    for (;;) {
        int64_t due = next_due(&packets) < next_due(&syncs) ? next_due(&packets) : next_due(&syncs);
        int64_t left = due - now();
        struct timespec timeout = {.tv_nsec = left > 0 ? left : 0};
        // Shortly before the next wake-up, a packet does not cause one of its own.
        struct pollfd ready[] = {{process, POLLIN, 0}, {listener, POLLIN, 0}, {device, POLLIN, 0}};
        if (ppoll(ready, left > 2 * BATCH_NS ? 3 : 2, due == INT64_MAX ? NULL : &timeout, NULL) < 0 && errno != EINTR)
            err(2, "waiting");
        if (ready[0].revents) return;
        if (ready[1].revents & POLLIN) receive_sync(listener);
        receive_packets(device);
        release_due(device, listener);
    }
}

static void forward(int number) {
    kill(child, number);
}

int main(int count, char **arguments) {
    if (count < 3) errx(2, "usage: delay DEVICE COMMAND...");
    int device = open_device(arguments[1]), listener = intercept_syncs();
    if ((child = fork()) < 0) err(2, "fork");
    if (!child) {
        prctl(PR_SET_PDEATHSIG, SIGTERM);
        execvp(arguments[2], arguments + 2);
        err(2, "starting %s", arguments[2]);
    }
    int process = syscall(SYS_pidfd_open, child, 0), status;
    if (process < 0) err(2, "watching the command");
    signal(SIGINT, forward);
    signal(SIGTERM, forward);
    prctl(PR_SET_TIMERSLACK, 1);
    if (setpriority(PRIO_PROCESS, 0, -20)) warnx("without root, delays grow while all cores are busy");
    relay_until_exit(device, listener, process);
    if (waitpid(child, &status, 0) < 0) err(2, "waiting for the command");
    return WIFEXITED(status) ? WEXITSTATUS(status) : 128 + WTERMSIG(status);
}
