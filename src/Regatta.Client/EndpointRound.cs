using Grpc.Core;
using Regatta.Protocol.Channels;
using Regatta.Security.Connections;

namespace Regatta.Client;

/// <summary>
/// Decides whether a call tries another endpoint. A call tries each endpoint once. If a name lookup has timed out, but succeeds within the
/// call's timeout, another round follows. Belongs to one call. Not thread-safe.
/// </summary>
/// <param name="timeout">The call's timeout, which starts now.</param>
internal sealed class EndpointRound(int endpointCount, TimeSpan timeout, TimeProvider time)
{
    // Longer than resolvers take. A call's timeout can exceed the range of a timer.
    private static readonly TimeSpan MaxLookupWait = TimeSpan.FromMinutes(1);

    private readonly long _startedAt = time.GetTimestamp();
    private int _failureCount;
    private List<Task>? _lookups;
    private RpcException? _lastAnswer;

    /// <summary>Whether the round has an endpoint after the current one.</summary>
    public bool HasNextEndpoint => _failureCount + 1 < endpointCount;

    /// <summary>Counts the current endpoint as tried.</summary>
    public void Advance() => _failureCount++;

    /// <summary>Counts the current endpoint as tried. After the last one, waits for the lookups that have timed out.</summary>
    /// <returns>False if the call must fail.</returns>
    public async ValueTask<bool> TryAdvanceAsync(RpcException error, CancellationToken token)
    {
        if (!BrokenCall.NeverSent(error) && !BrokenCall.Broke(error))
            _lastAnswer = error;
        if (error.Status.DebugException?.InnerException is ConnectException { PendingLookup: { } lookup })
            (_lookups ??= []).Add(lookup);
        if (HasNextEndpoint)
        {
            Advance();
            return true;
        }

        if (_lookups is null || !await WaitForAnyAnswerAsync(_lookups, token).ConfigureAwait(false))
            return false;
        _failureCount = 0;
        _lookups = null;
        return true;
    }

    /// <summary>Returns the error to report. One node's reason says more than that a later node is down.</summary>
    public RpcException ChooseError(RpcException lastError) => BrokenCall.NeverSent(lastError) ? _lastAnswer ?? lastError : lastError;

    private async Task<bool> WaitForAnyAnswerAsync(List<Task> lookups, CancellationToken token)
    {
        while (lookups.Count > 0 && timeout - time.GetElapsedTime(_startedAt) is { Ticks: > 0 } remaining)
        {
            Task<Task> first = Task.WhenAny(lookups);
            await ((Task)first).WaitAsync(remaining < MaxLookupWait ? remaining : MaxLookupWait, time, token)
                .ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
            token.ThrowIfCancellationRequested();
            if (!first.IsCompleted)
                return false;
            Task finished = await first.ConfigureAwait(false);
            if (finished.IsCompletedSuccessfully)
                return true;
            lookups.Remove(finished);
        }

        return false;
    }
}
