using Regatta.Core;
using Regatta.Replication.Feed;
using Regatta.Security;

namespace Regatta.Replication.Pull;

/// <summary>Thread-safe.</summary>
public interface ILeaderSiteClient
{
    /// <exception cref="LeaderSiteException">The leader site does not answer.</exception>
    Task<LeaderSiteTables> ListTablesAsync(CancellationToken cancellationToken);

    /// <summary>
    /// Streams a table's changes from the given position. The stream stays open for new changes. However, a leader site that runs Go
    /// Regatta (jamf/regatta) closes it after the newest change.
    /// </summary>
    /// <exception cref="LeaderSiteException">The stream could not be opened, or has broken.</exception>
    /// <exception cref="InvalidDataException">The leader site sent an invalid message.</exception>
    /// <exception cref="OperationCanceledException">The call was cancelled.</exception>
    IAsyncEnumerable<PulledItem> PullAsync(string table, FeedPosition position, CancellationToken cancellationToken);

    /// <summary>
    /// Asks the leader site for a history break that moves the table's revision past <c>aboveRevision</c>, and waits until that is done.
    /// This site calls it before discarding writes, so that their revision numbers are not reused.
    /// </summary>
    /// <returns>
    /// False if the other site cannot make history breaks: it runs Go Regatta, or it only serves as a data source for a forced promotion.
    /// </returns>
    /// <exception cref="LeaderSiteException">The leader site does not answer, or refuses the request.</exception>
    Task<bool> RequestHistoryBreakAsync(string table, Guid history, long aboveRevision, CancellationToken cancellationToken);
}

/// <param name="HistoryId">
/// The random id that was generated when the first leader site was created. Null if the leader site runs Go Regatta, which has no such id.
/// </param>
public sealed record LeaderSiteTables(Guid? HistoryId, IReadOnlyList<string> Names)
{
    /// <summary>The reserved table name that follower sites use to pull the catalogue. No other table can have this name.</summary>
    public const string CatalogueTableName = "$catalogue";
}

/// <summary>A change feed message as a follower site receives it, with the current revision of the leader site's table.</summary>
/// <param name="LeaderSiteRevision">The table's revision at the leader site when the message was sent.</param>
/// <param name="Incarnation">
/// The identity of the leader site's table, which changes when a table is recreated. Null if the leader site runs Go Regatta, or if the
/// request contained no incarnation.
/// </param>
public readonly record struct PulledItem(FeedItem Item, long LeaderSiteRevision, Incarnation? Incarnation)
{
    /// <summary>The revision up to which the sending site has compacted the table. See <see cref="CompactCommand"/>.</summary>
    public long CompactedRevision { get; init; }

    /// <summary>Whether the table takes part in staged releases at the leader site, as a staged table or as one of its rings.</summary>
    public bool IsStaged { get; init; }

    /// <summary>Completes if this node leaves the message's stream for a better node or upstream. Null if it never does.</summary>
    public Task? StreamLeft { get; init; }
}

public enum LeaderSiteFailure
{
    /// <summary>The leader site is unreachable or temporarily not serving. The request can be retried.</summary>
    Unreachable,

    NoTable,

    Refused,

    /// <summary>A snapshot is needed and could not be fetched.</summary>
    SnapshotFetchFailed,
}

/// <summary>The message tells the operator why, and names the address.</summary>
public sealed class LeaderSiteException(LeaderSiteFailure failure, string message, Exception? cause = null)
    : Exception(UntrustedText.SanitizeLine(message), cause)
{
    public LeaderSiteFailure Failure { get; } = failure;

    /// <summary>True if the connection failed or this node has left it, as opposed to the other node answering with an error.</summary>
    public bool IsConnectionFailure { get; init; }

    /// <summary>Whether this node has ended the stream itself, to continue at another node.</summary>
    public bool IsNodeSwitch { get; init; }
}
