using System.Runtime.CompilerServices;
using Google.Protobuf;
using Regatta.Protocol.V1Ext;
using KeyValue = Regatta.Protocol.Mvcc.KeyValue;

namespace Regatta.Cli.Files;

/// <summary>Finds the changes between two states of a folder, in key order, without holding either state in memory.</summary>
internal static class FolderComparison
{
    /// <summary>Compares two sequences that are sorted by their full keys. A key with a lease counts as absent.</summary>
    public static async IAsyncEnumerable<Change> MergeAsync(
        KeyFolder folder, IAsyncEnumerable<KeyValue> from, IAsyncEnumerable<KeyValue> to, [EnumeratorCancellation] CancellationToken token)
    {
        await using IAsyncEnumerator<KeyValue> left = from.GetAsyncEnumerator(token);
        await using IAsyncEnumerator<KeyValue> right = to.GetAsyncEnumerator(token);
        (bool hasLeft, bool hasRight) = (await left.MoveNextAsync(), await right.MoveNextAsync());
        while (hasLeft || hasRight)
        {
            int order = !hasLeft ? 1 : !hasRight ? -1 : Change.KeyOrder.Compare(left.Current.Key, right.Current.Key);
            if (Between(folder, order <= 0 ? left.Current : null, order >= 0 ? right.Current : null) is { } change)
                yield return change;
            if (order <= 0)
                hasLeft = await left.MoveNextAsync();
            if (order >= 0)
                hasRight = await right.MoveNextAsync();
        }
    }

    /// <summary>Compares two revisions of one table without reading its other keys. Requires <c>from.Latest == to.Latest</c>.</summary>
    public static IEnumerable<Change> OfRevisions(KeyFolder folder, FolderReader from, FolderReader to)
    {
        foreach (ByteString key in from.Differences.Keys.Union(to.Differences.Keys).Order(Change.KeyOrder))
        {
            (Difference? first, Difference? second) = (from.Differences.GetValueOrDefault(key), to.Differences.GetValueOrDefault(key));
            KeyValue? latest = (first ?? second)!.Now;
            if (Between(folder, first is null ? latest : first.Then, second is null ? latest : second.Then) is { } change)
                yield return change;
        }
    }

    private static Change? Between(KeyFolder folder, KeyValue? from, KeyValue? to)
    {
        (ByteString? before, ByteString? after) = (from is { Lease: 0 } ? from.Value : null, to is { Lease: 0 } ? to.Value : null);
        return before == after ? null : new Change(folder.RelativeKey((from ?? to)!.Key), before, after);
    }
}
