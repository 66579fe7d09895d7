// sha256.c with phase markers and a log line on standard error, which appear in the trace.
#define REPORT(...) fprintf(stderr, __VA_ARGS__)
#include "sha256.c"
