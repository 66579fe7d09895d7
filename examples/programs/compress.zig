//! Compresses the input. README.md describes the format.
const std = @import("std");

const max_literals = 128;
const min_match = 4;
const max_match = 131;
const max_distance = 1 << 16;
const hash_bits = 15;

fn hash(bytes: *const [4]u8) usize {
    return std.mem.readInt(u32, bytes, .little) *% 2654435761 >> (32 - hash_bits);
}

fn writeLiterals(writer: *std.Io.Writer, literals: []const u8) !void {
    var rest = literals;
    while (rest.len > 0) {
        const run = rest[0..@min(rest.len, max_literals)];
        try writer.writeByte(@intCast(run.len - 1));
        try writer.writeAll(run);
        rest = rest[run.len..];
    }
}

pub fn main(init: std.process.Init) !void {
    var buffer: [4096]u8 = undefined;
    var stdin = std.Io.File.stdin().reader(init.io, &buffer);
    const input = try stdin.interface.allocRemaining(init.arena.allocator(), .unlimited);
    var out: [4096]u8 = undefined;
    var stdout = std.Io.File.stdout().writer(init.io, &out);
    const writer = &stdout.interface;

    var last: [1 << hash_bits]?u32 = @splat(null); // last position of each four-byte hash
    var at: usize = 0;
    var literals: usize = 0;
    while (input.len - at >= min_match) {
        const slot = &last[hash(input[at..][0..4])];
        const seen = slot.*;
        slot.* = @intCast(at);
        var count: usize = 0;
        if (seen) |match| if (at - match <= max_distance) {
            const most = @min(max_match, input.len - at);
            while (count < most and input[match + count] == input[at + count]) count += 1;
        };
        if (count < min_match) {
            at += 1;
            continue;
        }
        try writeLiterals(writer, input[literals..at]);
        try writer.writeByte(@intCast(128 + count - min_match));
        try writer.writeInt(u16, @intCast(at - seen.? - 1), .little);
        at += count;
        literals = at;
    }
    try writeLiterals(writer, input[literals..]);
    try writer.flush();
}
