using Google.Protobuf;
using Regatta.Cli.Input;
using Regatta.Cli.Output;
using Regatta.Cli.Running;
using Regatta.Protocol.V1;

namespace Regatta.Cli.Files;

/// <summary>The keys under one prefix of a table, which correspond to the files of a directory.</summary>
/// <param name="Prefix">The key prefix. It is empty or ends with a slash.</param>
internal sealed record KeyFolder(ByteString Table, ByteString Prefix)
{
    private const int MaxKeyDisplayLength = 200;

    public KeySelection KeyRange => KeySelection.Prefix(Prefix);

    public ByteString FullKey(ByteString relative) => UnsafeByteOperations.UnsafeWrap((byte[])[.. Prefix.Span, .. relative.Span]);

    public ByteString RelativeKey(ByteString full) => UnsafeByteOperations.UnsafeWrap(full.Memory[Prefix.Length..]);

    public string FormatKey(ByteString relative) => ByteEscaping.EscapeAndTruncate(FullKey(relative).Span, MaxKeyDisplayLength);

    /// <summary>Creates the error for an empty folder, so that a command with a mistyped prefix does not silently succeed.</summary>
    public CommandException NoKeysError(string verb) =>
        new(ExitCode.NotFound, $"{this} has no keys to {verb}", "check --prefix and --table");

    public RangeRequest CreateRangeRequest(RangeRequest template) =>
        new(template) { Table = Table, Key = KeyRange.Key, RangeEnd = KeyRange.RangeEnd };

    public CreateWatch CreateWatchAfter(ulong revision) =>
        new() { Table = Table, Key = KeyRange.Key, RangeEnd = KeyRange.RangeEnd, StartRevision = revision + 1, Progress = true };

    public override string ToString() =>
        (Prefix.IsEmpty ? "" : $"{ByteEscaping.Escape(Prefix.Span)} in ") + $"table {ByteEscaping.Escape(Table.Span)}";
}
