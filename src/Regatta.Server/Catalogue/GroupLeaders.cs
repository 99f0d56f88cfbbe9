using Regatta.Tables.Hosting;

namespace Regatta.Server.Catalogue;

/// <summary>Wakes the work that only a table's Raft leader does. Thread-safe.</summary>
internal sealed class GroupLeaders
{
    public GroupLeaders(IGroupHost groups) => groups.LeaderChanged += _ => Changed.Raise();

    /// <summary>Raised when any group may have another leader, or was restarted.</summary>
    public Signal Changed { get; } = new();
}
