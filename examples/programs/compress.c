/* Compresses the input. README.md describes the format. */
#include <string.h>

#include "input.h"

enum { MAX_LITERALS = 128, MIN_MATCH = 4, MAX_MATCH = 131, MAX_DISTANCE = 1 << 16, HASH_BITS = 15 };

static unsigned hash(const unsigned char *bytes) {
    unsigned word = bytes[0] | bytes[1] << 8 | bytes[2] << 16 | (unsigned)bytes[3] << 24;
    return word * 2654435761u >> (32 - HASH_BITS);
}

static void write_literals(const unsigned char *from, const unsigned char *to) {
    while (from < to) {
        size_t count = to - from < MAX_LITERALS ? to - from : MAX_LITERALS;
        putchar(count - 1);
        fwrite(from, 1, count, stdout);
        from += count;
    }
}

int main(void) {
    static const unsigned char *last[1 << HASH_BITS]; /* last position of each four-byte hash */
    size_t length;
    const unsigned char *at = (unsigned char *)read_input(&length);
    const unsigned char *end = at + length, *literals = at;
    while (end - at >= MIN_MATCH) {
        const unsigned char **slot = &last[hash(at)], *match = *slot;
        int count = 0;
        *slot = at;
        if (match != NULL && at - match <= MAX_DISTANCE) {
            while (count < MAX_MATCH && at + count < end && match[count] == at[count]) count++;
        }
        if (count < MIN_MATCH) {
            at++;
            continue;
        }
        int distance = at - match - 1;
        write_literals(literals, at);
        putchar(128 + count - MIN_MATCH);
        putchar(distance & 255);
        putchar(distance >> 8);
        literals = at += count;
    }
    write_literals(literals, end);
}
