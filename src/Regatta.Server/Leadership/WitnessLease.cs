using System.Text;
using Google.Protobuf;
using Regatta.Core;
using Regatta.Protocol.Replication;
using Regatta.Server.Catalogue;

namespace Regatta.Server.Leadership;

/// <summary>
/// Tracks the configured witnesses and the lease that they have granted to this node. The lease is the node's time-limited permission to
/// accept writes. Thread-safe. Reads take no lock and allocate nothing unless the catalogue has changed.
/// </summary>
/// <remarks>See docs/design/failover.md#witnesses.</remarks>
internal sealed class WitnessLease(TableCatalogue catalogue, TimeProvider time)
{
    public const string MissedWitnessSetupMessage =
        "this site is out of date: it never received the change that set up witnesses, and may also lack recent writes. "
            + "To keep those writes, run `regatta site promote --force` at a site that has them. "
            + "To discard them, promote this site with `regatta site promote --force --without-witnesses`";

    /// <summary>
    /// How long a lease lasts, counted from just before it was requested. Long enough for two round trips of two seconds each.
    /// </summary>
    public static readonly TimeSpan Duration = TimeSpan.FromSeconds(6);

    private volatile CachedWitnesses? _cachedWitnesses;
    private volatile LeaseGrant? _grant;
    private volatile WitnessSet? _remoteWitnessSet;

    /// <summary>The latest grant, which may have expired.</summary>
    public LeaseGrant? Grant => _grant;

    /// <summary>Whether <see cref="StoredWitnesses"/> would answer without reading the catalogue.</summary>
    public bool IsCacheCurrent => _cachedWitnesses?.Version == catalogue.Version;

    /// <summary>
    /// The sites that grant the leader site its lease. Null if there are none, so that no lease is needed. Do not modify the result.
    /// </summary>
    public WitnessSet? Witnesses
    {
        get
        {
            WitnessSet set = StoredWitnesses.Set;
            return set.Sites.Count + set.Former.Count > 0 ? set : null;
        }
    }

    /// <summary>The set of witnesses stored in the catalogue (possibly empty), and the revision at which it was written.</summary>
    public (WitnessSet Set, long ModRevision) StoredWitnesses
    {
        get
        {
            // The witness set is cached until catalogue.Version changes. Read it first, so that a concurrent change causes at worst an
            // extra read, never a stale cache entry.
            CatalogueVersion version = catalogue.Version;
            if (_cachedWitnesses is not { } cached || cached.Version != version)
                _cachedWitnesses = cached = new CachedWitnesses(version, catalogue.Read(Read));
            return cached.StoredWitnesses;
        }
    }

    /// <summary>Whether witnesses are configured and all promotable sites have learned of them.</summary>
    public bool IsEnforced => Witnesses is not (null or { IsChanging: true, Former: [] });

    /// <summary>Whether an operator has turned the witnesses off. A promotion that removes them writes version 0.</summary>
    public bool IsDeclined => StoredWitnesses.Set is { Sites: [], Former: [], Version: > 0 };

    /// <summary>
    /// Whether this site's catalogue lists no witnesses, although a trusted site has reported a newer witness configuration. This happens
    /// if this site was cut off or its disks are outdated.
    /// </summary>
    public bool HasMissedWitnessConfig =>
        _remoteWitnessSet is { } reported && Witnesses is null && StoredWitnesses.Set.IsOlderThan(reported);

    /// <summary>
    /// Whether this node holds an unexpired lease, or needs none because there are no witnesses. While it holds a lease, the witnesses will
    /// not approve a forced promotion of another site.
    /// </summary>
    public bool IsValid => Witnesses is null ? !HasMissedWitnessConfig : IsUnexpired(_grant);

    /// <summary>Like <see cref="IsValid"/>, but uses the cached set of witnesses. Use this when the catalogue is closed.</summary>
    public bool IsValidCached => _cachedWitnesses is { StoredWitnesses: ({ Sites: [], Former: [] }, _) } || IsUnexpired(_grant);

    public static byte[] Encode(WitnessSet set) => Encoding.UTF8.GetBytes(JsonFormatter.Default.Format(set));

    /// <summary>Like <see cref="IsValid"/>, but also requires that the lease was granted for the given epoch.</summary>
    public bool IsValidFor(SiteEpoch epoch) =>
        Witnesses is null ? !HasMissedWitnessConfig : _grant is { } grant && grant.Epoch == epoch && IsUnexpired(grant);

    /// <summary>Records the set of witnesses that a trusted site uses, if it is newer than this site's.</summary>
    /// <exception cref="InvalidDataException">The set's epoch is malformed.</exception>
    public void RecordRemoteWitnesses(WitnessSet remote)
    {
        if (StoredWitnesses.Set.IsOlderThan(remote))
            _remoteWitnessSet = remote;
    }

    /// <summary>Calls must not overlap.</summary>
    /// <param name="requestedAt">
    /// The start of the lease: the timestamp at which this node requested the oldest of the votes that make up the majority.
    /// </param>
    public void Renew(SiteEpoch epoch, long requestedAt) => _grant = new LeaseGrant(epoch, requestedAt);

    public static (WitnessSet Set, long ModRevision) Read(ITableView view)
    {
        using ITableCursor cursor = view.Scan(KeyRange.Single(CatalogueKeys.WitnessesKey));
        if (cursor.MoveNext())
            return (WitnessSet.Parser.ParseJson(Encoding.UTF8.GetString(cursor.Value)), cursor.Header.ModRevision);
        return (new(), 0);
    }

    private bool IsUnexpired(LeaseGrant? grant) => grant is not null && time.GetElapsedTime(grant.RequestedAt) < Duration;

    private sealed record CachedWitnesses(CatalogueVersion Version, (WitnessSet, long) StoredWitnesses);

    public sealed record LeaseGrant(SiteEpoch Epoch, long RequestedAt);
}
