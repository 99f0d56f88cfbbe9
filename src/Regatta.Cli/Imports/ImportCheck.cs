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
internal sealed class ImportCheck(EtcdReader etcd, RegattaClient client, string table)
{
    private const int ShownKeys = 5;
    private const int ShownLength = 80;

    /// <summary>Converts an etcd key-value pair to Regatta's type.</summary>
    public static TableKey Convert(KeyValue kv) => new()
    {
        Key = kv.Key,
        Value = kv.Value,
        CreateRevision = kv.CreateRevision,
        ModRevision = kv.ModRevision,
        Version = kv.Version,
        Lease = kv.Lease,
    };

    /// <summary>Compares the table with etcd at the table's newest revision: keys, values, revisions, versions and leases.</summary>
    /// <param name="most">The maximum number of keys to compare.</param>
    /// <returns>That revision, and the number of keys that were compared.</returns>
    /// <exception cref="CommandException">The table differs from etcd.</exception>
    public async Task<(long Revision, long Keys)> CompareAsync(long most, CancellationToken token)
    {
        ByteString all = ByteString.CopyFrom(0);
        TableRange request = new() { Table = ByteString.CopyFromUtf8(table), Key = all, RangeEnd = all, Linearizable = true };
        await using IAsyncEnumerator<TablePage> pages = client.Kv.IterateAsync(request, token).GetAsyncEnumerator(token);
        await pages.MoveNextAsync();
        long revision = (long)pages.Current.Header.Revision;
        if (await etcd.RevisionAsync(token) is var newest && newest < revision)
            throw Differs($"the table is at revision {revision}, but etcd only at {newest}");
        await using IAsyncEnumerator<TableKey> ours = KeysAsync(pages, token).GetAsyncEnumerator(token);
        long keys = 0;
        await foreach (KeyValue theirs in etcd.KeysAsync(revision, token).SelectMany(static page => page))
        {
            if (Difference(await ours.MoveNextAsync() ? ours.Current : null, Convert(theirs)) is { } difference)
                throw Differs($"at revision {revision}, {difference}");
            if (++keys == most)
                return (revision, keys);
        }

        return await ours.MoveNextAsync()
            ? throw Differs($"at revision {revision}, only the table has {Name(ours.Current.Key)}")
            : (revision, keys);
    }

    /// <summary>
    /// Looks for writes to etcd after a revision. Ignores deletions of keys whose lease has ended, because leases are expected to expire
    /// once their holders have disconnected from etcd.
    /// </summary>
    /// <returns>A description of the writes, or null if there were none.</returns>
    public async Task<string?> FindWritesAsync(long after, CancellationToken token)
    {
        long newest = await etcd.RevisionAsync(token);
        if (newest < after)
            throw Differs($"revision {after} was imported, but etcd is only at {newest}");
        (List<string> shown, long count) = ([], 0);
        await foreach (IReadOnlyList<Event> batch in etcd.ChangesAsync(after, newest, withPrevious: true, token))
        {
            IReadOnlyDictionary<long, long> alive = await etcd.TtlsAsync(batch.Select(LeaseOfDeleted), token);
            foreach (Event change in batch.Where(change => LeaseOfDeleted(change) is var lease && (lease == 0 || alive.ContainsKey(lease))))
            {
                if (++count <= ShownKeys)
                    shown.Add($"{(IsDelete(change) ? "delete" : "put")} of {Name(change.Kv.Key)} at revision {change.Kv.ModRevision}");
            }
        }

        return count == 0 ? null : string.Join(", ", shown) + (count > ShownKeys ? $", and {count - ShownKeys} more" : "");
    }

    private static bool IsDelete(Event change) => change.Type == Event.Types.EventType.Delete;

    private static long LeaseOfDeleted(Event change) => IsDelete(change) ? change.PrevKv?.Lease ?? 0 : 0;

    private static async IAsyncEnumerable<TableKey> KeysAsync(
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
    /// <param name="ours">The table's next pair, or null if the table has no more keys.</param>
    private static string? Difference(TableKey? ours, TableKey theirs) => ours?.Key.Span.SequenceCompareTo(theirs.Key.Span) switch
    {
        null or > 0 => $"only etcd has {Name(theirs.Key)}",
        < 0 => $"only the table has {Name(ours.Key)}",
        _ when ours.Equals(theirs) => null,
        _ when ours.Value != theirs.Value => $"{Name(ours.Key)} has a different value in etcd",
        _ => $"{Name(ours.Key)} has {Header(ours)} in the table, but {Header(theirs)} at etcd",
    };

    private static string Header(TableKey kv) =>
        $"create revision {kv.CreateRevision}, mod revision {kv.ModRevision}, version {kv.Version} and lease {kv.Lease:x}";

    private static string Name(ByteString key) => $"key \"{EscapedText.Shortened(key.Span, ShownLength)}\"";

    private CommandException Differs(string how) => new(
        ExitCode.Failed, $"table {table} is not a copy of this etcd: {how}",
        "check --from; if etcd was restored from a snapshot, run `regatta migrate start --restart`");
}
