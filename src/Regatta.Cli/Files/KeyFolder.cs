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
    private const int ShownKeyLength = 200;

    public KeySelection Keys => KeySelection.Prefix(Prefix);

    public ByteString FullKey(ByteString relative) => UnsafeByteOperations.UnsafeWrap((byte[])[.. Prefix.Span, .. relative.Span]);

    public ByteString RelativeKey(ByteString full) => UnsafeByteOperations.UnsafeWrap(full.Memory[Prefix.Length..]);

    /// <summary>The full key, for an error message.</summary>
    public string Describe(ByteString relative) => EscapedText.Shortened(FullKey(relative).Span, ShownKeyLength);

    /// <summary>Creates the error for an empty folder, so that a command with a mistyped prefix does not silently succeed.</summary>
    public CommandException HasNoKeys(string verb) => new(ExitCode.NotFound, $"{this} has no keys to {verb}", "check --prefix and --table");

    /// <summary>Returns a request for all keys, with the consistency options of the template.</summary>
    public RangeRequest Request(RangeRequest template) => new(template) { Table = Table, Key = Keys.Key, RangeEnd = Keys.RangeEnd };

    public CreateWatch WatchAfter(ulong revision) =>
        new() { Table = Table, Key = Keys.Key, RangeEnd = Keys.RangeEnd, StartRevision = revision + 1, Progress = true };

    public override string ToString() =>
        (Prefix.IsEmpty ? "" : $"{EscapedText.Of(Prefix.Span)} in ") + $"table {EscapedText.Of(Table.Span)}";
}
