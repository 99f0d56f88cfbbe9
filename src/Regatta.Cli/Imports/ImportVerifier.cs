using System.Runtime.CompilerServices;
using Google.Protobuf;
using Regatta.Cli.Output;
using Regatta.Cli.Running;
using Regatta.Client;
using Regatta.Protocol.Etcd;
using TableKey = Regatta.Protocol.Mvcc.KeyValue;
using TablePage = Regatta.Protocol.V1.RangeResponse;
using TableRange = Regatta.Protocol.V1.RangeRequest;

namespace Regatta.Cli.Imports;

/// <summary>Verifies an import by comparing the Regatta table with the etcd cluster. It writes to neither.</summary>
internal sealed class ImportVerifier(EtcdReader etcd, RegattaClient client, string table)
{
    private const int MaxDisplayKeys = 5;
    private const int MaxDisplayLength = 80;

    public static TableKey ToTableKey(KeyValue kv) => new()
    {
        Key = kv.Key,
        Value = kv.Value,
        CreateRevision = kv.CreateRevision,
        ModRevision = kv.ModRevision,
        Version = kv.Version,
        Lease = kv.Lease,
    };

    /// <summary>Compares the table with etcd at the table's newest revision: keys, values, revisions, versions and leases.</summary>
    /// <returns>That revision, and the number of keys that were compared.</returns>
    /// <exception cref="CommandException">The table differs from etcd.</exception>
    public async Task<(long Revision, long Keys)> CompareAsync(long maxKeys, CancellationToken token)
    {
        ByteString zeroKey = ByteString.CopyFrom(0);
        TableRange request = new() { Table = ByteString.CopyFromUtf8(table), Key = zeroKey, RangeEnd = zeroKey, Linearizable = true };
        await using IAsyncEnumerator<TablePage> pages = client.Kv.IterateAsync(request, token).GetAsyncEnumerator(token);
        await pages.MoveNextAsync();
        long revision = (long)pages.Current.Header.Revision;
        long etcdRevision = await etcd.GetRevisionAsync(token);
        if (etcdRevision < revision)
            throw MismatchError($"the table is at revision {revision}, but etcd only at {etcdRevision}");
        await using IAsyncEnumerator<TableKey> tableKeys = ReadKeysAsync(pages, token).GetAsyncEnumerator(token);
        long keyCount = 0;
        await foreach (KeyValue etcdKv in etcd.ReadKeysAsync(revision, token).SelectMany(static page => page))
        {
            bool hasTableKey = await tableKeys.MoveNextAsync();
            if (DescribeDifference(hasTableKey ? tableKeys.Current : null, ToTableKey(etcdKv)) is { } difference)
                throw MismatchError($"at revision {revision}, {difference}");
            if (++keyCount == maxKeys)
                return (revision, keyCount);
        }

        if (await tableKeys.MoveNextAsync())
            throw MismatchError($"at revision {revision}, only the table has {FormatKey(tableKeys.Current.Key)}");
        return (revision, keyCount);
    }

    /// <summary>
    /// Looks for writes to etcd after a revision. Ignores deletions of keys whose lease has ended, because leases are expected to expire
    /// once their holders have disconnected from etcd.
    /// </summary>
    /// <returns>A description of the writes, or null if there were none.</returns>
    public async Task<string?> FindEtcdWritesAfterAsync(long after, CancellationToken token)
    {
        long etcdRevision = await etcd.GetRevisionAsync(token);
        if (etcdRevision < after)
            throw MismatchError($"revision {after} was imported, but etcd is only at {etcdRevision}");
        (List<string> examples, long count) = ([], 0);
        await foreach (IReadOnlyList<Event> batch in etcd.ReadChangesAsync(after, etcdRevision, prevKv: true, token))
        {
            IReadOnlyDictionary<long, long> liveLeases = await etcd.GetLeaseTtlsAsync(batch.Select(GetDeletedKeyLease), token);
            foreach (Event change in batch)
            {
                long lease = GetDeletedKeyLease(change);
                bool isLeaseExpiry = lease != 0 && !liveLeases.ContainsKey(lease);
                if (isLeaseExpiry)
                    continue;
                if (++count <= MaxDisplayKeys)
                    examples.Add(
                        $"{(IsDelete(change) ? "delete" : "put")} of {FormatKey(change.Kv.Key)} at revision {change.Kv.ModRevision}");
            }
        }

        if (count == 0)
            return null;
        return string.Join(", ", examples) + (count > MaxDisplayKeys ? $", and {count - MaxDisplayKeys} more" : "");
    }

    private static bool IsDelete(Event change) => change.Type == Event.Types.EventType.Delete;

    private static long GetDeletedKeyLease(Event change) => IsDelete(change) ? change.PrevKv?.Lease ?? 0 : 0;

    private static async IAsyncEnumerable<TableKey> ReadKeysAsync(
        IAsyncEnumerator<TablePage> pages, [EnumeratorCancellation] CancellationToken token)
    {
        do
        {
            token.ThrowIfCancellationRequested();
            foreach (TableKey key in pages.Current.Kvs)
                yield return key;
        }
        while (await pages.MoveNextAsync());
    }

    /// <summary>Describes how the table's next key-value pair differs from etcd's, or returns null if they are equal.</summary>
    /// <param name="tableKv">The table's next pair, or null if the table has no more keys.</param>
    private static string? DescribeDifference(TableKey? tableKv, TableKey etcdKv) =>
        tableKv?.Key.Span.SequenceCompareTo(etcdKv.Key.Span) switch
        {
            null or > 0 => $"only etcd has {FormatKey(etcdKv.Key)}",
            < 0 => $"only the table has {FormatKey(tableKv.Key)}",
            _ when tableKv.Equals(etcdKv) => null,
            _ when tableKv.Value != etcdKv.Value => $"{FormatKey(tableKv.Key)} has a different value in etcd",
            _ => $"{FormatKey(tableKv.Key)} has {FormatMetadata(tableKv)} in the table, but {FormatMetadata(etcdKv)} at etcd",
        };

    private static string FormatMetadata(TableKey kv) =>
        $"create revision {kv.CreateRevision}, mod revision {kv.ModRevision}, version {kv.Version} and lease {kv.Lease:x}";

    private static string FormatKey(ByteString key) => $"key \"{ByteEscaping.EscapeAndTruncate(key.Span, MaxDisplayLength)}\"";

    private CommandException MismatchError(string detail) => new(
        ExitCode.Failed, $"table {table} is not a copy of this etcd: {detail}",
        "check --from; if etcd was restored from a snapshot, run `regatta migrate start --restart`");
}
