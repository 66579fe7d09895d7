/* orbits STEPS: runs an N-body simulation. Each line of the input is a body:
 * mass, x, y, x velocity and y velocity. Prints the positions after STEPS steps. */
#include <math.h>

#include <stdio.h>
#include <stdlib.h>

struct body {
    double mass, x, y, speed_x, speed_y;
};

static const double STEP = 0.001, SOFTENING = 0.01;

static void pull(struct body *bodies, size_t count) {
    for (size_t i = 0; i < count; i++) {
        double pull_x = 0, pull_y = 0;
        for (size_t j = 0; j < count; j++) {
            double x = bodies[j].x - bodies[i].x, y = bodies[j].y - bodies[i].y;
            double square = x * x + y * y + SOFTENING;
            double force = bodies[j].mass / (square * sqrt(square));
            pull_x += x * force;
            pull_y += y * force;
        }
        bodies[i].speed_x += pull_x * STEP;
        bodies[i].speed_y += pull_y * STEP;
    }
}

int main(int argc, char **argv) {
    size_t count = 0, room = 64;
    struct body *bodies = malloc(room * sizeof *bodies), new;
    int steps = argc == 2 ? atoi(argv[1]) : 0;
    if (steps <= 0) {
        fputs("usage: orbits STEPS\n", stderr);
        return 1;
    }
    while (scanf("%lf%lf%lf%lf%lf", &new.mass, &new.x, &new.y, &new.speed_x, &new.speed_y) == 5) {
        if (count == room) bodies = realloc(bodies, (room *= 2) * sizeof *bodies);
        if (bodies == NULL) abort();
        bodies[count++] = new;
    }
    for (int step = 0; step < steps; step++) {
        pull(bodies, count);
        for (size_t i = 0; i < count; i++) {
            bodies[i].x += bodies[i].speed_x * STEP;
            bodies[i].y += bodies[i].speed_y * STEP;
        }
    }
    for (size_t i = 0; i < count; i++) printf("%.6f %.6f\n", bodies[i].x, bodies[i].y);
}
