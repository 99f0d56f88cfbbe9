using Google.Protobuf;
using Regatta.Client;
using Regatta.Protocol.Mvcc;
using Regatta.Protocol.V1;
using Regatta.Protocol.V1Ext;

namespace Regatta.Cli.Files;

/// <summary>The keys and values under one key prefix (a folder) at one revision.</summary>
/// <param name="Pairs">The key-value pairs, indexed by the key without the folder's prefix.</param>
internal sealed record FolderState(KeyFolder Folder, ulong Revision, Dictionary<ByteString, KeyValue> Pairs)
{
    public static Task<FolderState> ReadAsync(RegattaClient client, KeyFolder folder, Consistency consistency, CancellationToken token) =>
        ReadAsync(client, folder, new RangeRequest { Consistency = consistency }, token);

    /// <summary>Reads all keys under the folder's prefix.</summary>
    /// <param name="read">A template for the request, which supplies the consistency options. Its table and key range are ignored.</param>
    public static async Task<FolderState> ReadAsync(RegattaClient client, KeyFolder folder, RangeRequest read, CancellationToken token)
    {
        RangeRequest request = new(read) { Table = folder.Table, Key = folder.Keys.Key, RangeEnd = folder.Keys.RangeEnd };
        List<RangeResponse> pages = await client.Kv.IterateAsync(request, token).ToListAsync(token);
        return new FolderState(
            folder, pages[0].Header.Revision, pages.SelectMany(static page => page.Kvs).ToDictionary(pair => folder.RelativeKey(pair.Key)));
    }

    /// <summary>
    /// Reconstructs the folder's state at an earlier revision from the changelog. Skips keys that are leased now or were leased then,
    /// leaving them in their current state. Requires read access to the whole table.
    /// </summary>
    /// <returns>The earlier state, and the number of skipped keys in the whole table, not just in the folder.</returns>
    public static async Task<(FolderState State, ulong Skipped)> ReadPastAsync(
        RegattaClient client, KeyFolder folder, ulong revision, CancellationToken token)
    {
        FolderState state = await ReadAsync(client, folder, Consistency.Site, token);
        List<CompareResponse> pages =
            await client.History.CompareAsync(new PastState { Table = folder.Table, Revision = revision }, token).ToListAsync(token);
        // The table might have changed between the two calls. The differences are relative to the revision that CompareAsync saw, so
        // advance the state to that revision first.
        if (pages[0].Header.Revision > state.Revision)
            await state.ReplayAsync(client, pages[0].Header.Revision, token);
        foreach (Difference difference in pages.SelectMany(static page => page.Differences))
            state.Set((difference.Now ?? difference.Then).Key, difference.Then);
        return (state with { Revision = revision }, pages[0].Skipped);
    }

    /// <summary>
    /// Returns the values of the keys that have no lease. Leased keys belong to running programs, not to the configuration.
    /// </summary>
    public Dictionary<ByteString, ByteString> UnleasedValues() =>
        Pairs.Where(static pair => pair.Value.Lease == 0).ToDictionary(static pair => pair.Key, static pair => pair.Value.Value);

    /// <summary>Returns the key's mod revision, or 0 if the key does not exist.</summary>
    public long ModRevision(ByteString key) => Pairs.GetValueOrDefault(key)?.ModRevision ?? 0;

    public override string ToString() => $"{Folder} at revision {Revision}";

    private async Task ReplayAsync(RegattaClient client, ulong last, CancellationToken token)
    {
        // Watch the whole table, so that its events tell us when we have reached the last revision. A watch on just the folder might get no
        // events, and would have to wait for a progress notification.
        KeyFolder table = Folder with { Prefix = ByteString.Empty };
        await foreach (WatchResponse message in client.Kv.WatchAsync(table.WatchAfter(Revision), token))
        {
            foreach (WatchEvent change in message.Events.Where(change => (ulong)change.Kv.ModRevision <= last))
                Set(change.Kv.Key, change.Type == WatchEvent.Types.Type.Put ? change.Kv : null);
            if (message.Header.Revision >= last && !message.More)
                return;
        }
    }

    private void Set(ByteString fullKey, KeyValue? pair)
    {
        if (!fullKey.Span.StartsWith(Folder.Prefix.Span))
            return;
        if (pair is null)
            Pairs.Remove(Folder.RelativeKey(fullKey));
        else
            Pairs[Folder.RelativeKey(fullKey)] = pair;
    }
}
