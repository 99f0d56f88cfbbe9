using Regatta.Core;
using Regatta.Replication.Freshness;
using Regatta.Server.Calls;
using Regatta.Tables;

namespace Regatta.Server.Catalogue;

/// <summary>
/// A table that is open on this node: its name, its Raft group and its incarnation (the id that tells it from earlier tables of that name).
/// Immutable; a table that is deleted and created again gets a new object.
/// </summary>
internal sealed class ServedTable(string name, Incarnation incarnation, ITableGroup group, long nodeId)
{
    public string Name { get; } = name;

    public Incarnation Incarnation { get; } = incarnation;

    public ITableGroup Group { get; } = group;

    /// <inheritdoc cref="CatalogueTable.First"/>
    public long First { get; init; }

    /// <summary>This node has applied the revision with which the table begins.</summary>
    public bool HasArrived => Group.Reader.Revision >= First;

    public TableFreshness Freshness { get; } = new(group);

    /// <summary>The header of a reply that shows the table at <paramref name="revision"/>.</summary>
    public ReplyHeader Header(long revision) => new(Group.GroupId, nodeId, revision, Group.Term, Group.LeaderNodeId);

    /// <summary>The header of a reply that shows the newest revision.</summary>
    public ReplyHeader Header() => Header(Group.Reader.Revision);

    /// <summary>The group's status; null once the table is being deleted or the node stops.</summary>
    public GroupStatus? TryStatus()
    {
        try
        {
            return Group.Status;
        }
        catch (ObjectDisposedException)
        {
            return null;
        }
    }
}
