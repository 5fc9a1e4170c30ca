/* Stands in for a daemon. The real program in /real answers the calls that only validate. */
#include <stdio.h>
#include <string.h>
#include <unistd.h>

int main(int count, char **arguments) {
  const char *slash = strrchr(arguments[0], '/');
  char real[256];
  snprintf(real, sizeof real, "/real/%s", slash ? slash + 1 : arguments[0]);

  for (int i = 1; i < count; i++) {
    const char *word = arguments[i];
    if (!strcmp(word, "--version") || !strcmp(word, "dump") || strstr(word, "=/dev/null/")) {
      execv(real, arguments);
      return 127;
    }
  }
  for (;;) pause();
}
