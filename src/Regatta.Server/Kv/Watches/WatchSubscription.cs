using Regatta.Core;
using Regatta.Server.Events;

namespace Regatta.Server.Kv.Watches;

/// <summary>The events that a watch asks for.</summary>
internal readonly record struct WatchSubscription(KeyRange Range, bool WithPrevious)
{
    public WatchEventKinds IgnoredKinds { get; init; }

    /// <summary>A watcher that sees no values is not counted among the clients that have received a staged release.</summary>
    public bool WantsValues => (IgnoredKinds & WatchEventKinds.Put) == 0;

    public bool Matches(in WatchEvent change)
    {
        WatchEventKinds kind = change.IsDelete ? WatchEventKinds.Delete : WatchEventKinds.Put;
        return (IgnoredKinds & kind) == 0 && Range.Contains(change.Key.Span);
    }
}

[Flags]
internal enum WatchEventKinds
{
    None = 0,
    Put = 1,
    Delete = 2,
}
