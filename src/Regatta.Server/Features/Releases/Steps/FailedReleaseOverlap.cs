using System.IO.Hashing;
using Google.Protobuf;
using Regatta.Protocol.Peer;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Features.Releases.Records;

namespace Regatta.Server.Features.Releases.Steps;

/// <summary>What a new release shares with aborted or rolled back ones. Its messages can quote values from the table.</summary>
/// <param name="Keys">The keys that would get the same value as in a failed release.</param>
/// <param name="ReadRangesAtFailure">The key ranges that clients in the first ring were reading when those failed releases started.</param>
/// <param name="OverlapMessage">Describes the latest failed release that shares a change with the new one, if any.</param>
/// <param name="RepeatMessage">Describes the latest failed release that the new one repeats in full, if any.</param>
internal sealed record FailedReleaseOverlap(
    IReadOnlySet<ByteString> Keys, IReadOnlyList<ReadRange> ReadRangesAtFailure, string? OverlapMessage, string? RepeatMessage)
{
    public static ChangeHashes Hash(IEnumerable<ValueChange> changes)
    {
        ChangeHashes hashes = new();
        foreach (ValueChange change in changes)
            hashes.Values[Hash(change.Key)] = Hash(change.NewValue());
        return hashes;
    }

    public static FailedReleaseOverlap Compare(StagedView table, Decision decision, IReadOnlyList<ValueChange> changes)
    {
        ILookup<(ulong, ulong), ByteString> proposed =
            changes.ToLookup(static change => (Hash(change.Key), Hash(change.NewValue())), static change => change.Key);
        // Ignore hotfixed keys, because a new release cannot change them. If a failed release changed A and B, and B now has a hotfix, then
        // repeating the change to A counts as repeating the whole release.
        HashSet<ulong> hotfixed = [.. decision.HotfixedKeys().Select(Hash)];
        HashSet<ByteString> keys = [];
        List<ReadRange> readRanges = [];
        (string? overlapped, string? repeated) = (null, null);
        foreach (FailedRelease failure in decision.Failures)
        {
            ChangeHashes hashes = table.ReadHashes(failure.Id);
            (ulong, ulong)[] failed =
                [.. hashes.Values.Where(entry => !hotfixed.Contains(entry.Key)).Select(static entry => (entry.Key, entry.Value))];
            if (!failed.Any(proposed.Contains))
                continue;
            keys.UnionWith(failed.SelectMany(change => proposed[change]));
            readRanges.AddRange(hashes.ReadRanges);
            overlapped = $"release {decision.NameOf(failure.Id, withMessage: true)} {failure.Ending}";
            if (failed.All(proposed.Contains))
                repeated = overlapped;
        }

        return new FailedReleaseOverlap(keys, readRanges, overlapped, repeated);
    }

    private static ulong Hash(ByteString? bytes) => bytes is null ? 0 : XxHash3.HashToUInt64(bytes.Span);
}
