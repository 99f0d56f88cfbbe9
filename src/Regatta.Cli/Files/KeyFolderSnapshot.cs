using Google.Protobuf;
using Regatta.Client;
using Regatta.Protocol.Mvcc;
using Regatta.Protocol.V1;

namespace Regatta.Cli.Files;

/// <param name="Pairs">The key-value pairs, indexed by the key without the folder's prefix.</param>
internal sealed record KeyFolderSnapshot(KeyFolder Folder, ulong Revision, Dictionary<ByteString, KeyValue> Pairs)
{
    public const int MaxBytes = 512 << 20;
    private const int MaxKeys = 250_000;

    /// <summary>The <c>header.epoch</c> that came with <see cref="Revision"/>.</summary>
    public ulong Epoch { get; private init; }

    public static Task<KeyFolderSnapshot> ReadAsync(
        RegattaClient client, KeyFolder folder, Consistency consistency, CancellationToken token) =>
        ReadAsync(client, folder, new RangeRequest { Consistency = consistency }, token);

    /// <param name="template">
    /// A template for the request, which supplies the consistency options. Its table and key range are ignored.
    /// </param>
    public static async Task<KeyFolderSnapshot> ReadAsync(
        RegattaClient client, KeyFolder folder, RangeRequest template, CancellationToken token)
    {
        Dictionary<ByteString, KeyValue> pairs = [];
        (ulong revision, ulong epoch, long bytes) = (0, 0, 0);
        await foreach (RangeResponse page in client.Kv.IterateAsync(folder.CreateRangeRequest(template), token))
        {
            (revision, epoch) = (page.Header.Revision, page.Header.Epoch);
            bytes += page.Kvs.Sum(static pair => (long)pair.Key.Length + pair.Value.Length);
            if (pairs.Count + page.Kvs.Count > MaxKeys || bytes > MaxBytes)
                throw new KeyFolderTooLargeException(folder, bytes > MaxBytes ? $"{MaxBytes >> 20} MiB" : $"{MaxKeys} keys");
            foreach (KeyValue pair in page.Kvs)
                pairs.Add(folder.RelativeKey(pair.Key), pair);
        }
        return new KeyFolderSnapshot(folder, revision, pairs) { Epoch = epoch };
    }

    /// <summary>Returns a watch of the changes after this snapshot.</summary>
    public CreateWatch CreateWatch() => new(Folder.CreateWatchAfter(Revision)) { Epoch = Epoch };

    public long GetModRevision(ByteString key) => Pairs.GetValueOrDefault(key)?.ModRevision ?? 0;

    public override string ToString() => $"{Folder} at revision {Revision}";
}
