using Microsoft.Extensions.Logging;
using Regatta.Server.Access;
using Regatta.Server.Catalogue;

namespace Regatta.Server.Kv.Watches;

/// <summary>
/// Tells all open watch streams when the access rules, the site's placement or a table's read source change. If each stream waited for
/// those signals itself, closing one would cost time for every other. Thread-safe.
/// </summary>
internal sealed class OpenWatchStreams(
    Authorizer access, ServedTables tables, IReadSources sources, TimeProvider time, ILogger<OpenWatchStreams> logger)
{
    private readonly Lock _gate = new();
    private readonly HashSet<WatchStream> _streams = [];

    public void Add(WatchStream stream)
    {
        lock (_gate)
            _streams.Add(stream);
    }

    public void Remove(WatchStream stream)
    {
        lock (_gate)
            _streams.Remove(stream);
    }

    public Task RunAsync(CancellationToken stopping) => Task.WhenAll(
        NotifyAsync([access.PolicyChanged, tables.PlacementChanged], static stream => stream.ReauthorizeAll(), stopping),
        NotifyAsync([sources.Changed], static stream => stream.WakeAll(), stopping));

    private Task NotifyAsync(WakeAllSignal[] signals, Action<WatchStream> notify, CancellationToken stopping)
    {
        return WorkLoop.RunAsync(NotifyAllAsync, signals, time, logger, stopping);

        Task<TimeSpan> NotifyAllAsync(CancellationToken _)
        {
            WatchStream[] streams;
            lock (_gate)
                streams = [.. _streams];
            Array.ForEach(streams, notify);
            return Task.FromResult(Timeout.InfiniteTimeSpan);
        }
    }
}
