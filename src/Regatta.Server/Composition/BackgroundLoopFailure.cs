using Microsoft.Extensions.Logging;

namespace Regatta.Server.Composition;

/// <summary>
/// Records the first failure of any of the node's background loops. Such a failure stops the node, because it would otherwise keep running
/// with stale state, such as outdated access rules. Thread-safe.
/// </summary>
internal sealed partial class BackgroundLoopFailure(ILogger<BackgroundLoopFailure> logger)
{
    private readonly TaskCompletionSource<string> _cause = new(TaskCreationOptions.RunContinuationsAsynchronously);

    /// <summary>Completes with a message for the operator when a loop has failed.</summary>
    public Task<string> Cause => _cause.Task;

    public void Report(string loop, Exception error)
    {
        LogFailed(error, loop);
        _cause.TrySetResult($"the background loop {loop} failed: {error.Message}");
    }

    [LoggerMessage(LogLevel.Error, "Background loop {Loop} failed")]
    private partial void LogFailed(Exception e, string loop);
}
