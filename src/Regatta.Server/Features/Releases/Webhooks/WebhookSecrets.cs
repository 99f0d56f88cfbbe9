using System.Buffers.Text;
using Regatta.Protocol;
using Regatta.Server.Options;

namespace Regatta.Server.Features.Releases.Webhooks;

/// <summary>
/// Reads a table's webhook signing secrets from a local file named after the table. A release plan contains neither the secrets nor the
/// file's name, so it cannot leak a secret or use the secrets of another table.
/// </summary>
internal static class WebhookSecrets
{
    private const string SecretPrefix = "whsec_";
    private const int MinSecretBytes = 24;

    /// <exception cref="ServerException">The file is missing or malformed. The message never quotes its content.</exception>
    public static byte[][] Read(ServerOptions options, string table)
    {
        if (options.WebhookSecretsDir.Length == 0)
            throw LoadError("webhook.secrets-dir is not set");
        try
        {
            string text = TextFile.Read(Path.Combine(options.WebhookSecretsDir, table));
            string[] lines = text.Split(['\r', '\n'], StringSplitOptions.TrimEntries | StringSplitOptions.RemoveEmptyEntries);
            if (lines.Length > 0 && lines.All(IsSecret))
                return [.. lines.Select(static line => Convert.FromBase64String(line[SecretPrefix.Length..]))];
            throw LoadError("the secret file is malformed");
        }
        catch (Exception e) when (e is IOException or UnauthorizedAccessException)
        {
            throw LoadError(e.Message.TrimEnd('.'));
        }

        ServerException LoadError(string reason) => ServerError.FailedPrecondition(
            $"{options.EffectiveNodeName} cannot load the webhook secret: {reason}. "
            + $"Every node of the leader site needs the same secret, in a readable file named '{table}' in webhook.secrets-dir. "
            + $"To generate a secret, run `echo \"{SecretPrefix}$(openssl rand -base64 32)\"`").ToException();
    }

    private static bool IsSecret(string line) => line.StartsWith(SecretPrefix, StringComparison.Ordinal)
        && Base64.IsValid(line.AsSpan(SecretPrefix.Length), out int bytes) && bytes >= MinSecretBytes;
}
