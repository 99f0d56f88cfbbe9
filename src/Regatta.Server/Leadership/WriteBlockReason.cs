using Regatta.Security;

namespace Regatta.Server.Leadership;

/// <summary>Why a node refuses a write. <see cref="RecoveryState"/> decides it.</summary>
internal closed record WriteBlockReason
{
    public sealed record NotLeaderSite : WriteBlockReason;

    /// <param name="Sites">Empty until the node has chosen whom to ask.</param>
    public sealed record AskingSites(IReadOnlyList<string> Sites) : WriteBlockReason;

    public sealed record RefusedBySite(string Site, string Detail) : WriteBlockReason;

    public sealed record NewerDataElsewhere(IReadOnlyList<string> Sites) : WriteBlockReason;

    public sealed record PeerHoldsWrites : WriteBlockReason;

    public sealed record Recovering(RecoveryCause Cause, string? LastError) : WriteBlockReason;

    public sealed record MissedWitnessSetup : WriteBlockReason;

    public sealed record NoLease : WriteBlockReason;

    public sealed record AwaitingEpoch(bool IsNewTable) : WriteBlockReason;

    public sealed record AwaitingBreak : WriteBlockReason;

    /// <summary>Says what the site or the table is doing, and what the operator can do. The text fits after "it is".</summary>
    public string Describe() => this switch
    {
        AskingSites([]) => "asking other sites whether one of them was promoted",
        AskingSites(var sites) => $"asking {string.Join(", ", sites)} whether another site was promoted, or has newer data",
        RefusedBySite(var site, var detail) => $"holding writes, because site {site} may have been promoted, or have newer data: {detail}. "
            + $"To accept writes anyway, run {ForcePromoteCommand([site])}",
        NewerDataElsewhere(var sites) => $"holding writes, because it has started from old disks, and {DescribeNewerData(sites)}. "
            + "To keep those writes, run `regatta site promote --force` at the leader site. "
            + $"To discard them, run {ForcePromoteCommand(sites.Count > NameList.MaxListed ? ["*"] : sites)} at the leader site",
        PeerHoldsWrites => "holding writes, because another of its nodes has found newer data elsewhere. "
            + "`regatta status` names the site. Once that answers, catch up and accept writes with `regatta site promote --force`",
        Recovering(RecoveryCause.RebuiltSite, var error) => "being promoted, because this site was recovered" + FormatErrorSuffix(error),
        Recovering(_, var error) => "holding writes until it has recorded a history break, because it has started from older data"
            + FormatErrorSuffix(error),
        MissedWitnessSetup => $"holding writes, because {WitnessLease.MissedWitnessSetupMessage}",
        NoLease => "waiting for a majority of its witnesses (see `regatta status`)",
        AwaitingEpoch(IsNewTable: true) => "opening new tables",
        AwaitingEpoch => "waiting for the last writes of the former leader site; "
            + "if it is lost or was recovered, or if this site has led from old disks, run `regatta site promote --force`. "
            + "That fetches those writes if a site that answers has them, and discards this site's conflicting writes",
        AwaitingBreak => "waiting for its history break, because the site has started from older data",
        _ => "following another site",
    };

    public static string ForcePromoteCommand(IEnumerable<string> sites) =>
        $"`regatta site promote --force --skip-sites {string.Join(',', sites.Select(UntrustedText.ShellArgument))}`";

    private static string DescribeNewerData(IReadOnlyList<string> sites) =>
        sites is [var only] ? $"site {only} has newer data" : $"sites {NameList.FormatBriefly([.. sites])} have newer data";

    /// <summary>A refusal can advise options of a command that nobody has typed, so name that command.</summary>
    private static string FormatErrorSuffix(string? error)
    {
        if (error is null)
            return "";
        if (error.Contains(" --", StringComparison.Ordinal) && !error.Contains("site promote", StringComparison.Ordinal))
            return $": {error}. The command for that is `regatta site promote --force`";
        return $": {error}";
    }
}
