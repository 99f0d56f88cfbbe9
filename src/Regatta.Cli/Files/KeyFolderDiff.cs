using System.Runtime.CompilerServices;
using Google.Protobuf;
using Regatta.Protocol.V1Ext;
using KeyValue = Regatta.Protocol.Mvcc.KeyValue;

namespace Regatta.Cli.Files;

/// <summary>Finds the changes between two states of a folder, in key order, without holding either state in memory.</summary>
internal static class KeyFolderDiff
{
    /// <summary>Compares two sequences that are sorted by their full keys. A key with a lease counts as absent.</summary>
    public static async IAsyncEnumerable<KeyDiff> DiffSortedKeysAsync(
        KeyFolder folder, IAsyncEnumerable<KeyValue> from, IAsyncEnumerable<KeyValue> to, [EnumeratorCancellation] CancellationToken token)
    {
        await using IAsyncEnumerator<KeyValue> left = from.GetAsyncEnumerator(token);
        await using IAsyncEnumerator<KeyValue> right = to.GetAsyncEnumerator(token);
        (bool hasLeft, bool hasRight) = (await left.MoveNextAsync(), await right.MoveNextAsync());
        while (hasLeft || hasRight)
        {
            int order = (hasLeft, hasRight) switch
            {
                (false, _) => 1,
                (_, false) => -1,
                _ => KeyDiff.KeyComparer.Compare(left.Current.Key, right.Current.Key),
            };
            if (DiffPair(folder, order <= 0 ? left.Current : null, order >= 0 ? right.Current : null) is { } change)
                yield return change;
            if (order <= 0)
                hasLeft = await left.MoveNextAsync();
            if (order >= 0)
                hasRight = await right.MoveNextAsync();
        }
    }

    /// <summary>
    /// Compares two revisions of one table without reading its other keys. Requires <c>from.LatestRevision == to.LatestRevision</c>.
    /// </summary>
    public static IEnumerable<KeyDiff> DiffRevisions(KeyFolder folder, KeyFolderReader from, KeyFolderReader to)
    {
        foreach (ByteString key in from.DifferencesFromLatest.Keys.Union(to.DifferencesFromLatest.Keys).Order(KeyDiff.KeyComparer))
        {
            (Difference? first, Difference? second) =
                (from.DifferencesFromLatest.GetValueOrDefault(key), to.DifferencesFromLatest.GetValueOrDefault(key));
            KeyValue? latest = (first ?? second)!.Now;
            if (DiffPair(folder, first is null ? latest : first.Then, second is null ? latest : second.Then) is { } change)
                yield return change;
        }
    }

    private static KeyDiff? DiffPair(KeyFolder folder, KeyValue? from, KeyValue? to)
    {
        (ByteString? before, ByteString? after) = (from is { Lease: 0 } ? from.Value : null, to is { Lease: 0 } ? to.Value : null);
        return before == after ? null : new KeyDiff(folder.RelativeKey((from ?? to)!.Key), before, after);
    }
}
