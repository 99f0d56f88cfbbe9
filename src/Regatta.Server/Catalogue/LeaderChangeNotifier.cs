using Regatta.Tables.Hosting;

namespace Regatta.Server.Catalogue;

/// <summary>Signals Raft leader changes, to wake background tasks that run only on a table's leader. Thread-safe.</summary>
internal sealed class LeaderChangeNotifier
{
    public LeaderChangeNotifier(IGroupHost groups) => groups.LeaderChanged += _ => Changed.Raise();

    /// <summary>Raised when the leader of any Raft group might have changed, or when a group has restarted.</summary>
    public WakeAllSignal Changed { get; } = new();
}
