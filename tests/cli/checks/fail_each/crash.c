#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
int main(int argc, char **argv) {
    if (argv[1][0] == 'c') { BUG; }
    errno = ENOMEM;
    perror("runtime error: double free avoided after Segmentation fault");
    perror("malloc()");
    return 1;
}
