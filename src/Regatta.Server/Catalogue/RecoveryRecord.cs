using System.Text.Json.Serialization;
using Regatta.Core;

namespace Regatta.Server.Catalogue;

/// <summary>The catalogue's record of the latest recovery. Tables and revisions from before it might have been lost.</summary>
/// <param name="ClockOffset">The sum of all <c>--bump-revision</c> values so far. See <see cref="HistoryBreak.ChooseRevision"/>.</param>
/// <param name="Bump">The <c>--bump-revision</c> of this recovery.</param>
/// <param name="Floors">
/// The history breaks that this recovery requires. An epoch requires them itself, so it has floors only for tables that fall back.
/// </param>
/// <param name="Promotions">The latest forced promotions. Null if there were none.</param>
internal sealed record RecoveryRecord(
    int Format, long ClockOffset, long Bump,
    [property: JsonIgnore(Condition = JsonIgnoreCondition.WhenWritingNull)] BreakFloors? Floors = null,
    [property: JsonIgnore(Condition = JsonIgnoreCondition.WhenWritingNull)] ForcedPromotion[]? Promotions = null) : ICatalogueRecord
{
    private const int MaxPromotions = 16;

    public RecoveryRecord AfterPromotion(SiteEpoch epoch, SiteEpoch latestKnown, long bump, BreakFloors? floors, DateTimeOffset now)
    {
        ForcedPromotion promotion = new(epoch.Site, epoch.Number, latestKnown.Number, RevisionClock.RevisionAt(now) + ClockOffset + bump);
        ForcedPromotion[] latest = [.. (Promotions ?? []).Append(promotion).TakeLast(MaxPromotions)];
        return new RecoveryRecord(CatalogueRecordCodec.CurrentFormat, ClockOffset + bump, bump, floors, latest);
    }

    /// <summary>Finds the promotion that has outranked a site's epoch without knowing of it.</summary>
    public ForcedPromotion? FindRival(Guid site, long epoch) =>
        Promotions?.FirstOrDefault(promotion => promotion.Site != site && promotion.LatestKnownEpoch < epoch && epoch <= promotion.Epoch);

    public PutCommand ToCommand() => new(CatalogueKeys.RecoveryKey, CatalogueRecordCodec.Encode(this), WantPrevious: false);
}

/// <summary>For each table older than a recovery: the revision that its history break must reach before it accepts writes.</summary>
/// <param name="Default">The floor that the clock gives. It also covers tables that the recovering node could not open. Can be 0.</param>
/// <param name="Tables">The floors of the tables whose last break was ahead of that clock, by incarnation number.</param>
internal sealed record BreakFloors(long Default, Dictionary<long, long> Tables);

/// <param name="ClockRevision">
/// The clock's revision at the promotion. Earlier writes lie below it, and the promotion's breaks do not. 0 if 1.0.0-rc.2 wrote the record.
/// </param>
internal sealed record ForcedPromotion(
    Guid Site, long Epoch, long LatestKnownEpoch,
    [property: JsonIgnore(Condition = JsonIgnoreCondition.WhenWritingDefault)] long ClockRevision = 0)
{
    public long GetRank() => new SiteEpoch(Epoch, Site, PromotedBy: Site).GetRank();
}
