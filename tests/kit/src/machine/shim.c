// Preloaded into a process to give it the clock, disk and network of a simulated machine; see mod.rs.
//
// For each file and directory below MACHINE_DIRECTORY/disk, MACHINE_DIRECTORY/synced has what it contained at its last
// fsync, under a name that identifies the inode. A directory is a list of lines "KIND ID NAME".

#define _GNU_SOURCE
#include <arpa/inet.h>
#include <dirent.h>
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <pthread.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/time.h>
#include <sys/uio.h>
#include <time.h>
#include <unistd.h>

#define REAL(name) \
    static __typeof__(name) *real; \
    if (!real) real = dlsym(RTLD_NEXT, #name)
#define ID_BYTES 300
#define BLOCK_BYTES 65536
#define SYNC_MICROSECONDS 2000

struct settings {
    int64_t number;
    int64_t clock_offset_seconds;
    int64_t is_full;
};

static const volatile struct settings *settings;
static char disk[PATH_MAX];
static int synced = -1;
static pthread_mutex_t syncing = PTHREAD_MUTEX_INITIALIZER;

static int is_on_disk(int fd) {
    char link[64], path[PATH_MAX];
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    ssize_t length = readlink(link, path, sizeof path), prefix = strlen(disk);
    return length >= prefix && memcmp(path, disk, prefix) == 0;
}

// Inode numbers are reused at once, which a file handle or the time of birth reveals.
static int identify(int directory, const char *name, char *id) {
    int flags = *name ? 0 : AT_EMPTY_PATH, mount;
    struct statx status;
    if (statx(directory, name, flags, STATX_INO | STATX_BTIME | STATX_TYPE, &status) != 0) return 0;
    id += sprintf(id, "%llx-%llx-%x-", status.stx_ino, status.stx_btime.tv_sec, status.stx_btime.tv_nsec);
    union {
        struct file_handle header;
        char bytes[sizeof(struct file_handle) + 64];
    } handle = {.header.handle_bytes = 64};
    if (name_to_handle_at(directory, name, &handle.header, &mount, flags) == 0) {
        for (unsigned index = 0; index < handle.header.handle_bytes; index++) {
            id += sprintf(id, "%02x", handle.header.f_handle[index]);
        }
    }
    return S_ISDIR(status.stx_mode) ? 'd' : 'f';
}

// Like a real disk, it may have only some of the new blocks if the process is killed meanwhile.
static void store_file(int source, const char *id) {
    static char new[BLOCK_BYTES], old[BLOCK_BYTES];
    int target = openat(synced, id, O_RDWR | O_CREAT | O_CLOEXEC, 0600);
    struct stat status;
    if (target < 0 || fstat(source, &status) != 0) abort();
    off_t offset = 0;
    while (offset < status.st_size) {
        off_t left = status.st_size - offset;
        ssize_t length = pread(source, new, left < BLOCK_BYTES ? left : BLOCK_BYTES, offset);
        if (length <= 0) break;
        int is_same = pread(target, old, length, offset) == length && memcmp(new, old, length) == 0;
        if (!is_same && pwrite(target, new, length, offset) != length) abort();
        offset += length;
    }
    if (ftruncate(target, offset) != 0) abort();
    close(target);
}

static void store(int directory, const char *name, int is_recursive);

static void store_directory(int source, const char *id, int is_recursive) {
    char next[ID_BYTES + 8], child[ID_BYTES];
    snprintf(next, sizeof next, "%s.next", id);
    FILE *list = fdopen(openat(synced, next, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0600), "w");
    DIR *entries = fdopendir(dup(source));
    if (!list || !entries) abort();
    for (struct dirent *entry; (entry = readdir(entries));) {
        if (strcmp(entry->d_name, ".") == 0 || strcmp(entry->d_name, "..") == 0) continue;
        int kind = identify(source, entry->d_name, child);
        if (kind) fprintf(list, "%c %s %s\n", kind, child, entry->d_name);
        if (kind && is_recursive) store(source, entry->d_name, is_recursive);
    }
    closedir(entries);
    if (fclose(list) != 0 || renameat(synced, next, synced, id) != 0) abort();
}

static void store(int directory, const char *name, int is_recursive) {
    char id[ID_BYTES], root[ID_BYTES];
    int source = openat(directory, name, O_RDONLY | O_CLOEXEC);
    if (source < 0) return;
    if (identify(source, "", id) == 'f') {
        store_file(source, id);
    } else {
        identify(AT_FDCWD, disk, root);
        store_directory(source, strcmp(id, root) == 0 ? "root" : id, is_recursive);
    }
    close(source);
}

__attribute__((constructor)) static void start(void) {
    const char *directory = getenv("MACHINE_DIRECTORY");
    if (!directory) return;
    int machine = open(directory, O_RDONLY | O_CLOEXEC);
    int file = openat(machine, "settings", O_RDONLY | O_CLOEXEC);
    synced = openat(machine, "synced", O_RDONLY | O_CLOEXEC);
    void *mapped = mmap(NULL, sizeof(struct settings), PROT_READ, MAP_SHARED, file, 0);
    if (synced < 0 || mapped == MAP_FAILED) abort();
    close(file);
    close(machine);
    snprintf(disk, sizeof disk, "%s/disk", directory);
    // Whatever is there when the machine boots is on its disk.
    if (faccessat(synced, "root", F_OK, 0) != 0) store(AT_FDCWD, disk, 1);
    settings = mapped;
}

static int sync_descriptor(int fd) {
    char link[64];
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    usleep(SYNC_MICROSECONDS);
    pthread_mutex_lock(&syncing);
    store(AT_FDCWD, link, 0);
    pthread_mutex_unlock(&syncing);
    return 0;
}

int fsync(int fd) {
    REAL(fsync);
    return settings && is_on_disk(fd) ? sync_descriptor(fd) : real(fd);
}

int fdatasync(int fd) {
    REAL(fdatasync);
    return settings && is_on_disk(fd) ? sync_descriptor(fd) : real(fd);
}

static int has_no_space(int fd) {
    if (!settings || !settings->is_full || !is_on_disk(fd)) return 0;
    errno = ENOSPC;
    return 1;
}

ssize_t write(int fd, const void *bytes, size_t count) {
    REAL(write);
    return has_no_space(fd) ? -1 : real(fd, bytes, count);
}

ssize_t writev(int fd, const struct iovec *parts, int count) {
    REAL(writev);
    return has_no_space(fd) ? -1 : real(fd, parts, count);
}

ssize_t pwrite64(int fd, const void *bytes, size_t count, off64_t offset) {
    REAL(pwrite64);
    return has_no_space(fd) ? -1 : real(fd, bytes, count, offset);
}

ssize_t copy_file_range(int from, off64_t *from_offset, int to, off64_t *to_offset, size_t count, unsigned flags) {
    REAL(copy_file_range);
    return has_no_space(to) ? -1 : real(from, from_offset, to, to_offset, count, flags);
}

int clock_gettime(clockid_t clock, struct timespec *time) {
    REAL(clock_gettime);
    int result = real(clock, time);
    if (settings && result == 0 && (clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE)) {
        time->tv_sec += settings->clock_offset_seconds;
    }
    return result;
}

// Connections to 127.0.0.1 go to the proxy at 127.0.0.2, from an address that has the machine's number.
int connect(int fd, __CONST_SOCKADDR_ARG address, socklen_t length) {
    REAL(connect);
    const struct sockaddr_in *wanted = address.__sockaddr_in__;
    if (!settings || wanted->sin_family != AF_INET || ntohl(wanted->sin_addr.s_addr) != INADDR_LOOPBACK) {
        return real(fd, address, length);
    }
    struct sockaddr_in source = {.sin_family = AF_INET, .sin_addr.s_addr = htonl(0x7f000100 + settings->number)};
    struct sockaddr_in proxy = *wanted;
    proxy.sin_addr.s_addr = htonl(INADDR_LOOPBACK + 1);
    return bind(fd, &source, sizeof source) == 0 ? real(fd, &proxy, sizeof proxy) : -1;
}
