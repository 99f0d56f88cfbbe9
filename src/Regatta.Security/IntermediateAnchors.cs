using System.Security.Cryptography.X509Certificates;

namespace Regatta.Security;

/// <summary>
/// Lets a chain end at a trusted intermediate CA, as RFC 5280, Go and curl do. .NET trusts only self-signed certificates
/// (dotnet/runtime#99426), but it still reports the other faults of a chain that ends early.
/// </summary>
internal static class IntermediateAnchors
{
    /// <summary>Builds an invalid chain again, so that it ends at a CA of its policy's trust store.</summary>
    /// <returns>Whether the chain is valid up to that CA. The chain is unchanged if it passes through no such CA.</returns>
    public static bool TryAnchor(X509Chain chain)
    {
        X509Certificate2Collection authorities = chain.ChainPolicy.CustomTrustStore;
        X509Certificate2[] members = [.. chain.ChainElements.Select(static element => element.Certificate)];
        int anchorIndex = Array.FindIndex(members, member => authorities.Any(authority => HaveSameKey(authority, member)));
        if (anchorIndex < 1)
            return false;

        // Drop the peer's copy of the CA, so that the dates and constraints of ours apply.
        chain.ChainPolicy = chain.ChainPolicy.Clone();
        chain.ChainPolicy.ExtraStore.Clear();
        chain.ChainPolicy.ExtraStore.AddRange(members[1..anchorIndex]);
        chain.Build(members[0]);
        X509Certificate2 last = chain.ChainElements[^1].Certificate;
        if (!authorities.Any(authority => authority.RawDataMemory.Span.SequenceEqual(last.RawDataMemory.Span)))
            return false;

        // OpenSSL does not check the dates of the last certificate of such a chain.
        bool ignoresDates = chain.ChainPolicy.VerificationFlags.HasFlag(X509VerificationFlags.IgnoreNotTimeValid);
        if (!ignoresDates && PeerCertificateValidator.ValidateDates(last, chain.ChainPolicy.VerificationTime) is not null)
            return false;

        X509ChainStatusFlags tolerated = X509ChainStatusFlags.PartialChain | (ignoresDates ? X509ChainStatusFlags.NotTimeValid : 0);
        return chain.ChainStatus.All(status => (status.Status & ~tolerated) == 0);
    }

    private static bool HaveSameKey(X509Certificate2 first, X509Certificate2 second) =>
        first.GetPublicKey().AsSpan().SequenceEqual(second.GetPublicKey());
}
