using Google.Protobuf;

namespace Regatta.Cli.Files;

/// <summary>A key that differs between two states. A null value means that the key does not exist in that state.</summary>
/// <param name="Key">Relative to its <see cref="KeyFolder"/>.</param>
internal sealed record KeyDiff(ByteString Key, ByteString? OldValue, ByteString? NewValue)
{
    public static Comparer<ByteString> KeyComparer { get; } =
        Comparer<ByteString>.Create(static (left, right) => left.Span.SequenceCompareTo(right.Span));

    public ChangeKind Kind
    {
        get
        {
            if (OldValue is null)
                return ChangeKind.Create;
            if (NewValue is null)
                return ChangeKind.Delete;
            return ChangeKind.Update;
        }
    }

    /// <summary>The changes that turn one state into the other, in key order.</summary>
    public static KeyDiff[] Diff(Dictionary<ByteString, ByteString> from, Dictionary<ByteString, ByteString> to, bool prune) =>
    [
        .. (prune ? to.Keys.Union(from.Keys) : to.Keys)
            .Select(key => new KeyDiff(key, from.GetValueOrDefault(key), to.GetValueOrDefault(key)))
            .Where(static change => change.OldValue != change.NewValue)
            .OrderBy(static change => change.Key, KeyComparer),
    ];
}

internal enum ChangeKind
{
    Create,
    Update,
    Delete,
}
