using System.IO.Hashing;
using Google.Protobuf;
using Regatta.Protocol.Peer;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Catalogue;

namespace Regatta.Server.Releases.Steps;

/// <summary>What some changes have in common with the releases that were aborted or rolled back. Texts may quote values.</summary>
/// <param name="Keys">The keys that get the same value as in such a release.</param>
/// <param name="ReadThen">What the first ring was reading when those releases started.</param>
/// <param name="Overlapped">How the latest release with one of these changes ended; null: there is none.</param>
/// <param name="Repeated">How the latest release ended of which they repeat every change; null: there is none.</param>
internal sealed record FailedChanges(IReadOnlySet<ByteString> Keys, IReadOnlyList<ReadRange> ReadThen, string? Overlapped, string? Repeated)
{
    public static ChangeHashes Hash(IEnumerable<ValueChange> changes)
    {
        ChangeHashes hashes = new();
        foreach (ValueChange change in changes)
            hashes.Values[Hash(change.Key)] = Hash(change.NewValue());
        return hashes;
    }

    /// <param name="decision">The one in <paramref name="table"/>.</param>
    public static FailedChanges Compare(StagedView table, Decision decision, IReadOnlyList<ValueChange> changes)
    {
        ILookup<(ulong, ulong), ByteString> proposed =
            changes.ToLookup(static change => (Hash(change.Key), Hash(change.NewValue())), static change => change.Key);
        // A retry lacks the keys that were hotfixed since, and is still a retry.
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
