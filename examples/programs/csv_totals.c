/* csv_totals GROUP VALUE: sums column VALUE of a CSV file, grouped by column
 * GROUP. Values are amounts with at most two decimals. */
#include <string.h>

#include "input.h"

struct row {
    const char *group;
    long long cents;
};

/* Parses and unquotes the field at *at; returns its terminator: ',', '\n' or 0. */
static char next_field(char **at, char **field) {
    char *from = *at, *to = *at;
    *field = to;
    if (*from == '"') {
        from++;
        while (*from != 0) {
            if (*from == '"' && *++from != '"') break;
            *to++ = *from++;
        }
    }
    while (*from != 0 && *from != ',' && *from != '\n') *to++ = *from++;
    char end = *from;
    if (end != ',' && to > *field && to[-1] == '\r') to--;
    *to = 0;
    *at = end == 0 ? from : from + 1;
    return end;
}

/* Returns whether `text` is an amount; *cents is its value. */
static int parse_amount(const char *text, long long *cents) {
    int is_negative = *text == '-', decimals = -1;
    text += is_negative;
    if (*text == 0) return 0;
    *cents = 0;
    for (; *text != 0; text++) {
        if (*text == '.' && decimals < 0) {
            decimals = 0;
        } else if (*text >= '0' && *text <= '9' && decimals < 2) {
            *cents = *cents * 10 + (*text - '0');
            decimals += decimals >= 0;
        } else {
            return 0;
        }
    }
    for (int missing = decimals < 0 ? 2 : 2 - decimals; missing > 0; missing--) *cents *= 10;
    if (is_negative) *cents = -*cents;
    return 1;
}

static int by_group(const void *one, const void *other) {
    return strcmp(((const struct row *)one)->group, ((const struct row *)other)->group);
}

static void print_field(const char *text) {
    if (text[0] != ' ' && strpbrk(text, ",\"\r\n") == NULL) {
        fputs(text, stdout);
        return;
    }
    putchar('"');
    for (; *text != 0; text++) {
        if (*text == '"') putchar('"');
        putchar(*text);
    }
    putchar('"');
}

static void fail(const char *what, const char *which) {
    fprintf(stderr, "%s: %s\n", what, which);
    exit(1);
}

int main(int argc, char **argv) {
    if (argc != 3) fail("usage", "csv_totals GROUP VALUE");
    size_t length;
    char *at = read_input(&length), *field, end;
    int group_column = -1, value_column = -1, column = 0;
    do {
        end = next_field(&at, &field);
        if (strcmp(field, argv[1]) == 0) group_column = column;
        if (strcmp(field, argv[2]) == 0) value_column = column;
        column++;
    } while (end == ',');
    if (group_column < 0) fail("no such column", argv[1]);
    if (value_column < 0) fail("no such column", argv[2]);

    struct row *rows = NULL;
    size_t used = 0, room = 0;
    for (;;) {
        while (*at == '\r' || *at == '\n') at++;
        if (*at == 0) break;
        struct row row = {"", 0};
        column = 0;
        do {
            end = next_field(&at, &field);
            if (column == group_column) row.group = field;
            if (column == value_column && !parse_amount(field, &row.cents)) {
                fail("not an amount", field);
            }
            column++;
        } while (end == ',');
        if (column <= group_column || column <= value_column) fail("too few fields", row.group);
        if (used == room) {
            room = room == 0 ? 1024 : room * 2;
            rows = realloc(rows, room * sizeof *rows);
            if (rows == NULL) abort();
        }
        rows[used++] = row;
    }
    qsort(rows, used, sizeof *rows, by_group);

    print_field(argv[1]);
    fputs(",count,", stdout);
    print_field(argv[2]);
    putchar('\n');
    for (size_t i = 0, count; i < used; i += count) {
        long long cents = 0;
        for (count = 0; i + count < used && by_group(&rows[i], &rows[i + count]) == 0; count++) {
            cents += rows[i + count].cents;
        }
        unsigned long long size = cents < 0 ? -(unsigned long long)cents : (unsigned long long)cents;
        print_field(rows[i].group);
        printf(",%zu,%s%llu.%02llu\n", count, cents < 0 ? "-" : "", size / 100, size % 100);
    }
}
