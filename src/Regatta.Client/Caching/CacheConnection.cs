using Google.Protobuf;
using Grpc.Core;
using Regatta.Protocol.Sessions;
using Regatta.Protocol.V1;

namespace Regatta.Client.Caching;

/// <summary>
/// A cache's own client. Its session keeps the cache from going back to an older revision at another node, and tells it of a history
/// break. Thread-safe.
/// </summary>
/// <param name="snapshotFile">The full path of the cache's file, or null.</param>
internal sealed class CacheConnection(ClientOptions options, string table, string prefix, string? snapshotFile) : IDisposable
{
    private readonly DeploymentPin _pin = new(
        ByteString.CopyFromUtf8(table),
        _ => snapshotFile is null ? "restart the application" : $"stop the application, delete {snapshotFile}, and start it again");

    private readonly Lock _gate = new();
    private readonly ByteString _tableName = ByteString.CopyFromUtf8(table);
    private RegattaClient? _client;
    private bool _isDisposed;
    private long _incarnation = SeenTable.NoIncarnation;

    // The first revision that the session has seen after the table was last replaced. 0 if it has seen no replacement.
    private long _firstRevisionAfterReplacement;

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
        // A refusal has moved the session to the first revision of a replacement, and the read will move it further.
        RecordIncarnation();
        long sentAt = options.Clock.GetTimestamp();
        (RangeResponse response, TimeSpan? staleness) = await ReadInSessionAsync(token).ConfigureAwait(false);
        RecordIncarnation();
        long revision = (long)response.Header.Revision;
        return (revision, staleness is { } age ? new Watermark(revision, sentAt, age) : null);
    }

    /// <summary>Throws <see cref="RegattaException"/> unless a node confirms that no history break has discarded the revision.</summary>
    public async Task ConfirmRevisionAsync(long revision, CancellationToken token)
    {
        // A node cannot always tell: the backup of another table can have the same revisions.
        if (revision < RecordIncarnation())
        {
            throw new RegattaException(
                FailureKind.OutcomeUnknown, StatusCode.FailedPrecondition,
                $"revision {revision} may have been discarded: table {table} was restored, imported or created again since",
                "read before you repeat the write");
        }

        RangeRequest request = CreateSmallRead();
        request.MinRevision = (ulong)revision;
        try
        {
            // Without the session, a replaced leader site would confirm its own lost write. This is a copy, because a session is refused
            // only once after a break, and the probe must get that error.
            await Client.Kv.RangeInSessionAsync(request, Session.Resume(Session.Token), token).ConfigureAwait(false);
        }
        catch (RegattaException e)
        {
            string message = $"a history break may have discarded revision {revision}";
            if (e.Status != StatusCode.FailedPrecondition)
                message += $", and no node can tell: {e.Message}";
            throw new RegattaException(FailureKind.OutcomeUnknown, e.Status, message, "read before you repeat the write", e.InnerException);
        }
    }

    /// <summary>Continues the session of an earlier run.</summary>
    public void RestoreSession(string token)
    {
        Session.Restore(_tableName, token);
        PinDeployment();
    }

    /// <summary>Call it once the cache has a snapshot. From then on, calls fail at an unrelated deployment.</summary>
    public void PinDeployment() => Session.Pin(_pin);

    public void Dispose()
    {
        lock (_gate)
        {
            _isDisposed = true;
            _client?.Dispose();
        }
    }

    private async Task<(RangeResponse Response, TimeSpan? Staleness)> ReadInSessionAsync(CancellationToken token)
    {
        SeenTable? seen = Session.Find(_tableName);
        try
        {
            return await Client.Kv.RangeWithStalenessAsync(CreateSmallRead(), token).ConfigureAwait(false);
        }
        catch (RegattaException e) when (seen is not null && e is { Status: StatusCode.Unavailable, Reason.Length: > 0 })
        {
            if (!await HasLeaderSiteLostAsync(seen.Value, token).ConfigureAwait(false))
                throw;
            Session.Reset();
            throw new RegattaException(
                FailureKind.Refused, StatusCode.FailedPrecondition, $"the leader site no longer has revision {seen.Value.Revision}");
        }
    }

    /// <summary>
    /// A leader site that starts from old volumes, and cannot tell, makes no history break. Its nodes then take the session's revision for
    /// a future one, and would let the cache wait for it.
    /// </summary>
    private async Task<bool> HasLeaderSiteLostAsync(SeenTable seen, CancellationToken token)
    {
        RangeRequest request = CreateSmallRead();
        request.MaxStalenessMs = 1;
        try
        {
            ResponseHeader newest = (await Client.Kv.RangeInSessionAsync(request, session: null, token).ConfigureAwait(false)).Header;
            // A site in an earlier epoch has been replaced, and does not know.
            return (long)newest.Epoch == seen.Epoch && (long)newest.Revision < seen.Revision;
        }
        catch (RegattaException)
        {
            return false;
        }
    }

    /// <returns>The revision below which the table might have been an earlier one of the same name.</returns>
    private long RecordIncarnation()
    {
        lock (_gate)
        {
            if (Session.Find(_tableName) is not { } seen)
                return _firstRevisionAfterReplacement;
            if (_incarnation == SeenTable.NoIncarnation)
                _incarnation = seen.Number;
            if (_incarnation != seen.Number && seen.Revision > 0)
                (_incarnation, _firstRevisionAfterReplacement) = (seen.Number, seen.Revision);
            return _firstRevisionAfterReplacement;
        }
    }

    private RangeRequest CreateSmallRead() =>
        new() { Table = _tableName, Key = KeyRanges.OfPrefix(prefix).First, CountOnly = true };
}
