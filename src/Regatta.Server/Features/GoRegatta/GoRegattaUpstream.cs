using Regatta.Server.Catalogue;

namespace Regatta.Server.Features.GoRegatta;

/// <summary>Go Regatta (jamf/regatta) as a kind of upstream.</summary>
internal static class GoRegattaUpstream
{
    public static readonly UpstreamKind Kind = new()
    {
        Name = "Go Regatta",
        HasCatalogue = false,
        HasEpochs = false,
        HasFullApi = false,
        ComparesHistory = false,
        RepliesWithGroupIds = false,
        SendsWatermarks = false,
        SendsTableFiles = false,
        ExchangesReports = false,
        CanBeRelayed = false,
    };

    /// <summary>Returns the kind of the leader site with which a history began.</summary>
    public static UpstreamKind FirstKindOf(Guid historyId) => GoRegattaHistoryId.IsGoId(historyId) ? Kind : UpstreamKind.Native;

    /// <summary>Whether the leader site runs Go Regatta. Becomes false with the first promotion.</summary>
    public static bool FollowsGoRegatta(this TableCatalogue catalogue) => catalogue.UpstreamKind == Kind;
}
