using System.IO.Hashing;
using Google.Protobuf;
using Regatta.Protocol.Peer;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Catalogue;

namespace Regatta.Server.Releases.Steps;

/// <summary>
/// The result of comparing a new release with earlier releases that failed, that is, were aborted or rolled back. Its messages can quote
/// values from the table.
/// </summary>
/// <param name="Keys">The keys that would get the same value as in a failed release.</param>
/// <param name="ReadThen">The key ranges that clients in the first ring were reading when those failed releases started.</param>
/// <param name="Overlapped">
/// A message about the latest failed release that shares a change with the new one, or null if there is none.
/// </param>
/// <param name="Repeated">A message about the latest failed release that the new one repeats in full, or null if there is none.</param>
internal sealed record FailedChanges(IReadOnlySet<ByteString> Keys, IReadOnlyList<ReadRange> ReadThen, string? Overlapped, string? Repeated)
{
    public static ChangeHashes Hash(IEnumerable<ValueChange> changes)
    {
        ChangeHashes hashes = new();
        foreach (ValueChange change in changes)
            hashes.Values[Hash(change.Key)] = Hash(change.NewValue());
        return hashes;
    }

    /// <summary>Finds the changes of a new release that were also part of an earlier, failed release.</summary>
    /// <param name="decision">The release state that was read from <paramref name="table"/>.</param>
    public static FailedChanges Compare(StagedView table, Decision decision, IReadOnlyList<ValueChange> changes)
    {
        ILookup<(ulong, ulong), ByteString> proposed =
            changes.ToLookup(static change => (Hash(change.Key), Hash(change.NewValue())), static change => change.Key);
        // Ignore hotfixed keys, because a new release cannot change them. If a failed release changed A and B, and B now has a hotfix, then
        // repeating the change to A counts as repeating the whole release.
        HashSet<ulong> hotfixed = [.. decision.HotfixedKeys().Select(Hash)];
        HashSet<ByteString> keys = [];
        List<ReadRange> readThen = [];
        (string? overlapped, string? repeated) = (null, null);
        foreach (FailedRelease failure in decision.Failures)
        {
            ChangeHashes hashes = table.ReadHashes(failure.Id);
            (ulong, ulong)[] failed =
                [.. hashes.Values.Where(one => !hotfixed.Contains(one.Key)).Select(static one => (one.Key, one.Value))];
            if (!failed.Any(proposed.Contains))
                continue;
            keys.UnionWith(failed.SelectMany(change => proposed[change]));
            readThen.AddRange(hashes.ReadRanges);
            overlapped = $"release {failure.Id} {failure.Ending}";
            if (failed.All(proposed.Contains))
                repeated = overlapped;
        }

        return new FailedChanges(keys, readThen, overlapped, repeated);
    }

    private static ulong Hash(ByteString? bytes) => bytes is null ? 0 : XxHash3.HashToUInt64(bytes.Span);
}
