using Regatta.Core;
using Regatta.Protocol.V1Ext;
using static Regatta.Protocol.V1Ext.HealthFinding.Types;

namespace Regatta.Server.Health;

internal static class HealthFindings
{
    private const int MaxPerKind = 10;

    public static HealthFinding Of(Kind kind, string message, string detail = "") =>
        new() { Kind = kind, Message = message, Detail = detail };

    public static IEnumerable<HealthFinding> Of(Kind kind, IEnumerable<string> messages) => messages.Select(message => Of(kind, message));

    /// <summary>Whether the finding's node will withdraw it as soon as it hears of this epoch. Its report can lag by seconds.</summary>
    public static bool IsOutdatedBy(this HealthFinding finding, SiteEpoch epoch) => finding.HasEpoch && finding.Epoch < epoch.Number;

    /// <summary>Turns problems into messages, for a reply or a report.</summary>
    public static IEnumerable<string> ToMessages(this IEnumerable<NodeProblem> problems) =>
        problems.Select(static problem => problem.Describe());

    /// <summary>Keeps only a few of each kind, so that a thousand damaged tables cannot hide a certificate problem.</summary>
    public static IEnumerable<HealthFinding> OrderByUrgency(IEnumerable<HealthFinding> findings) =>
        findings.GroupBy(static finding => finding.Kind).OrderBy(static kind => kind.Key).SelectMany(static kind => kind.Take(MaxPerKind));
}
