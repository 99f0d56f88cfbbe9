using System.Security.Cryptography;
using System.Text;
using System.Text.Json;
using System.Text.Json.Nodes;
using Regatta.Protocol.V1Ext;
using static System.FormattableString;

namespace Regatta.Server.Features.Releases.Webhooks;

/// <summary>A release event in the Standard Webhooks format. Every node produces the same id for the same event.</summary>
internal sealed record WebhookMessage(string Id, string Body)
{
    public static WebhookMessage FromEvent(string table, ReleaseEvent entry, Release release)
    {
        JsonObject body = new()
        {
            ["type"] = "release." + JsonNamingPolicy.SnakeCaseLower.ConvertName(entry.Kind.ToString()),
            ["timestamp"] = DateTimeOffset.FromUnixTimeMilliseconds(entry.TimeMs).UtcDateTime,
            ["data"] = new JsonObject
            {
                ["table"] = table,
                ["sequence"] = entry.Sequence,
                ["release"] = ReleaseId(entry.Release),
                ["release_message"] = release.StartTime() is null ? null : release.Message,
                ["release_time"] = release.StartTime(),
                ["rollback_to"] = ReleaseId(entry.RollbackTo),
                ["ring"] = entry.Ring.Length > 0 ? entry.Ring : null,
                ["author"] = entry.HasAuthor ? entry.Author : null,
                ["message"] = entry.Message,
            },
        };
        // Include the time in the id, because sequence numbers can be reused after a restore or a forced promotion.
        byte[] hash = SHA256.HashData(Encoding.UTF8.GetBytes(Invariant($"{table}/{entry.Sequence}/{entry.TimeMs}")));
        return new WebhookMessage("msg_" + Convert.ToHexStringLower(hash.AsSpan(0, 16)), body.ToJsonString());

        // Release ids are sent as strings, because JavaScript rounds large numbers.
        static string? ReleaseId(long id) => id == 0 ? null : Invariant($"{id}");
    }

    /// <summary>Returns the value of the <c>webhook-signature</c> header, which contains one signature per secret.</summary>
    /// <param name="timestamp">The time of this delivery attempt, in Unix seconds.</param>
    public string Sign(IEnumerable<byte[]> secrets, long timestamp)
    {
        byte[] content = Encoding.UTF8.GetBytes(Invariant($"{Id}.{timestamp}.{Body}"));
        return string.Join(' ', secrets.Select(secret => "v1," + Convert.ToBase64String(HMACSHA256.HashData(secret, content))));
    }
}
