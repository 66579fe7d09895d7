/* Prints the word frequencies of the input in descending order. */
#include <string.h>

#include "input.h"

struct word {
    const char *text;
    size_t length;
    unsigned count;
};

static struct word *words;
static size_t room = 1024, used; /* room is a power of two */

/* Lowercases a word byte (letter, digit or non-ASCII); returns 0 for others. */
static unsigned char in_word(unsigned char byte) {
    if (byte >= 'A' && byte <= 'Z') return byte + 32;
    if (byte >= 'a' && byte <= 'z') return byte;
    return (byte >= '0' && byte <= '9') || byte >= 128 ? byte : 0;
}

static struct word *find(const char *text, size_t length) {
    unsigned hash = 2166136261u;
    for (size_t i = 0; i < length; i++) hash = (hash ^ (unsigned char)text[i]) * 16777619u;
    size_t at = hash & (room - 1);
    while (words[at].text != NULL &&
           (words[at].length != length || memcmp(words[at].text, text, length) != 0)) {
        at = (at + 1) & (room - 1);
    }
    return &words[at];
}

static void grow(void) {
    struct word *old = words, *end = words + room;
    room *= 2;
    words = calloc(room, sizeof *words);
    if (words == NULL) abort();
    for (struct word *word = old; word < end; word++) {
        if (word->text != NULL) *find(word->text, word->length) = *word;
    }
    free(old);
}

static int by_count(const void *one, const void *other) {
    const struct word *a = one, *b = other;
    if (a->count != b->count) return a->count < b->count ? 1 : -1;
    size_t shorter = a->length < b->length ? a->length : b->length;
    int order = memcmp(a->text, b->text, shorter);
    return order != 0 ? order : a->length < b->length ? -1 : 1;
}

int main(void) {
    size_t length;
    char *input = read_input(&length);
    words = calloc(room, sizeof *words);
    if (words == NULL) abort();
    for (size_t at = 0; at < length; at++) {
        size_t start = at;
        while (at < length && in_word(input[at])) {
            input[at] = in_word(input[at]);
            at++;
        }
        if (at == start) continue;
        struct word *word = find(input + start, at - start);
        if (word->text == NULL) {
            *word = (struct word){input + start, at - start, 0};
            used++;
        }
        word->count++;
        if (used * 2 > room) grow();
    }
    size_t kept = 0;
    for (size_t i = 0; i < room; i++) {
        if (words[i].text != NULL) words[kept++] = words[i];
    }
    qsort(words, kept, sizeof *words, by_count);
    for (size_t i = 0; i < kept; i++) {
        printf("%u %.*s\n", words[i].count, (int)words[i].length, words[i].text);
    }
}
