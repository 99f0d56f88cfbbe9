using Regatta.Cli.Output;
using Regatta.Protocol.V1Ext;

namespace Regatta.Cli.Commands.Releases;

/// <summary>Formats the status of a release plan's webhook. The status is null if the plan has no webhook.</summary>
internal static class ReleaseWebhookStatusView
{
    public static (string, object?)[]? ToFields(WebhookStatus? webhook)
    {
        if (webhook is null)
            return null;
        return [("pending", webhook.Pending), ("dropped", webhook.Dropped), ("problem", ResultPrinter.NullIfEmpty(webhook.Problem))];
    }

    public static string DescribeProblems(WebhookStatus? webhook)
    {
        if (webhook is null or { Problem: "", Dropped: 0 })
            return "";
        return $"{webhook.Pending} events pending, {webhook.Dropped} dropped" + (webhook.Problem.Length > 0 ? $"; {webhook.Problem}" : "");
    }
}
