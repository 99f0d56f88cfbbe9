using Regatta.Protocol.V1;

namespace Regatta.Cli.Commands;

/// <summary>Warns whenever the node of a watch falls behind, because silence would look like no changes. Not thread-safe.</summary>
internal sealed class StaleWatchWarning(CommandInvocation run)
{
    // By this time the client has moved to a better endpoint, if it has one.
    private const ulong WarningThresholdMs = 15_000;

    private bool _wasStale;
    private bool _wasStalenessUnknown;

    public void WarnIfStale(WatchResponse message)
    {
        if (message.Events.Count > 0)
            return;
        // The staleness is briefly unknown after every start, and stays so on a node that starts while it is cut off.
        bool isStale = message.HasStalenessMs ? message.StalenessMs > WarningThresholdMs : _wasStalenessUnknown;
        if (isStale && !_wasStale)
        {
            string problem = message.HasStalenessMs ? $"is {message.StalenessMs / 1000}s stale" : "has an unknown staleness";
            run.Warn($"the node's data {problem}, so changes may be delayed", "see `regatta status`");
        }

        (_wasStale, _wasStalenessUnknown) = (isStale, !message.HasStalenessMs);
    }
}
