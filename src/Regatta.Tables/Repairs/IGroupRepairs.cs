using Regatta.Core;
using Regatta.Tables.Snapshots;

namespace Regatta.Tables.Repairs;

/// <summary>
/// Finds damaged tables on this node, and replaces them with good copies. Thread-safe. See docs/design/storage.md#damaged-tables.
/// </summary>
public interface IGroupRepairs
{
    /// <summary>Raised when an open table turns out to be damaged. Handlers must not block.</summary>
    event Action? DamageFound;

    /// <summary>The groups whose files are known to be damaged, open or not, in the order of their ids.</summary>
    IReadOnlyList<GroupSpec> DamagedGroups { get; }

    /// <summary>Returns what is damaged in a group's files, with their path, or null if no damage is known.</summary>
    string? GetDamage(long groupId);

    /// <summary>
    /// Makes one attempt to replace a damaged table. Its term, vote and unapplied entries stay. An open table serves reads meanwhile, and
    /// a closed one can be started afterwards. Calls must not overlap.
    /// </summary>
    /// <param name="upstream">The source if this site has no good copy. Null at the leader site.</param>
    /// <returns>Null if the table is no longer damaged. Otherwise the obstacle; the next attempt resumes any transfer.</returns>
    Task<string?> RepairAsync(long groupId, RepairUpstream? upstream, CancellationToken cancellationToken);

    /// <summary>Checks the node's files at a limited rate if that is due, or resumes that check. Calls must not overlap.</summary>
    /// <returns>The time until the next call.</returns>
    /// <remarks>Throws only if the check cannot run. A damaged table shows in <see cref="DamagedGroups"/>.</remarks>
    Task<TimeSpan> ScrubAsync(CancellationToken cancellationToken);
}

/// <summary>The site that a follower site repairs a table from.</summary>
/// <param name="CreateSnapshotCall">Given the epoch of the damaged copy, returns the calls that fetch a snapshot.</param>
/// <param name="VerifyHistory">
/// Returns the lowest revision that a snapshot may have, or null if that site's history lacks the given state. Throws if this site may not
/// replicate the table now.
/// </param>
public sealed record RepairUpstream(
    Func<SiteEpoch, RemoteSnapshotRpc> CreateSnapshotCall, Func<AppliedState, CancellationToken, Task<long?>> VerifyHistory);
