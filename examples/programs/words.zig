//! Prints the word frequencies of the input in descending order.
const std = @import("std");

const Word = struct {
    text: []const u8,
    count: u32,

    fn isBefore(_: void, a: Word, b: Word) bool {
        if (a.count != b.count) return a.count > b.count;
        return std.mem.lessThan(u8, a.text, b.text);
    }
};

/// Word bytes are letters, digits and non-ASCII bytes.
fn isInWord(byte: u8) bool {
    return std.ascii.isAlphanumeric(byte) or !std.ascii.isAscii(byte);
}

pub fn main(init: std.process.Init) !void {
    const arena = init.arena.allocator();
    var buffer: [4096]u8 = undefined;
    var stdin = std.Io.File.stdin().reader(init.io, &buffer);
    const input = try stdin.interface.allocRemaining(arena, .unlimited);
    for (input) |*byte| byte.* = std.ascii.toLower(byte.*);

    var counts: std.StringHashMapUnmanaged(u32) = .empty;
    var at: usize = 0;
    while (at < input.len) : (at += 1) {
        const start = at;
        while (at < input.len and isInWord(input[at])) at += 1;
        if (at == start) continue;
        const entry = try counts.getOrPutValue(arena, input[start..at], 0);
        entry.value_ptr.* += 1;
    }
    var words: std.ArrayList(Word) = .empty;
    var entries = counts.iterator();
    while (entries.next()) |entry| {
        try words.append(arena, .{ .text = entry.key_ptr.*, .count = entry.value_ptr.* });
    }
    std.mem.sortUnstable(Word, words.items, {}, Word.isBefore);

    var out: [4096]u8 = undefined;
    var stdout = std.Io.File.stdout().writer(init.io, &out);
    for (words.items) |word| try stdout.interface.print("{d} {s}\n", .{ word.count, word.text });
    try stdout.interface.flush();
}
