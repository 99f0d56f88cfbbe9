using System.Security.Cryptography;
using System.Security.Cryptography.X509Certificates;
using Regatta.Cli.Input;
using Regatta.Cli.Running;
using Regatta.Protocol.V1Ext;
using Regatta.Security;

namespace Regatta.Cli.Commands;

/// <summary><c>regatta access revoke --certificate</c>: makes all nodes refuse the key of a certificate.</summary>
internal static class CertificateKeyRevocation
{
    /// <param name="rule">The command's arguments. <c>Who</c> is a certificate file, or the hash of a key.</param>
    public static async Task RunAsync(CommandInvocation run, AccessRule rule, CancellationToken token)
    {
        if (rule is not { Tables: "*", Prefix.IsEmpty: true })
            throw CommandException.UsageError("a certificate can only be revoked for all tables", "write '*', and leave --prefix out");
        bool isHash = rule.Who.Length == 2 * SHA256.HashSizeInBytes && rule.Who.All(char.IsAsciiHexDigit);
        string hash = isHash ? rule.Who : ReadKeyHash(rule.Who);
        AccessChanged response = await run.Client.Access.RevokeKeyAsync(new() { KeyHash = hash }, token);
        await run.PrintFieldsAsync(("key", hash), ("revision", response.Revision));
        run.Warn(
            "sites that are cut off still accept this key",
            "if it is a node's key, so do clients and nodes with an empty data directory; to protect them, replace the CA");
    }

    private static string ReadKeyHash(string file)
    {
        try
        {
            using X509Certificate2 certificate = X509Certificate2.CreateFromPem(FileArgumentReader.ReadText(file));
            if (certificate.Extensions.OfType<X509BasicConstraintsExtension>().Any(static extension => extension.CertificateAuthority))
                throw CommandException.UsageError($"{file} is the certificate of a CA", "to stop trusting a CA, remove it from tls.ca");
            if (!CertificateNames.HasUsualEncoding(certificate.PublicKey))
            {
                throw CommandException.UsageError(
                    $"{file} has a key in an unusual encoding, so nodes refuse it already",
                    "if another certificate has the same key, revoke that one");
            }

            return CertificateNames.HashOf(certificate.PublicKey);
        }
        catch (CryptographicException)
        {
            throw CommandException.UsageError($"{file} has no certificate in PEM format", "name the .crt file");
        }
    }
}
