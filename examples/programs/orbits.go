// orbits STEPS: runs an N-body simulation. Each line of the input is a body:
// mass, x, y, x velocity and y velocity. Prints the positions after STEPS steps.
package main

import (
	"bufio"
	"fmt"
	"math"
	"os"
	"strconv"
)

type body struct{ mass, x, y, speedX, speedY float64 }

const (
	step      = 0.001
	softening = 0.01
)

func pull(bodies []body) {
	for i := range bodies {
		pullX, pullY := 0.0, 0.0
		for _, other := range bodies {
			x, y := other.x-bodies[i].x, other.y-bodies[i].y
			square := x*x + y*y + softening
			force := other.mass / (square * math.Sqrt(square))
			pullX += x * force
			pullY += y * force
		}
		bodies[i].speedX += pullX * step
		bodies[i].speedY += pullY * step
	}
}

func main() {
	steps := 0
	if len(os.Args) == 2 {
		steps, _ = strconv.Atoi(os.Args[1])
	}
	if steps <= 0 {
		fmt.Fprintln(os.Stderr, "usage: orbits STEPS")
		os.Exit(1)
	}
	var bodies []body
	input := bufio.NewReader(os.Stdin)
	for {
		var each body
		_, err := fmt.Fscan(input, &each.mass, &each.x, &each.y, &each.speedX, &each.speedY)
		if err != nil {
			break
		}
		bodies = append(bodies, each)
	}
	for range steps {
		pull(bodies)
		for i := range bodies {
			bodies[i].x += bodies[i].speedX * step
			bodies[i].y += bodies[i].speedY * step
		}
	}
	for _, each := range bodies {
		fmt.Printf("%.6f %.6f\n", each.x, each.y)
	}
}
