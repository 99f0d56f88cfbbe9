using Google.Protobuf;

namespace Regatta.Cli.Files;

/// <summary>A key that differs between two states. A null value means that the key does not exist in that state.</summary>
/// <param name="Key">Relative to its <see cref="KeyFolder"/>.</param>
internal sealed record Change(ByteString Key, ByteString? Old, ByteString? New)
{
    public static Comparer<ByteString> KeyOrder { get; } =
        Comparer<ByteString>.Create(static (left, right) => left.Span.SequenceCompareTo(right.Span));

    public ChangeKind Kind => Old is null ? ChangeKind.Create : New is null ? ChangeKind.Delete : ChangeKind.Update;

    /// <summary>The changes that turn one state into the other, in key order.</summary>
    /// <param name="prune">Whether to delete the keys that <paramref name="to"/> lacks.</param>
    public static Change[] Between(Dictionary<ByteString, ByteString> from, Dictionary<ByteString, ByteString> to, bool prune) =>
    [
        .. (prune ? to.Keys.Union(from.Keys) : to.Keys)
            .Select(key => new Change(key, from.GetValueOrDefault(key), to.GetValueOrDefault(key)))
            .Where(static change => change.Old != change.New)
            .OrderBy(static change => change.Key, KeyOrder),
    ];
}

internal enum ChangeKind
{
    Create,
    Update,
    Delete,
}
