using Google.Protobuf;
using Regatta.Protocol.V1;

namespace Regatta.Client.Caching;

/// <summary>
/// A cache's own client. Its session keeps the cache from going back to an older revision at another node, and tells it of a history
/// break. Thread-safe.
/// </summary>
internal sealed class CacheConnection(ClientOptions options, string table, string prefix) : IDisposable
{
    private readonly Lock _gate = new();
    private RegattaClient? _client;
    private bool _isDisposed;

    public string TableName => table;

    public string Prefix => prefix;

    public ClientOptions Options => options;

    public Session Session { get; } = options.Session!;

    /// <summary>Created on first use, so that a missing certificate file is retried like any other failure.</summary>
    /// <exception cref="Security.CertificateException">A certificate file cannot be used.</exception>
    public RegattaClient Client
    {
        get
        {
            lock (_gate)
            {
                ObjectDisposedException.ThrowIf(_isDisposed, this);
                return _client ??= new RegattaClient(options);
            }
        }
    }

    public KeyValueTable Table => new(Client.Kv, table);

    /// <summary>
    /// Sends a small read, to learn the table's revision and how stale the node is. A watch cannot show that, because it waits in silence
    /// while no node answers.
    /// </summary>
    /// <returns>The watermark is null if the node does not know how stale it is.</returns>
    public async Task<(long Revision, Watermark? Watermark)> ProbeAsync(CancellationToken token)
    {
        long sentAt = options.Clock.GetTimestamp();
        (RangeResponse response, TimeSpan? staleness) = await Client.Kv.RangeWithStalenessAsync(CreateSmallRead(), token);
        long revision = (long)response.Header.Revision;
        return (revision, staleness is { } age ? new Watermark(revision, sentAt, age) : null);
    }

    /// <summary>Throws <see cref="RegattaException"/> unless a node confirms that no history break has discarded the revision.</summary>
    public async Task ConfirmRevisionAsync(long revision, CancellationToken token)
    {
        RangeRequest request = CreateSmallRead();
        request.MinRevision = (ulong)revision;
        // A session is refused only once after a break, and the probe must get that error.
        await Client.Kv.RangeWithoutSessionAsync(request, token);
    }

    public void Dispose()
    {
        lock (_gate)
        {
            _isDisposed = true;
            _client?.Dispose();
        }
    }

    private RangeRequest CreateSmallRead() =>
        new() { Table = ByteString.CopyFromUtf8(table), Key = KeyRanges.OfPrefix(prefix).First, CountOnly = true };
}
