using Google.Protobuf;
using Regatta.Client;
using Regatta.Protocol.V1;
using Regatta.Protocol.V1Ext;
using KeyValue = Regatta.Protocol.Mvcc.KeyValue;

namespace Regatta.Cli.Files;

/// <summary>Reads the keys of a folder at one revision, in key order, and holds only one page of them. Use it once.</summary>
internal sealed class FolderReader(ClientOptions connection, KeyFolder folder, CancellationToken token) : IAsyncDisposable
{
    // The pages have a connection of their own, because a node can hold back other replies until an unread page is taken.
    private readonly RegattaClient _streaming = new(connection);
    private readonly RegattaClient _client = new(connection);
    private IAsyncEnumerator<RangeResponse> _pages = AsyncEnumerable.Empty<RangeResponse>().GetAsyncEnumerator();
    private ulong _streamed;
    private long _count;

    public ulong Revision { get; private set; }

    /// <summary>The table's revision when it was opened, or when it was compared with its past.</summary>
    public ulong Latest { get; private set; }

    /// <summary>The folder's keys that differ between <see cref="Revision"/> and <see cref="Latest"/>, by their full names.</summary>
    public Dictionary<ByteString, Difference> Differences { get; } = [];

    /// <summary>False if the folder is known to be empty.</summary>
    public bool HasKeys { get; private set; }

    /// <summary>The number of keys read so far. Thread-safe.</summary>
    public long Count => Interlocked.Read(ref _count);

    /// <param name="read">Supplies the consistency options.</param>
    public async Task OpenAsync(RangeRequest read)
    {
        _pages = _streaming.Kv.IterateAsync(folder.Request(read), token).GetAsyncEnumerator(token);
        await _pages.MoveNextAsync();
        Revision = Latest = _streamed = _pages.Current.Header.Revision;
        HasKeys = _pages.Current.Kvs.Count > 0;
    }

    /// <summary>Goes back to an earlier revision. Keys that have or had a lease keep their current state.</summary>
    /// <returns>The number of such keys in the whole table.</returns>
    public async Task<ulong> RewindAsync(ulong revision)
    {
        List<CompareResponse> comparison =
            await _client.History.CompareAsync(new PastState { Table = folder.Table, Revision = revision }, token).ToListAsync(token);
        (Revision, Latest) = (revision, comparison[0].Header.Revision);
        foreach (Difference difference in comparison.SelectMany(static page => page.Differences))
        {
            if ((difference.Now ?? difference.Then).Key is var key && Contains(key))
                Differences[key] = difference;
        }
        HasKeys = _pages.Current.More || _pages.Current.Kvs.Any(pair => !Differences.ContainsKey(pair.Key))
            || Differences.Values.Any(static difference => difference.Then is not null);
        return comparison[0].Skipped;
    }

    /// <summary>Goes forward to a later revision, which the table has reached.</summary>
    public void Advance(ulong revision) => Revision = Latest = Math.Max(Latest, revision);

    /// <summary>Reads all keys, with their full names.</summary>
    public async IAsyncEnumerable<KeyValue> ReadAsync()
    {
        Queue<KeyValuePair<ByteString, KeyValue?>> overlay = new(await ReadOverlayAsync());
        do
        {
            foreach (KeyValue stored in _pages.Current.Kvs)
            {
                bool isReplaced = false;
                while (overlay.TryPeek(out var next) && Change.KeyOrder.Compare(next.Key, stored.Key) <= 0)
                {
                    isReplaced = next.Key == stored.Key;
                    if (overlay.Dequeue().Value is { } pair)
                        yield return pair;
                }
                if (!isReplaced)
                    yield return stored;
            }
            Interlocked.Add(ref _count, _pages.Current.Kvs.Count);
        }
        while (await _pages.MoveNextAsync());
        foreach (KeyValue pair in overlay.Select(static entry => entry.Value).OfType<KeyValue>())
            yield return pair;
    }

    public async ValueTask DisposeAsync()
    {
        await _pages.DisposeAsync();
        _streaming.Dispose();
        _client.Dispose();
    }

    public override string ToString() => $"{folder} at revision {Revision}";

    private bool Contains(ByteString key) => key.Span.StartsWith(folder.Prefix.Span);

    /// <summary>Returns the records that replace those of the pages. Null stands for a key that does not exist.</summary>
    private async Task<SortedDictionary<ByteString, KeyValue?>> ReadOverlayAsync()
    {
        SortedDictionary<ByteString, KeyValue?> overlay = new(Change.KeyOrder);
        if (Latest > _streamed)
        {
            // Watch the whole table. A watch on just the folder might get no events, and would have to wait for a progress notification.
            KeyFolder table = folder with { Prefix = ByteString.Empty };
            await foreach (WatchResponse message in _client.Kv.WatchAsync(table.WatchAfter(_streamed), token))
            {
                foreach (WatchEvent change in message.Events.Where(e => (ulong)e.Kv.ModRevision <= Latest && Contains(e.Kv.Key)))
                    overlay[change.Kv.Key] = change.Type == WatchEvent.Types.Type.Put ? change.Kv : null;
                if (message.Header.Revision >= Latest && !message.More)
                    break;
            }
        }
        foreach ((ByteString key, Difference difference) in Differences)
            overlay[key] = difference.Then;
        return overlay;
    }
}
