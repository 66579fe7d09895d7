//! orbits STEPS: runs an N-body simulation. Each line of the input is a body:
//! mass, x, y, x velocity and y velocity. Prints the positions after STEPS steps.
use std::io::{self, Read};
use std::process::exit;

struct Body {
    mass: f64,
    x: f64,
    y: f64,
    speed_x: f64,
    speed_y: f64,
}

const STEP: f64 = 0.001;
const SOFTENING: f64 = 0.01;

fn pull(bodies: &mut [Body]) {
    for i in 0..bodies.len() {
        let (mut pull_x, mut pull_y) = (0.0, 0.0);
        for other in bodies.iter() {
            let (x, y) = (other.x - bodies[i].x, other.y - bodies[i].y);
            let square = x * x + y * y + SOFTENING;
            let force = other.mass / (square * square.sqrt());
            pull_x += x * force;
            pull_y += y * force;
        }
        bodies[i].speed_x += pull_x * STEP;
        bodies[i].speed_y += pull_y * STEP;
    }
}

fn main() -> io::Result<()> {
    let steps = std::env::args().nth(1).and_then(|text| text.parse().ok());
    let Some(steps @ 1..) = steps else {
        eprintln!("usage: orbits STEPS");
        exit(1)
    };
    let mut input = String::new();
    io::stdin().read_to_string(&mut input)?;
    let numbers: Vec<f64> = input.split_whitespace().map_while(|word| word.parse().ok()).collect();
    let mut bodies: Vec<Body> = numbers
        .chunks_exact(5)
        .map(|of| Body { mass: of[0], x: of[1], y: of[2], speed_x: of[3], speed_y: of[4] })
        .collect();
    for _ in 0..steps {
        pull(&mut bodies);
        for body in &mut bodies {
            body.x += body.speed_x * STEP;
            body.y += body.speed_y * STEP;
        }
    }
    for body in bodies {
        println!("{:.6} {:.6}", body.x, body.y);
    }
    Ok(())
}
