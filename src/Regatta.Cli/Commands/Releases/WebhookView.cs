using Regatta.Protocol.V1Ext;

namespace Regatta.Cli.Commands.Releases;

/// <summary>Formats the status of a release plan's webhook. The status is null if the plan has no webhook.</summary>
internal static class WebhookView
{
    public static (string, object?)[]? Fields(WebhookStatus? webhook) => webhook is null
        ? null
        : [("pending", webhook.Pending), ("dropped", webhook.Dropped), ("problem", webhook.Problem.Length > 0 ? webhook.Problem : null)];

    /// <summary>Describes the webhook's delivery problems. Returns an empty string if there are none.</summary>
    public static string Trouble(WebhookStatus? webhook) => webhook is null or { Problem: "", Dropped: 0 }
        ? ""
        : $"{webhook.Pending} events pending, {webhook.Dropped} dropped" + (webhook.Problem.Length > 0 ? $"; {webhook.Problem}" : "");
}
