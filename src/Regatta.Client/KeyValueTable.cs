using System.Runtime.CompilerServices;
using Google.Protobuf;
using Regatta.Protocol.Mvcc;
using Regatta.Protocol.Sessions;
using Regatta.Protocol.V1;

namespace Regatta.Client;

/// <summary>Implements <c>IKeyValueTable</c> with the KV calls of a <c>RegattaClient</c>.</summary>
internal sealed class KeyValueTable(KeyValueCalls calls, string name) : IKeyValueTable
{
    private static readonly TimeSpan MinTtl = TimeSpan.FromSeconds(2);

    private readonly ByteString _tableName = ByteString.CopyFromUtf8(name);

    public string Name => name;

    public async Task<TableEntry?> GetAsync(string key, CancellationToken token)
    {
        RangeResponse response = await calls.RangeAsync(new RangeRequest { Table = _tableName, Key = KeyEncoding.Encode(key) }, token)
            .ConfigureAwait(false);
        return response.Kvs is [var pair] ? TableEntry.From(pair) : null;
    }

    public Task<TableListing> ListAsync(string prefix, CancellationToken token) => ListAsync(prefix, onPage: null, token);

    /// <param name="onPage">Called with each page before it is stored. It can throw to end the call.</param>
    public async Task<TableListing> ListAsync(string prefix, Action<RangeResponse>? onPage, CancellationToken token)
    {
        ArgumentNullException.ThrowIfNull(prefix);
        (ByteString start, ByteString rangeEnd) = KeyRanges.OfPrefix(prefix);
        RangeRequest request = new() { Table = _tableName, Key = start, RangeEnd = rangeEnd };
        List<TableEntry> entries = [];
        TablePosition position = default;
        await foreach (RangeResponse page in calls.IterateAsync(request, token).ConfigureAwait(false))
        {
            onPage?.Invoke(page);
            position = new TablePosition((long)page.Header.Revision, (long)page.Header.Epoch);
            entries.AddRange(page.Kvs.Select(TableEntry.From));
        }

        return new TableListing(Identify(position), entries);
    }

    public async Task<long> PutAsync(string key, ReadOnlyMemory<byte> value, TimeSpan? ttl, CancellationToken token)
    {
        PutRequest request = new() { Table = _tableName, Key = KeyEncoding.Encode(key), Value = ByteString.CopyFrom(value.Span) };
        if (ttl is { } lifetime)
        {
            ArgumentOutOfRangeException.ThrowIfLessThan(lifetime, MinTtl, nameof(ttl));
            request.TtlSeconds = (long)Math.Ceiling(lifetime.TotalSeconds);
        }

        PutResponse response = await calls.PutAsync(request, token).ConfigureAwait(false);
        return (long)response.Header.Revision;
    }

    public Task<WriteResult> TryPutAsync(string key, ReadOnlyMemory<byte> value, TableEntry? before, CancellationToken token) =>
        TryCommitAsync(new TableTransaction().IfUnchanged(key, before).Put(key, value), token);

    public async Task<WriteResult> DeleteAsync(string key, CancellationToken token)
    {
        DeleteRangeRequest request = new() { Table = _tableName, Key = KeyEncoding.Encode(key), Count = true };
        DeleteRangeResponse response = await calls.DeleteRangeAsync(request, token).ConfigureAwait(false);
        return new WriteResult(response.Deleted > 0, (long)response.Header.Revision);
    }

    public Task<WriteResult> TryDeleteAsync(TableEntry before, CancellationToken token)
    {
        ArgumentNullException.ThrowIfNull(before);
        ArgumentOutOfRangeException.ThrowIfNegativeOrZero(before.Revision);
        return TryCommitAsync(new TableTransaction().IfUnchanged(before.Key, before).Delete(before.Key), token);
    }

    public async Task<WriteResult> TryCommitAsync(TableTransaction transaction, CancellationToken token)
    {
        ArgumentNullException.ThrowIfNull(transaction);
        // A deployment that starts from nothing uses low revisions again, so such a revision alone does not identify a write.
        IEnumerable<TableEntry> ambiguous =
            transaction.ReadEntries.Where(static entry => entry.Revision is > 0 and < SeenTable.LowestBreak);
        TxnRequest request = new()
        {
            Table = _tableName,
            Compare = { transaction.Conditions.Select(ToCompare), ambiguous.Select(ToValueCompare) },
            Success = { transaction.Writes.Select(ToOperation) },
        };
        TxnResponse response = await calls.TxnAsync(request, token).ConfigureAwait(false);
        return new WriteResult(response.Succeeded, (long)response.Header.Revision);
    }

    public async IAsyncEnumerable<ChangeSet> WatchAsync(
        string prefix, TablePosition? after, [EnumeratorCancellation] CancellationToken token)
    {
        await foreach (ChangeSet changeSet in WatchWithProgressAsync(prefix, after, progressRequests: null, token).ConfigureAwait(false))
        {
            if (changeSet.Changes.Count > 0)
                yield return changeSet;
        }
    }

    /// <summary>Like <c>WatchAsync</c>, but an empty change set reports that all changes up to its revision were delivered.</summary>
    /// <param name="progressRequests">Each signal asks the node for such a report now.</param>
    public async IAsyncEnumerable<ChangeSet> WatchWithProgressAsync(
        string prefix, TablePosition? after, AsyncSignal? progressRequests, [EnumeratorCancellation] CancellationToken token)
    {
        ArgumentNullException.ThrowIfNull(prefix);
        (ByteString start, ByteString rangeEnd) = KeyRanges.OfPrefix(prefix);
        // The end of a large revision can come as a progress notification.
        CreateWatch request = new() { Table = _tableName, Key = start, RangeEnd = rangeEnd, Progress = true };
        if (after is { } position)
        {
            ArgumentOutOfRangeException.ThrowIfNegative(position.Revision, nameof(after));
            request.StartRevision = (ulong)position.Revision + 1;
            if (position.Epoch is { } epoch)
                request.Epoch = (ulong)epoch;
            if (position.HistoryId is { } history)
            {
                request.HistoryId = ByteString.CopyFrom(history.ToByteArray(bigEndian: true));
                request.Incarnation = (ulong)position.Incarnation;
            }
        }

        ChangeSetAssembler assembler = new();
        await foreach (WatchResponse message in calls.WatchAsync(request, progressRequests, token).ConfigureAwait(false))
        {
            foreach (ChangeSet changeSet in assembler.Add(message))
                yield return changeSet with { Position = Identify(changeSet.Position) };
        }
    }

    private static Compare ToValueCompare(TableEntry entry) => new()
    {
        Key = KeyEncoding.Encode(entry.Key),
        Target = Compare.Types.CompareTarget.Value,
        Result = Compare.Types.CompareResult.Equal,
        Value = UnsafeByteOperations.UnsafeWrap(entry.Value),
    };

    private static Compare ToCompare(KeyValuePair<string, long> condition) => new()
    {
        Key = KeyEncoding.Encode(condition.Key),
        Target = Compare.Types.CompareTarget.Mod,
        Result = Compare.Types.CompareResult.Equal,
        ModRevision = condition.Value,
    };

    private static RequestOp ToOperation(KeyValuePair<string, byte[]?> write)
    {
        ByteString key = KeyEncoding.Encode(write.Key);
        if (write.Value is null)
            return new RequestOp { RequestDeleteRange = new() { Key = key } };
        return new RequestOp { RequestPut = new() { Key = key, Value = UnsafeByteOperations.UnsafeWrap(write.Value) } };
    }

    /// <summary>Adds the identity of the table that the session has just seen.</summary>
    private TablePosition Identify(TablePosition position)
    {
        if (calls.FindSeenTable(_tableName) is not { } seen)
            return position;
        return position with { HistoryId = seen.History, Incarnation = seen.Number };
    }
}
