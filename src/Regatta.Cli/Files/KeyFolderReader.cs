using Google.Protobuf;
using Regatta.Cli.Running;
using Regatta.Client;
using Regatta.Protocol.V1;
using Regatta.Protocol.V1Ext;
using KeyValue = Regatta.Protocol.Mvcc.KeyValue;

namespace Regatta.Cli.Files;

/// <summary>Reads the keys of a folder at one revision, in key order, and holds only a few pages in memory. Use it once.</summary>
internal sealed class KeyFolderReader(CommandContext context, ClientOptions connection, KeyFolder folder, CancellationToken token)
    : IAsyncDisposable
{
    // The pages have a connection of their own, because a node can hold back other replies until an unread page is taken.
    private readonly RegattaClient _rangeStreamClient = new(connection);
    private readonly RegattaClient _client = new(connection);
    private IAsyncEnumerator<RangeResponse> _pages = NoPages;
    private ulong _streamRevision;
    private long _keysRead;

    public ulong Revision { get; private set; }

    /// <summary>The table's revision when it was opened, or when it was compared with its past.</summary>
    public ulong LatestRevision { get; private set; }

    /// <summary>
    /// The folder's keys that differ between <see cref="Revision"/> and <see cref="LatestRevision"/>, by their full names.
    /// </summary>
    public Dictionary<ByteString, Difference> DifferencesFromLatest { get; } = [];

    /// <summary>False if the folder is known to be empty.</summary>
    public bool MayHaveKeys { get; private set; }

    /// <summary>Thread-safe.</summary>
    public long KeysRead => Interlocked.Read(ref _keysRead);

    private static IAsyncEnumerator<RangeResponse> NoPages => AsyncEnumerable.Empty<RangeResponse>().GetAsyncEnumerator();

    /// <param name="template">Supplies the consistency options.</param>
    public async Task OpenAsync(RangeRequest template)
    {
        RangeRequest request = folder.CreateRangeRequest(template);
        _pages = new ReadAheadPages(
            streamToken => _rangeStreamClient.Kv.IterateAsync(request, streamToken), context.TemporaryDirectory, context.Clock, token);
        await _pages.MoveNextAsync();
        Revision = LatestRevision = _streamRevision = _pages.Current.Header.Revision;
        MayHaveKeys = _pages.Current.Kvs.Count > 0;
    }

    /// <summary>Goes back to an earlier revision. Keys that have or had a lease keep their current state.</summary>
    /// <returns>The number of such keys in the whole table.</returns>
    public async Task<ulong> RewindToRevisionAsync(ulong revision)
    {
        List<CompareResponse> comparison =
            await _client.History.CompareAsync(new PastState { Table = folder.Table, Revision = revision }, token).ToListAsync(token);
        (Revision, LatestRevision) = (revision, comparison[0].Header.Revision);
        foreach (Difference difference in comparison.SelectMany(static page => page.Differences))
        {
            ByteString key = (difference.Now ?? difference.Then).Key;
            if (Contains(key))
                DifferencesFromLatest[key] = difference;
        }
        MayHaveKeys = _pages.Current.More || _pages.Current.Kvs.Any(pair => !DifferencesFromLatest.ContainsKey(pair.Key))
            || DifferencesFromLatest.Values.Any(static difference => difference.Then is not null);
        return comparison[0].Skipped;
    }

    /// <summary>Goes forward to a later revision, which the table has reached.</summary>
    public void AdvanceToRevision(ulong revision) => Revision = LatestRevision = Math.Max(LatestRevision, revision);

    /// <summary>Reads all keys, with their full names.</summary>
    public async IAsyncEnumerable<KeyValue> ReadAsync()
    {
        Queue<KeyValuePair<ByteString, KeyValue?>> overlay = new(await ReadOverlayAsync());
        do
        {
            foreach (KeyValue stored in _pages.Current.Kvs)
            {
                bool isReplaced = false;
                while (overlay.TryPeek(out var next) && KeyDiff.KeyComparer.Compare(next.Key, stored.Key) <= 0)
                {
                    isReplaced = next.Key == stored.Key;
                    if (overlay.Dequeue().Value is { } pair)
                        yield return pair;
                }
                if (!isReplaced)
                    yield return stored;
            }
            Interlocked.Add(ref _keysRead, _pages.Current.Kvs.Count);
        }
        while (await _pages.MoveNextAsync());
        foreach (KeyValue pair in overlay.Select(static entry => entry.Value).OfType<KeyValue>())
            yield return pair;
    }

    /// <summary>Ends the stream of keys, for a caller that needs only <see cref="DifferencesFromLatest"/>.</summary>
    public async Task CloseStreamAsync()
    {
        await _pages.DisposeAsync();
        _pages = NoPages;
    }

    public async ValueTask DisposeAsync()
    {
        await _pages.DisposeAsync();
        _rangeStreamClient.Dispose();
        _client.Dispose();
    }

    public override string ToString() => $"{folder} at revision {Revision}";

    private bool Contains(ByteString key) => key.Span.StartsWith(folder.Prefix.Span);

    /// <summary>Returns the records that replace those of the pages. Null stands for a key that does not exist.</summary>
    private async Task<SortedDictionary<ByteString, KeyValue?>> ReadOverlayAsync()
    {
        SortedDictionary<ByteString, KeyValue?> overlay = new(KeyDiff.KeyComparer);
        if (LatestRevision > _streamRevision)
        {
            // Watch the whole table. A watch on just the folder might get no events, and would have to wait for a progress notification.
            KeyFolder table = folder with { Prefix = ByteString.Empty };
            await foreach (WatchResponse message in _client.Kv.WatchAsync(table.CreateWatchAfter(_streamRevision), token))
            {
                foreach (WatchEvent change in message.Events.Where(e => (ulong)e.Kv.ModRevision <= LatestRevision && Contains(e.Kv.Key)))
                    overlay[change.Kv.Key] = change.Type == WatchEvent.Types.Type.Put ? change.Kv : null;
                if (message.Header.Revision >= LatestRevision && !message.More)
                    break;
            }
        }
        foreach ((ByteString key, Difference difference) in DifferencesFromLatest)
            overlay[key] = difference.Then;
        return overlay;
    }
}
