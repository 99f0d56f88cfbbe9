using Microsoft.AspNetCore.Http;
using Regatta.Server.Calls;

namespace Regatta.Api.Transport;

/// <summary>
/// Bounds the share of a port that a flood of health checks gets. Beyond a thousand checks a second, those of the connections that check
/// very often take turns. Other checks never wait, and none is refused, because a failed probe can restart the node. Thread-safe.
/// </summary>
internal sealed class HealthCheckLimiter(TimeProvider time)
{
    private const int MaxPortChecksPerSecond = 1000;
    private const int MaxConnectionChecksPerSecond = 10;

    // Together, these let a flood make another thousand checks a second.
    private const int ChecksPerTurn = 50;
    private static readonly TimeSpan TurnLength = TimeSpan.FromMilliseconds(50);

    private readonly ReadRateCounter _portRate = new();

    private SemaphoreSlim Turns { get; } = new(ChecksPerTurn);

    /// <summary>Wraps the handler of an HTTP probe.</summary>
    public static RequestDelegate Limit(RequestDelegate probe) => async http =>
    {
        ClientConnection connection = http.Features.Get<ClientConnection>()!;
        await connection.Owner.HealthChecks.WaitAsync(connection, http.RequestAborted)
            .ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        if (!http.RequestAborted.IsCancellationRequested)
            await probe(http);
    };

    /// <summary>Call this before each health check.</summary>
    public Task WaitAsync(ClientConnection connection, CancellationToken cancellationToken)
    {
        connection.MarkUsed();
        TimeSpan now = time.GetElapsedTime(0);
        bool isFlood = _portRate.RecordRead(now) > MaxPortChecksPerSecond;
        bool isFrequent = connection.HealthCheckRate.RecordRead(now) > MaxConnectionChecksPerSecond;
        return isFlood && isFrequent ? TakeTurnAsync(cancellationToken) : Task.CompletedTask;
    }

    private async Task TakeTurnAsync(CancellationToken cancellationToken)
    {
        await Turns.WaitAsync(cancellationToken);
        try
        {
            await Task.Delay(TurnLength, time, cancellationToken);
        }
        finally
        {
            Turns.Release();
        }
    }
}
