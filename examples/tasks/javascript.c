// Runs standard input as a JavaScript program (ES2020, QuickJS). Arguments are available
// as scriptArgs, and print() writes to standard output. Text after a line __END__ is not
// executed and is available as scriptInput. An uncaught exception ends the program with
// exit code 1.
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "quickjs.h"

static JSValue print(JSContext *context, JSValueConst self, int count,
                     JSValueConst *values) {
  (void)self;
  for (int i = 0; i < count; i++) {
    size_t length;
    const char *text = JS_ToCStringLen(context, &length, values[i]);
    if (!text) return JS_EXCEPTION;
    if (i) putchar(' ');
    fwrite(text, 1, length, stdout);
    JS_FreeCString(context, text);
  }
  putchar('\n');
  return JS_UNDEFINED;
}

static char *read_program(size_t *length) {
  size_t capacity = 1 << 16;
  char *program = malloc(capacity);
  *length = 0;
  while (program) {
    // Reserve one byte for the NUL terminator that JS_Eval requires.
    size_t got = fread(program + *length, 1, capacity - *length - 1, stdin);
    if (!got) break;
    *length += got;
    if (capacity - *length > 1) continue;
    capacity *= 2;
    program = realloc(program, capacity);
  }
  if (program) program[*length] = 0;
  return program;
}

// Returns the data after the program; terminates the program and updates its length.
static char *split_data(char *program, size_t *length) {
  static const char end[] = "\n__END__";
  for (char *at = program; (at = strstr(at, end)) != NULL; at++) {
    char *data = at + strlen(end);
    if (*data == '\r') data++;
    if (*data != '\n' && *data != 0) continue;
    at[1] = 0;
    *length = at + 1 - program;
    return *data ? data + 1 : data;
  }
  return program + *length;
}

static void report(JSContext *context) {
  JSValue exception = JS_GetException(context);
  const char *text = JS_ToCString(context, exception);
  fprintf(stderr, "%s\n", text ? text : "an exception without text");
}

int main(int count, char **arguments) {
  size_t length;
  char *program = read_program(&length);
  JSRuntime *runtime = JS_NewRuntime();
  JSContext *context = runtime ? JS_NewContext(runtime) : NULL;
  if (!program || !context) {
    fputs("no memory\n", stderr);
    return 2;
  }
  JSValue global = JS_GetGlobalObject(context);
  JSValue list = JS_NewArray(context);
  for (int i = 1; i < count; i++)
    JS_SetPropertyUint32(context, list, i - 1, JS_NewString(context, arguments[i]));
  JS_SetPropertyStr(context, global, "scriptArgs", list);
  const char *end = program + length;
  const char *data = split_data(program, &length);
  JS_SetPropertyStr(context, global, "scriptInput",
                    JS_NewStringLen(context, data, end - data));
  JS_SetPropertyStr(context, global, "print",
                    JS_NewCFunction(context, print, "print", 1));
  JSValue value =
      JS_Eval(context, program, length, "<task>", JS_EVAL_TYPE_GLOBAL);
  JSContext *job;
  int pending = JS_IsException(value) ? -1 : 1;
  while (pending > 0) pending = JS_ExecutePendingJob(runtime, &job);
  if (pending < 0) {
    report(context);
    return 1;
  }
  return fflush(stdout) ? 2 : 0;
}
