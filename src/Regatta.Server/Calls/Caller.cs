using System.Collections.Immutable;
using System.Security.Cryptography.X509Certificates;
using Regatta.Security;

namespace Regatta.Server.Calls;

/// <summary>The identity of the client that makes a call: its name and groups. Immutable.</summary>
/// <param name="Name">
/// The common name in the client's certificate, the owner of its bearer token, or the name in its ID token. Empty if unknown.
/// </param>
/// <param name="Groups">The organizations in the client's certificate, or the groups in its ID token.</param>
internal sealed record Caller(string Name, ImmutableArray<string> Groups)
{
    public static Caller Anonymous { get; } = new("", []);

    /// <summary>A caller that connected to the replication port over TLS without presenting a certificate.</summary>
    public static Caller UncertifiedSite { get; } = Refused("the nodes of a site need a certificate: set tls.cert, or use a join token");

    /// <summary>
    /// The hash of the calling node's public key, if the node obtained its certificate with a join token. Otherwise null.
    /// </summary>
    public string? JoinedKeyHash { get; private init; }

    /// <summary>The hash of the public key in the caller's certificate. Null if no certificate identifies the caller.</summary>
    public string? KeyHash { get; private init; }

    /// <summary>When the caller's token expires. Null for a permanent token, and for a certificate.</summary>
    public DateTimeOffset? ExpiresAt { get; init; }

    /// <summary>Why the caller's token or certificate was rejected. Null if it was accepted, or if none was sent.</summary>
    public string? RefusalReason { get; private init; }

    /// <summary>Whether the caller's certificate is also valid for server authentication, as node certificates are.</summary>
    public bool HasServerCertificate { get; private init; }

    public bool IsAuthenticated => Name.Length > 0 || !Groups.IsEmpty;

    public static Caller Refused(string reason) => Anonymous with { RefusalReason = reason };

    /// <summary>Refuses names and groups with control characters, which a CA or an identity provider might have allowed.</summary>
    public static Caller Create(string name, ImmutableArray<string> groups)
    {
        if (name.Any(char.IsControl) || groups.Any(static group => group.Any(char.IsControl)))
            return Refused("your name or one of your group names contains control characters: use another certificate or token");
        return new Caller(name, groups);
    }

    /// <summary>Returns the identity in a certificate that has already been validated.</summary>
    public static Caller FromCertificate(X509Certificate2 certificate)
    {
        Caller caller = Create(CertificateNames.CommonName(certificate), CertificateNames.Organizations(certificate));
        string keyHash = CertificateNames.HashOf(certificate.PublicKey);
        if (caller.Groups.Append(caller.Name).Any(OidcIdentityNames.IsReserved))
            return Refused($"{OidcIdentityNames.ReservedMessage}; use another certificate");
        return caller with { HasServerCertificate = CertificateNames.IsForServers(certificate), KeyHash = keyHash };
    }

    public static Caller FromIdToken(string prefix, string name, IEnumerable<string> groups) =>
        Create(prefix + name, [.. groups.Select(group => prefix + group)]);

    /// <summary>Creates a site's identity from its name alone. The name is also used as its only group.</summary>
    public static Caller FromSiteName(string name) => new(name, [name]);

    /// <summary>Takes a validated certificate. Refuses one that was issued for a client rather than a node.</summary>
    public static Caller FromSiteCertificate(X509Certificate2? certificate) => certificate switch
    {
        null => UncertifiedSite,
        _ when CertificateNames.JoinedSite(certificate) is { } site && CertificateNames.HashOf(certificate.PublicKey) is var keyHash =>
            Create(site, [site]) with { HasServerCertificate = true, JoinedKeyHash = keyHash, KeyHash = keyHash },
        _ when CertificateNames.IsForServers(certificate) => FromCertificate(certificate),
        _ => Refused(
            "the nodes of a site need a certificate with the extended key usage serverAuth; `regatta certs create --nodes` makes one"),
    };

    public bool HasName(string name) => Name == name || Groups.Contains(name);

    /// <summary>The name and the groups, separated by NUL. That is all that another site learns of a forwarded call's client.</summary>
    public string JoinNames() => string.Join('\0', [Name, .. Groups]);

    public override string ToString()
    {
        if (Name.Length > 0)
            return $"'{Name}'";
        if (IsAuthenticated)
            return $"a member of '{Groups[0]}'";
        return "an unknown caller";
    }
}
