// Sorts the lines of every file in the working directory bytewise and prints the line
// counts. The manifest must enable files. A missing final newline is added.
#include <dirent.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

static int fail(const char *name) {
  perror(name);
  return 1;
}

static int by_bytes(const void *one, const void *other) {
  return strcmp(*(char *const *)one, *(char *const *)other);
}

static int sort_file(const char *name) {
  FILE *file = fopen(name, "r+");
  if (!file) return fail(name);
  char **lines = NULL, *line = NULL;
  size_t count = 0, room = 0, size = 0;
  while (getline(&line, &size, file) > 0) {
    if (count == room) {
      room = room ? 2 * room : 64;
      lines = realloc(lines, room * sizeof *lines);
      if (!lines) return fail(name);
    }
    line[strcspn(line, "\n")] = 0;
    lines[count++] = line;
    line = NULL;
    size = 0;
  }
  qsort(lines, count, sizeof *lines, by_bytes);
  rewind(file);
  for (size_t i = 0; i < count; i++) {
    fprintf(file, "%s\n", lines[i]);
    free(lines[i]);
  }
  free(line);
  free(lines);
  printf("%s %zu\n", name, count);
  return fclose(file) ? fail(name) : 0;
}

int main(void) {
  DIR *directory = opendir(".");
  if (!directory) return fail("working directory");
  for (struct dirent *entry; (entry = readdir(directory));) {
    if (entry->d_type == DT_REG && sort_file(entry->d_name)) return 1;
  }
  closedir(directory);
  return fflush(stdout) ? fail("standard output") : 0;
}
