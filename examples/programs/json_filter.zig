//! json_filter FIELD VALUE: prints the JSON Lines records of the input whose
//! FIELD is the string VALUE, or a number, true, false or null with that spelling.
const std = @import("std");

fn is(found: std.json.Value, value: []const u8) bool {
    const text = switch (found) {
        .string, .number_string => |text| text,
        .bool => |truth| if (truth) "true" else "false",
        .null => "null",
        else => return false,
    };
    return std.mem.eql(u8, text, value);
}

pub fn main(init: std.process.Init) !void {
    const args = try init.minimal.args.toSlice(init.arena.allocator());
    if (args.len != 3) {
        std.debug.print("usage: json_filter FIELD VALUE\n", .{});
        std.process.exit(1);
    }
    var buffer: [4096]u8 = undefined;
    var stdin = std.Io.File.stdin().reader(init.io, &buffer);
    const input = try stdin.interface.allocRemaining(init.arena.allocator(), .unlimited);
    var out: [4096]u8 = undefined;
    var stdout = std.Io.File.stdout().writer(init.io, &out);

    var parsing: std.heap.ArenaAllocator = .init(init.gpa);
    var lines = std.mem.splitScalar(u8, input, '\n');
    var number: usize = 1;
    while (lines.next()) |ended| : (number += 1) {
        const line = std.mem.trimEnd(u8, ended, "\r");
        if (line.len == 0) continue;
        _ = parsing.reset(.retain_capacity);
        const json = std.json.parseFromSliceLeaky(std.json.Value, parsing.allocator(), line, .{
            .duplicate_field_behavior = .use_last,
            .parse_numbers = false,
        }) catch .null;
        if (json != .object) {
            try stdout.interface.flush();
            std.debug.print("line {d}: not a JSON object\n", .{number});
            std.process.exit(1);
        }
        const found = json.object.get(args[1]) orelse continue;
        if (is(found, args[2])) try stdout.interface.print("{s}\n", .{line});
    }
    try stdout.interface.flush();
}
