using System.Globalization;
using System.Net.Security;
using System.Security.Cryptography.X509Certificates;

namespace Regatta.Security;

/// <summary>Turns the result of validating a TLS peer's certificate into a readable reason for refusing it. Pure and thread-safe.</summary>
internal static class PeerCertificateValidator
{
    /// <param name="certificate">The peer's certificate, or null if it sent none.</param>
    /// <param name="expectedHost">The name that the certificate must have, or null to accept any name.</param>
    /// <returns>The reason for refusing the certificate, or null if it is accepted.</returns>
    public static string? Validate(X509Certificate? certificate, X509Chain? chain, SslPolicyErrors errors, string? expectedHost)
    {
        if (certificate is not X509Certificate2 peer || errors.HasFlag(SslPolicyErrors.RemoteCertificateNotAvailable))
            return "no certificate was sent, and one is required";
        string subject = $"the certificate of {CertificateNames.Subject(peer)}";
        if (errors.HasFlag(SslPolicyErrors.RemoteCertificateChainErrors))
            return $"{subject} {DescribeChainError(chain)}";
        if (!errors.HasFlag(SslPolicyErrors.RemoteCertificateNameMismatch))
            return null;
        return $"{subject} is not for '{expectedHost}'; it is for {CertificateNames.Of(peer)}";
    }

    /// <returns>A phrase such as "expired on ...", or null if the certificate is valid at the given time.</returns>
    public static string? ValidateDates(X509Certificate2 certificate, DateTimeOffset now)
    {
        if (now.UtcDateTime > certificate.NotAfter.ToUniversalTime())
            return $"expired on {FormatTime(certificate.NotAfter)}";
        if (now.UtcDateTime < certificate.NotBefore.ToUniversalTime())
            return $"is not valid before {FormatTime(certificate.NotBefore)}; is this machine's clock right?";
        return null;
    }

    /// <summary>Checks the dates of one certificate of a chain. If that is a CA's, the phrase names the CA.</summary>
    /// <returns>A phrase about the chain's first certificate, or null if the dates are valid.</returns>
    public static string? ValidateDates(X509Chain chain, X509Certificate2 member, DateTimeOffset now)
    {
        string? problem = ValidateDates(member, now);
        bool isLeaf = member.Equals(chain.ChainElements[0].Certificate);
        if (problem is null || isLeaf)
            return problem;
        return $"depends on the CA {CertificateNames.Subject(member)}, whose certificate {problem}";
    }

    private static string DescribeChainError(X509Chain? chain)
    {
        X509ChainStatusFlags flags = chain?.ChainStatus.Aggregate(X509ChainStatusFlags.NoError, static (all, status) => all | status.Status)
            ?? X509ChainStatusFlags.PartialChain;
        if (flags.HasFlag(X509ChainStatusFlags.NotTimeValid))
        {
            X509Certificate2 certificate = chain!.ChainElements.First(static element =>
                element.ChainElementStatus.Any(static status => status.Status == X509ChainStatusFlags.NotTimeValid)).Certificate;
            return ValidateDates(chain, certificate, chain.ChainPolicy.VerificationTime) ?? "is not valid now";
        }

        bool endsEarly = flags.HasFlag(X509ChainStatusFlags.PartialChain) && chain is { ChainElements.Count: > 1 };
        if (endsEarly && ValidateDates(chain!, chain!.ChainElements[^1].Certificate, chain.ChainPolicy.VerificationTime) is { } expired)
            return expired;
        if (flags.HasFlag(X509ChainStatusFlags.NotValidForUsage))
            return "has the wrong extended key usage: a client needs clientAuth, and a server serverAuth";
        if ((flags & (X509ChainStatusFlags.PartialChain | X509ChainStatusFlags.UntrustedRoot)) != 0)
            return "is not signed by a trusted CA";
        return $"is not valid: {string.Join(" ", chain?.ChainStatus.Select(static status => status.StatusInformation.Trim()) ?? [])}";
    }

    private static string FormatTime(DateTime time) =>
        time.ToUniversalTime().ToString("yyyy-MM-dd HH:mm 'UTC'", CultureInfo.InvariantCulture);
}
