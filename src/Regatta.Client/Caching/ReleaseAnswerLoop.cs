using Grpc.Core;
using Regatta.Protocol.V1Ext;

namespace Regatta.Client.Caching;

/// <summary>Tells the site whether the cache accepted its latest revision, which a staged release waits for. Thread-safe.</summary>
/// <param name="applicationStarted">Acceptances wait for it.</param>
internal sealed class ReleaseAnswerLoop(CacheConnection connection, CacheMonitor monitor, Task applicationStarted)
{
    // A table that is not staged can change thousands of times a second.
    private static readonly TimeSpan MinInterval = TimeSpan.FromMilliseconds(500);

    // A node forgets acceptances when it restarts, and the client can fail over to another node.
    private static readonly TimeSpan RepeatInterval = TimeSpan.FromSeconds(5);

    private readonly AsyncSignal _changed = new();
    private Verdict? _pending;

    /// <summary>Replaces any answer that has not been sent.</summary>
    /// <param name="rejection">Why the revision was rejected, or null if it was accepted.</param>
    public void Answer(long revision, string? rejection)
    {
        // A table that was never written has no releases.
        if (revision == 0)
            return;
        Volatile.Write(ref _pending, new Verdict(revision, rejection));
        _changed.Set();
    }

    /// <summary>Runs until cancelled, and throws nothing else.</summary>
    public async Task RunAsync(CancellationToken token)
    {
        TimeProvider time = connection.Options.Clock;
        while (true)
        {
            bool mustRepeat = Volatile.Read(ref _pending) is not null;
            await _changed.WaitAsync(mustRepeat ? RepeatInterval : Timeout.InfiniteTimeSpan, time, token).ConfigureAwait(false);
            await SendAsync(token).ConfigureAwait(false);
            await Task.Delay(MinInterval, time, token).ConfigureAwait(false);
        }
    }

    /// <summary>Sends the pending answer once, if there is one. It stays pending while it may have to be repeated.</summary>
    public async Task SendAsync(CancellationToken token)
    {
        if (Volatile.Read(ref _pending) is not { } verdict)
            return;
        if (verdict.Rejection is null && !applicationStarted.IsCompleted)
            return;
        AcknowledgeRequest request = new()
        {
            Table = connection.TableName,
            Revision = verdict.Revision,
            Application = connection.Options.Application,
            Rejected = verdict.Rejection is not null,
            Reason = verdict.Rejection is null ? "" : $"invalid data: {verdict.Rejection}",
        };
        bool isFinal;
        try
        {
            AcknowledgeResponse response = await connection.Client.Releases.AcknowledgeAsync(request, token).ConfigureAwait(false);
            isFinal = response.Release == 0;
            monitor.Record(CacheStep.AnswerRelease, error: null);
        }
        catch (Exception e) when (!token.IsCancellationRequested)
        {
            // An application without the right to answer is not waited for.
            isFinal = !request.Rejected && e is RegattaException { Status: StatusCode.PermissionDenied };
            monitor.Record(CacheStep.AnswerRelease, e.Message);
        }

        if (isFinal)
            Interlocked.CompareExchange(ref _pending, null, verdict);
    }

    private sealed record Verdict(long Revision, string? Rejection);
}
