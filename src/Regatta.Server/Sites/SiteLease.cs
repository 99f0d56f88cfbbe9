using System.Text;
using Google.Protobuf;
using Regatta.Core;
using Regatta.Protocol.Replication;
using Regatta.Server.Catalogue;

namespace Regatta.Server.Sites;

/// <summary>
/// The witnesses that the catalogue names, and the lease that they have granted to this node. Thread-safe. Between changes a read takes no
/// lock and allocates nothing.
/// </summary>
/// <remarks>See docs/design/decisions/0063.</remarks>
internal sealed class SiteLease(TableCatalogue catalogue, TimeProvider time)
{
    /// <summary>What to do about <see cref="HasMissedWitnesses"/>.</summary>
    public const string Missed =
        "other sites have witnesses that this one does not know. Promote one of those sites with `--force --bump-revision`, "
            + "or discard the writes that only they have: `regatta site promote --force --without-witnesses`";

    /// <summary>How long a grant counts, from before its request. Two round trips of two seconds fit into it.</summary>
    public static readonly TimeSpan Duration = TimeSpan.FromSeconds(6);

    private volatile Parsed? _parsed;
    private volatile Grant? _grant;
    private volatile WitnessSet? _heard;

    /// <summary>Null: there are none, and a leader site needs no lease. Do not change it.</summary>
    public WitnessSet? Witnesses => Record.Set is var set && set.Sites.Count + set.Former.Count > 0 ? set : null;

    /// <summary>The catalogue's record, which may be empty, and the revision that wrote it.</summary>
    public (WitnessSet Set, long Written) Record
    {
        get
        {
            // Read the cache key before the record: a record that is newer than its key only causes one extra read.
            CataloguePlace place = catalogue.Place;
            if (_parsed is not { } parsed || parsed.Place != place)
                _parsed = parsed = new Parsed(place, catalogue.Read(Read));
            return parsed.Record;
        }
    }

    /// <summary>There are witnesses, and all sites that may be promoted have learned of them.</summary>
    public bool IsInForce => Witnesses is not (null or { IsChanging: true, Former: [] });

    /// <summary>A trusted site has witnesses that this catalogue lacks. This site has old disks or was cut off.</summary>
    public bool HasMissedWitnesses => _heard is { } heard && Witnesses is null && Record.Set.IsOlderThan(heard);

    /// <summary>No other site can have been promoted by force, or there are no witnesses to tell.</summary>
    public bool IsValid => Witnesses is null ? !HasMissedWitnesses : Lasts(_grant);

    /// <summary>As <see cref="IsValid"/>, by the record that was read last. For when the catalogue is closed.</summary>
    public bool WasValid => _parsed is { Record: ({ Sites: [], Former: [] }, _) } || Lasts(_grant);

    public static byte[] Encode(WitnessSet set) => Encoding.UTF8.GetBytes(JsonFormatter.Default.Format(set));

    /// <summary>As <see cref="IsValid"/>, and the witnesses have promised this epoch.</summary>
    public bool Covers(SiteEpoch epoch) =>
        Witnesses is null ? !HasMissedWitnesses : _grant is { } grant && grant.Epoch == epoch && Lasts(grant);

    /// <summary>Notes a set that is in force at a trusted site.</summary>
    /// <exception cref="InvalidDataException">Its epoch is malformed.</exception>
    public void Hear(WitnessSet theirs)
    {
        if (Record.Set.IsOlderThan(theirs))
            _heard = theirs;
    }

    /// <summary>Call this from one task at a time.</summary>
    /// <param name="asked">A majority has granted requests that were sent at this timestamp or later.</param>
    public void Renew(SiteEpoch epoch, long asked) => _grant = new Grant(epoch, asked);

    private static (WitnessSet, long) Read(ITableView view)
    {
        using ITableCursor cursor = view.Scan(KeyRange.Single(CatalogueKeys.Witnesses));
        return cursor.MoveNext()
            ? (WitnessSet.Parser.ParseJson(Encoding.UTF8.GetString(cursor.Value)), cursor.Header.ModRevision)
            : (new(), 0);
    }

    private bool Lasts(Grant? grant) => grant is not null && time.GetElapsedTime(grant.Asked) < Duration;

    private sealed record Parsed(CataloguePlace Place, (WitnessSet, long) Record);

    private sealed record Grant(SiteEpoch Epoch, long Asked);
}
