/* Shared by the C programs: reads all of standard input into one buffer. */
#include <stdio.h>
#include <stdlib.h>

/* Returns the NUL-terminated input and its length. */
static char *read_input(size_t *length) {
    size_t room = 1 << 16, count = 0, taken;
    char *input = malloc(room + 1);
    while (input != NULL && (taken = fread(input + count, 1, room - count, stdin)) > 0) {
        count += taken;
        if (count == room) input = realloc(input, (room *= 2) + 1);
    }
    if (input == NULL) {
        fputs("out of memory\n", stderr);
        exit(1);
    }
    input[count] = 0;
    *length = count;
    return input;
}
