using Regatta.Core;
using Regatta.Replication.Feed;

namespace Regatta.Replication.Pull;

/// <summary>
/// A follower site's client for the leader site: lists its tables and streams their changes. Tests simulate it. Thread-safe.
/// </summary>
public interface ILeaderSite
{
    /// <summary>Requests the leader site's history id and the names of its tables.</summary>
    /// <exception cref="LeaderSiteException">There is no answer.</exception>
    Task<LeaderSiteTables> TablesAsync(CancellationToken cancellationToken);

    /// <summary>A table's changes from a position on. Regatta keeps the stream open; Go Regatta ends it.</summary>
    /// <exception cref="LeaderSiteException">The stream could not be opened, or has broken.</exception>
    /// <exception cref="InvalidDataException">The leader site sent something invalid.</exception>
    /// <exception cref="OperationCanceledException">Cancelled.</exception>
    IAsyncEnumerable<PulledItem> PullAsync(string table, FeedPosition position, CancellationToken cancellationToken);

    /// <summary>
    /// Asks the leader site for a history break (a jump in the table's revision) past the revisions that this site is about to discard.
    /// Completes when the break exists.
    /// </summary>
    /// <returns>
    /// False if this source cannot make history breaks, because it runs Go Regatta or is only used for a forced promotion.
    /// </returns>
    /// <exception cref="LeaderSiteException">The leader site does not answer, or refuses the request.</exception>
    Task<bool> BreakAsync(string table, Guid history, long above, CancellationToken cancellationToken);
}

/// <summary>The leader site's table names and its history id (a random id from when the first leader site was created).</summary>
/// <param name="History">The history id; null: the leader site runs Go Regatta, which has none.</param>
/// <param name="Names">The names of its tables.</param>
public sealed record LeaderSiteTables(Guid? History, IReadOnlyList<string> Names)
{
    /// <summary>The name under which a leader site serves its catalogue to follower sites. No table can have it.</summary>
    public const string Catalogue = "$catalogue";
}

/// <summary>A change feed message as a follower site receives it, with the current revision of the leader site's table.</summary>
/// <param name="LeaderSiteRevision">The table's revision at the leader site when the message was sent.</param>
/// <param name="Incarnation">
/// Identity of the leader site's table, which changes when a table is recreated. Null: the leader site runs Go Regatta, or the request
/// contained no incarnation.
/// </param>
public readonly record struct PulledItem(FeedItem Item, long LeaderSiteRevision, Incarnation? Incarnation)
{
    /// <summary>The revision to which the upstream's table is compacted. See <see cref="CompactCommand"/>.</summary>
    public long Compacted { get; init; }

    /// <summary>Whether the table takes part in staged releases at the leader site, as a staged table or as one of its rings.</summary>
    public bool IsStaged { get; init; }
}

/// <summary>Why a request to the leader site failed.</summary>
public enum LeaderSiteFailure
{
    /// <summary>The leader site is unreachable or temporarily not serving. The request can be retried.</summary>
    Unreachable,

    /// <summary>The leader site has no such table.</summary>
    NoTable,

    /// <summary>The leader site refuses the request.</summary>
    Refused,

    /// <summary>A snapshot is needed and could not be fetched.</summary>
    NoSnapshot,
}

/// <summary>A request to the leader site failed. The message tells the operator why, and names the address.</summary>
public sealed class LeaderSiteException(LeaderSiteFailure failure, string message, Exception? cause = null) : Exception(message, cause)
{
    public LeaderSiteFailure Failure { get; } = failure;
}
