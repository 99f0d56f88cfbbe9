using Google.Protobuf;
using Regatta.Server.Calls;

namespace Regatta.Server.Catalogue;

/// <summary>Says that another table, the target, should serve the reads of a table on this node. Immutable.</summary>
/// <param name="Table">The table that the client has named. Clients see its name and incarnation, whichever table serves the read.</param>
/// <param name="Target">Null if the target has not been replicated to this node yet. <c>Table</c> then serves the reads.</param>
internal abstract record ReadRedirect(ServedTable Table, ServedTable? Target, ByteString TargetName)
{
    public ServedTable Source => Target ?? Table;

    /// <summary>Where a foreign revision comes from, for error messages. Completes the sentence "revision 7 is from".</summary>
    public abstract string ForeignOrigin { get; }

    /// <summary>Whether the revision belongs to the target, which has not been replicated to this node yet.</summary>
    public abstract bool IsAwaitingTarget(long revision);

    /// <summary>Whether the revision belongs to neither the source nor the target, so that waiting for it would not help.</summary>
    public abstract bool IsForeignRevision(long revision);

    /// <summary>Converts a revision of the source to the one that clients see.</summary>
    public abstract long ToClientRevision(long revision);

    /// <summary>Call this before the read.</summary>
    /// <exception cref="ServerException">The source cannot answer the read.</exception>
    public abstract void ThrowIfCannotServe(Call call, Query query, in FreshnessRequirement requirement);

    /// <summary>Rewrites a result from the source so that it appears to come from the table that the client has named.</summary>
    public abstract ReadResult ToClientResult(in ReadResult result);

    /// <summary>Like <see cref="ToClientResult"/>, for the origin of a streamed read.</summary>
    public abstract ReadOrigin ToClientOrigin(ReadOrigin origin);
}
