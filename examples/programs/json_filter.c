/* json_filter FIELD VALUE: prints the JSON Lines records of the input whose
 * FIELD is the string VALUE, or a number, true, false or null with that spelling. */
#include <string.h>

#include "input.h"

static char *scratch; /* large enough for the longest string */

/* The functions below return a pointer past the value, or NULL on invalid JSON. */

static char *skip_blanks(char *at) {
    while (*at == ' ' || *at == '\t' || *at == '\r') at++;
    return at;
}

static char *read_unit(char *at, unsigned *unit) {
    *unit = 0;
    for (int i = 0; i < 4; i++, at++) {
        const char *digits = "0123456789abcdef0123456789ABCDEF";
        const char *digit = *at == 0 ? NULL : strchr(digits, *at);
        if (digit == NULL) return NULL;
        *unit = *unit * 16 + (digit - digits) % 16;
    }
    return at;
}

static char *read_escape(char *at, char **text) {
    unsigned code, low;
    const char *short_forms = "\"\"\\\\//b\bf\fn\nr\rt\t";
    for (const char *form = short_forms; *form != 0; form += 2) {
        if (*at != form[0]) continue;
        *(*text)++ = form[1];
        return at + 1;
    }
    if (*at != 'u' || (at = read_unit(at + 1, &code)) == NULL) return NULL;
    if (code >= 0xD800 && code < 0xDC00 && at[0] == '\\' && at[1] == 'u') {
        char *after = read_unit(at + 2, &low);
        if (after != NULL && low >= 0xDC00 && low < 0xE000) {
            code = 0x10000 + ((code - 0xD800) << 10) + (low - 0xDC00);
            at = after;
        }
    }
    if (code >= 0xD800 && code < 0xE000) code = 0xFFFD; /* lone surrogate */
    char *to = *text;
    if (code < 0x80) {
        *to++ = code;
    } else {
        if (code < 0x800) {
            *to++ = 0xC0 | code >> 6;
        } else {
            if (code < 0x10000) {
                *to++ = 0xE0 | code >> 12;
            } else {
                *to++ = 0xF0 | code >> 18;
                *to++ = 0x80 | (code >> 12 & 0x3F);
            }
            *to++ = 0x80 | (code >> 6 & 0x3F);
        }
        *to++ = 0x80 | (code & 0x3F);
    }
    *text = to;
    return at;
}

/* Stores the decoded string in `scratch`. */
static char *read_string(char *at) {
    char *text = scratch;
    if (*at++ != '"') return NULL;
    while (*at != '"') {
        if ((unsigned char)*at < ' ') return NULL;
        if (*at != '\\') {
            *text++ = *at++;
        } else if ((at = read_escape(at + 1, &text)) == NULL) {
            return NULL;
        }
    }
    *text = 0;
    return at + 1;
}

static char *skip_digits(char *at) {
    char *start = at;
    while (*at >= '0' && *at <= '9') at++;
    return at == start ? NULL : at;
}

static char *skip_number(char *at) {
    at += *at == '-';
    at = *at == '0' ? at + 1 : skip_digits(at);
    if (at != NULL && *at == '.') at = skip_digits(at + 1);
    if (at != NULL && (*at == 'e' || *at == 'E')) {
        at += 1 + (at[1] == '-' || at[1] == '+');
        at = skip_digits(at);
    }
    return at;
}

static char *skip_value(char *at) {
    static const char *const words[] = {"true", "false", "null"};
    if (*at == '"') return read_string(at);
    if (*at == '{' || *at == '[') {
        char end = *at == '{' ? '}' : ']';
        at = skip_blanks(at + 1);
        if (*at == end) return at + 1;
        for (;; at = skip_blanks(at + 1)) {
            if (end == '}') {
                at = read_string(at);
                if (at == NULL || *(at = skip_blanks(at)) != ':') return NULL;
                at = skip_blanks(at + 1);
            }
            at = skip_value(at);
            if (at == NULL) return NULL;
            at = skip_blanks(at);
            if (*at == end) return at + 1;
            if (*at != ',') return NULL;
        }
    }
    for (int i = 0; i < 3; i++) {
        size_t length = strlen(words[i]);
        if (strncmp(at, words[i], length) == 0) return at + length;
    }
    return skip_number(at);
}

/* Returns whether the object in `line` has the field; -1 if it is not an object. */
static int has(char *line, const char *field, const char *value) {
    int found = 0;
    char *at = skip_blanks(line);
    if (*at != '{') return -1;
    char *after = skip_value(at);
    if (after == NULL || *skip_blanks(after) != 0) return -1;
    at = skip_blanks(at + 1);
    while (*at == '"') {
        at = skip_blanks(read_string(at));
        int is_field = strcmp(scratch, field) == 0;
        at = skip_blanks(at + 1);
        after = skip_value(at);
        if (is_field && *at == '"') {
            found = strcmp(scratch, value) == 0;
        } else if (is_field) {
            size_t length = after - at;
            found = strlen(value) == length && memcmp(at, value, length) == 0;
        }
        at = skip_blanks(after);
        if (*at == ',') at = skip_blanks(at + 1);
    }
    return found;
}

int main(int argc, char **argv) {
    size_t length, number = 0;
    if (argc != 3) {
        fputs("usage: json_filter FIELD VALUE\n", stderr);
        return 1;
    }
    char *line = read_input(&length), *end = line + length, *after;
    scratch = malloc(length + 1);
    if (scratch == NULL) abort();
    for (; line < end; line = after + 1) {
        after = memchr(line, '\n', end - line);
        if (after == NULL) after = end;
        *after = 0;
        if (after > line && after[-1] == '\r') after[-1] = 0;
        number++;
        if (*line == 0) continue;
        int found = has(line, argv[1], argv[2]);
        if (found < 0) {
            fflush(stdout);
            fprintf(stderr, "line %zu: not a JSON object\n", number);
            return 1;
        }
        if (found) puts(line);
    }
}
