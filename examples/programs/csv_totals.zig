//! csv_totals GROUP VALUE: sums column VALUE of a CSV file, grouped by column
//! GROUP. Values are amounts with at most two decimals.
const std = @import("std");

const Total = struct { count: u64 = 0, cents: i64 = 0 };

/// Reads the fields of a CSV file in place.
const Rows = struct {
    text: []u8,
    at: usize = 0,
    is_row_over: bool = false,

    /// Skips empty rows and returns whether another row follows.
    fn next(rows: *Rows) bool {
        while (rows.at < rows.text.len and std.mem.findScalar(u8, "\r\n", rows.text[rows.at]) != null) rows.at += 1;
        rows.is_row_over = false;
        return rows.at < rows.text.len;
    }

    /// Returns the row's next field, without quotes; null after the last.
    fn field(rows: *Rows) ?[]const u8 {
        if (rows.is_row_over) return null;
        const text = rows.text;
        const start = rows.at;
        var from = start;
        var to = start;
        if (from < text.len and text[from] == '"') {
            from += 1;
            while (from < text.len) : (from += 1) {
                if (text[from] == '"') {
                    from += 1;
                    if (from == text.len or text[from] != '"') break;
                }
                text[to] = text[from];
                to += 1;
            }
        }
        while (from < text.len and text[from] != ',' and text[from] != '\n') : (from += 1) {
            text[to] = text[from];
            to += 1;
        }
        rows.is_row_over = from == text.len or text[from] == '\n';
        rows.at = from + 1;
        if (rows.is_row_over and to > start and text[to - 1] == '\r') to -= 1;
        return text[start..to];
    }
};

fn parseAmount(text: []const u8) ?i64 {
    const point = std.mem.findScalar(u8, text, '.') orelse text.len;
    const decimals = text[@min(point + 1, text.len)..];
    var digits: [24]u8 = undefined;
    if (decimals.len > 2 or std.mem.startsWith(u8, text, "+")) return null;
    const padding = "00"[decimals.len..];
    const all = std.fmt.bufPrint(&digits, "{s}{s}{s}", .{ text[0..point], decimals, padding }) catch return null;
    return std.fmt.parseInt(i64, all, 10) catch null;
}

fn printField(writer: *std.Io.Writer, text: []const u8) !void {
    if (!std.mem.startsWith(u8, text, " ") and std.mem.findAny(u8, text, ",\"\r\n") == null) {
        return writer.writeAll(text);
    }
    try writer.writeByte('"');
    for (text) |byte| {
        if (byte == '"') try writer.writeByte('"');
        try writer.writeByte(byte);
    }
    try writer.writeByte('"');
}

fn fail(what: []const u8, which: []const u8) noreturn {
    std.debug.print("{s}: {s}\n", .{ what, which });
    std.process.exit(1);
}

fn isBefore(_: void, a: []const u8, b: []const u8) bool {
    return std.mem.lessThan(u8, a, b);
}

pub fn main(init: std.process.Init) !void {
    const arena = init.arena.allocator();
    const args = try init.minimal.args.toSlice(arena);
    if (args.len != 3) fail("usage", "csv_totals GROUP VALUE");
    var buffer: [4096]u8 = undefined;
    var stdin = std.Io.File.stdin().reader(init.io, &buffer);
    var rows: Rows = .{ .text = try stdin.interface.allocRemaining(arena, .unlimited) };

    var group: ?usize = null;
    var value: ?usize = null;
    var column: usize = 0;
    if (rows.next()) while (rows.field()) |name| : (column += 1) {
        if (std.mem.eql(u8, name, args[1])) group = column;
        if (std.mem.eql(u8, name, args[2])) value = column;
    };
    if (group == null) fail("no such column", args[1]);
    if (value == null) fail("no such column", args[2]);

    var totals: std.StringArrayHashMapUnmanaged(Total) = .empty;
    while (rows.next()) {
        var name: []const u8 = "";
        var cents: i64 = 0;
        column = 0;
        while (rows.field()) |field| : (column += 1) {
            if (column == group) name = field;
            if (column == value) cents = parseAmount(field) orelse fail("not an amount", field);
        }
        if (column <= @max(group.?, value.?)) fail("too few fields", name);
        const entry = try totals.getOrPutValue(arena, name, .{});
        entry.value_ptr.count += 1;
        entry.value_ptr.cents += cents;
    }
    const names = try arena.dupe([]const u8, totals.keys());
    std.mem.sortUnstable([]const u8, names, {}, isBefore);

    var out: [4096]u8 = undefined;
    var stdout = std.Io.File.stdout().writer(init.io, &out);
    const writer = &stdout.interface;
    try printField(writer, args[1]);
    try writer.writeAll(",count,");
    try printField(writer, args[2]);
    try writer.writeByte('\n');
    for (names) |name| {
        const total = totals.get(name).?;
        const size = @abs(total.cents);
        try printField(writer, name);
        const sign = if (total.cents < 0) "-" else "";
        try writer.print(",{d},{s}{d}.{d:0>2}\n", .{ total.count, sign, size / 100, size % 100 });
    }
    try writer.flush();
}
