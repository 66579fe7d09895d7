//! orbits STEPS: runs an N-body simulation. Each line of the input is a body:
//! mass, x, y, x velocity and y velocity. Prints the positions after STEPS steps.
const std = @import("std");

const Body = struct { mass: f64, x: f64, y: f64, speed_x: f64, speed_y: f64 };

const time_step = 0.001;
const softening = 0.01;

fn pull(bodies: []Body) void {
    for (bodies) |*body| {
        var pull_x: f64 = 0;
        var pull_y: f64 = 0;
        for (bodies) |other| {
            const x = other.x - body.x;
            const y = other.y - body.y;
            const square = x * x + y * y + softening;
            const force = other.mass / (square * @sqrt(square));
            pull_x += x * force;
            pull_y += y * force;
        }
        body.speed_x += pull_x * time_step;
        body.speed_y += pull_y * time_step;
    }
}

const Words = std.mem.TokenIterator(u8, .any);

fn readNumber(words: *Words) !f64 {
    return std.fmt.parseFloat(f64, words.next() orelse return error.EndOfInput);
}

fn readBody(words: *Words) !Body {
    return .{
        .mass = try readNumber(words),
        .x = try readNumber(words),
        .y = try readNumber(words),
        .speed_x = try readNumber(words),
        .speed_y = try readNumber(words),
    };
}

pub fn main(init: std.process.Init) !void {
    const arena = init.arena.allocator();
    const args = try init.minimal.args.toSlice(arena);
    const steps = if (args.len == 2) std.fmt.parseInt(u32, args[1], 10) catch 0 else 0;
    if (steps == 0) {
        std.debug.print("usage: orbits STEPS\n", .{});
        std.process.exit(1);
    }
    var buffer: [4096]u8 = undefined;
    var stdin = std.Io.File.stdin().reader(init.io, &buffer);
    const input = try stdin.interface.allocRemaining(arena, .unlimited);
    var words = std.mem.tokenizeAny(u8, input, " \t\r\n");
    var bodies: std.ArrayList(Body) = .empty;
    while (readBody(&words)) |body| try bodies.append(arena, body) else |_| {}

    for (0..steps) |_| {
        pull(bodies.items);
        for (bodies.items) |*body| {
            body.x += body.speed_x * time_step;
            body.y += body.speed_y * time_step;
        }
    }
    var out: [4096]u8 = undefined;
    var stdout = std.Io.File.stdout().writer(init.io, &out);
    for (bodies.items) |body| try stdout.interface.print("{d:.6} {d:.6}\n", .{ body.x, body.y });
    try stdout.interface.flush();
}
