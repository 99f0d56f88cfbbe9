using Google.Protobuf;
using Grpc.Core;
using Regatta.Protocol.V1;

namespace Regatta.Client;

/// <summary>
/// Looks in a table's history for puts that were sent in one call and got no reply. If they were applied, sending them again would undo
/// what other clients have written or deleted since.
/// </summary>
/// <param name="puts">At least one, and at most one for each key.</param>
internal sealed class UnansweredPuts(RegattaClient client, ByteString table, IReadOnlyList<PutRecord> puts)
{
    private static readonly TimeSpan WatchTimeout = TimeSpan.FromSeconds(30);

    /// <param name="sentAfter">A revision that the table had before the call was sent, or 0 if none is known.</param>
    /// <exception cref="RegattaException">The history cannot be read, or it does not tell.</exception>
    public async Task<bool> WereAppliedAsync(long sentAfter)
    {
        PutRecord first = puts[0];
        RangeRequest read = new() { Table = table, Key = first.Key, KeysOnly = true, Consistency = Consistency.Global };
        long latest = (long)(await client.Kv.RangeAsync(read, CancellationToken.None).ConfigureAwait(false)).Header.Revision;
        // The call is atomic, so one key shows each revision that can be its own.
        foreach (WatchEvent change in await ReadChangesAsync(first.Key, ByteString.Empty, sentAfter, latest).ConfigureAwait(false))
        {
            if (!Matches(change, first) || !await HasAllPutsAsync((long)change.Kv.ModRevision).ConfigureAwait(false))
                continue;
            if (sentAfter == 0)
                throw new RegattaException(FailureKind.Refused, StatusCode.Aborted, "an earlier run may have written the same records");
            return true;
        }

        return false;
    }

    private static bool Matches(WatchEvent change, PutRecord put) =>
        change.Type == WatchEvent.Types.Type.Put && change.Kv.Value == put.Value;

    private async Task<bool> HasAllPutsAsync(long revision)
    {
        if (puts.Count == 1)
            return true;
        ByteString[] keys = [.. puts.Select(static put => put.Key)];
        Array.Sort(keys, static (left, right) => left.Span.SequenceCompareTo(right.Span));
        ByteString end = ByteString.CopyFrom([.. keys[^1].Span, 0]);
        List<WatchEvent> changes = await ReadChangesAsync(keys[0], end, revision - 1, revision).ConfigureAwait(false);
        ILookup<ByteString, WatchEvent> byKey = changes.ToLookup(static change => change.Kv.Key);
        return puts.All(put => byKey[put.Key].Any(change => Matches(change, put)));
    }

    /// <summary>Returns the changes with <c>after &lt; revision &lt;= through</c>.</summary>
    private async Task<List<WatchEvent>> ReadChangesAsync(ByteString key, ByteString end, long after, long through)
    {
        List<WatchEvent> changes = [];
        if (through <= after)
            return changes;
        CreateWatch watch = new() { Table = table, Key = key, RangeEnd = end, StartRevision = (ulong)after + 1, Progress = true };
        AsyncSignal progressRequests = new();
        progressRequests.Set();
        using CancellationTokenSource limit = new(WatchTimeout, client.Clock);
        try
        {
            await foreach (WatchResponse message in client.Kv.WatchAsync(watch, progressRequests, limit.Token).ConfigureAwait(false))
            {
                changes.AddRange(message.Events.Where(change => (long)change.Kv.ModRevision <= through));
                long completeRevision = (long)message.Header.Revision - (message.More ? 1 : 0);
                if (completeRevision >= through)
                    return changes;
            }
        }
        catch (OperationCanceledException)
        {
            // The limit has passed.
        }

        throw new RegattaException(FailureKind.TimedOut, StatusCode.DeadlineExceeded, "the table's history did not arrive in time");
    }
}
